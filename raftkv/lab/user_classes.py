"""Loads the classes that ``--core``, ``--system`` and ``--model`` name. A name can go to a subprocess."""

import importlib
import os
import sys
import traceback
from pathlib import Path
from types import ModuleType
from typing import Any

import raftkv
from raftkv.errors import ConfigError
from raftkv.text.files import decode

LIBRARIES = tuple(f"{Path(module.__file__ or '').parent}{os.sep}" for module in (raftkv, traceback))
"""The directories of raftkv and of the standard library. Their frames are left out of error messages."""


def load_class(flag: str, name: str) -> Any:
    """Load the ``FILE.py:CLASS`` or ``package.module:CLASS`` that a flag names. Raises ConfigError."""
    place, _, wanted = name.rpartition(":")
    if not place or not wanted or name.endswith(".py") or "\\" in wanted:  # the colon may be a drive's
        raise ConfigError(f"{flag} {name}: use FILE.py:CLASS")
    if place.endswith(".py"):
        if not Path(place).is_file():
            raise ConfigError(f"{flag} {name}: there is no file {place}")
        try:
            module = _run_file(Path(place).absolute())
        except Exception as error:
            raise ConfigError(f"{flag} {name}: {in_words(error)}") from error
    else:
        try:
            module = importlib.import_module(place)
        except ImportError as error:
            raise ConfigError(f"{flag} {name}: {error}") from error
    if not callable(found := getattr(module, wanted, None)):
        raise ConfigError(f"{flag} {name}: there is no class {wanted} in {place}")
    return found


def load_instance(flag: str, name: str) -> Any:
    """Load a class as ``load_class`` does, and call it without arguments. Raises ConfigError."""
    found = load_class(flag, name)
    try:
        return found()
    except Exception as error:
        raise ConfigError(f"{flag} {name}: {in_words(error)}") from error


def absolute(name: str) -> str:
    """Return the name of a class in a form that is valid in any directory."""
    place, _, wanted = name.rpartition(":")
    return f"{Path(place).absolute()}:{wanted}" if place.endswith(".py") else name


def import_beside(path: Path) -> None:
    """Let a user's file import the files beside it, also later, from inside its functions.

    Its directory is searched last, so that a file there replaces no standard module and no library.
    """
    if (directory := str(path.resolve().parent)) not in sys.path:
        sys.path.append(directory)


def _run_file(path: Path) -> ModuleType:
    """Run a Python file as a module."""
    import_beside(path)
    source = decode(path.read_bytes(), path.name)
    module = ModuleType(path.stem)
    del module.__spec__  # with a spec of None, formatting a traceback gives a DeprecationWarning
    module.__file__ = str(path)
    sys.modules.setdefault(path.stem, module)  # dataclasses look up string annotations there
    try:
        exec(compile(source, str(path), "exec", dont_inherit=True), vars(module))  # noqa: S102 (running the file is the purpose)
    finally:
        if sys.modules[path.stem] is module:
            del sys.modules[path.stem]
    return module


def in_words(error: BaseException) -> str:
    """Format an exception as one line, with its last frame outside raftkv and the libraries, if any.

    That frame shows the author of a custom core which of their lines was running.
    """
    said = f"{type(error).__name__}: {error}".removesuffix(": ")
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if _is_foreign(frame.filename)]
    if not frames:
        return said
    last = frames[-1]
    return f"{said} (at {Path(last.filename).name}:{last.lineno} {last.name})"


def _is_foreign(file: str) -> bool:
    return file.endswith(".py") and not file.startswith(LIBRARIES) and "site-packages" not in file

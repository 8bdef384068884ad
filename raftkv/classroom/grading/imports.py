"""Imports in the sandbox, which cannot read files.

A worker that lacks a module reports the name and exits. The judge then starts another, which loads that
module before the lock-down. So only the imports that an answer really executes are made.

A module that exists but cannot or must not be loaded gets a stand-in. Importing from it is free, and using
what was imported stops the answer. This holds for the parts of raftkv that the sandbox's copy leaves out.
"""

import importlib
import os
import site
import sys
import sysconfig
from collections.abc import Callable, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, NoReturn

NATIVE = ("_ctypes", "_tkinter", "_testcapi", "_testinternalcapi", "_posixshmem", "_cffi_backend")
"""Extension modules that would let an answer reach the system unseen by the audit hook."""

READING_EVENTS = ("os.listdir", "os.scandir", "os.putenv", "os.unsetenv")

SYSTEM_EVENTS = ("_thread.", "os.", "shutil.", "socket.", "subprocess.", "webbrowser.")
"""Prefixes of the audit events that a library may not cause while it loads, except the ``READING_EVENTS``."""

OPERATORS = (
    "call mro_entries instancecheck bool int index iter len contains getitem eq lt le gt ge "
    "add radd sub rsub mul rmul floordiv rfloordiv mod rmod"
)


def is_module_name(name: str) -> bool:
    """Return whether an import statement could have this name."""
    return all(part.isidentifier() for part in name.split("."))


def preload(names: Sequence[str], source: Path, stop: Callable[[str], NoReturn]) -> None:
    """Load these modules from the standard library or an installed package, or give them stand-ins.

    ``source`` is the directory that holds the whole of raftkv. A module that does not exist stays unloaded.
    """
    if not names:
        return
    # Nothing may come from the teacher's own directories, which hold the other answers.
    libraries = (sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages())
    roots = {Path(one).resolve() for one in libraries}
    sys.path[:] = [one for one in sys.path if Path(one).resolve() in roots or one.endswith("lib-dynload")]
    sys.dont_write_bytecode = True
    sys.addaudithook(_only_read)
    for name in names:
        parent, _, child = name.rpartition(".")
        if name.startswith("raftkv."):
            path = source.joinpath(*name.split("."))
            exists = path.is_dir() or path.with_suffix(".py").is_file()
        else:
            exists = isinstance(sys.modules.get(parent), _StandIn) or _load(name)
        if exists and not sys.modules.get(name):
            sys.modules[name] = _StandIn(name, stop)
            if parent in sys.modules:
                setattr(sys.modules[parent], child, sys.modules[name])


def _load(name: str) -> bool:
    """Try to import a module, and return whether it exists."""
    sys.modules.update(dict.fromkeys(NATIVE))  # type: ignore[arg-type]  # None makes an import fail
    try:
        if not name.endswith("__main__"):  # that is a program
            importlib.import_module(name)
    except BaseException as error:  # noqa: BLE001 (a library can raise anything, even SystemExit)
        return not (isinstance(error, ModuleNotFoundError) and error.name == name)
    return True


def _only_read(event: str, arguments: tuple[Any, ...]) -> None:
    """Audit hook for libraries that act when they are imported, as ``antigravity`` does."""
    writes = event == "open" and arguments[2] & (os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC)
    if writes or (event.startswith(SYSTEM_EVENTS) and event not in READING_EVENTS):
        raise PermissionError(event)


class _StandIn(ModuleType):
    """A package in which each name exists, and stops the answer if it is used."""

    def __init__(self, name: str, stop: Callable[[str], NoReturn]) -> None:
        super().__init__(name)
        self.__path__ = []
        self.__stop = stop

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") and name != "__all__":
            raise AttributeError(name)

        def use(*arguments: Any, **options: Any) -> NoReturn:
            self.__stop(f"the use of {self.__name__}.{name}")

        def attribute(value: object, attribute: str) -> NoReturn:
            if attribute.startswith("__"):  # ``typing`` and ``inspect`` probe for these
                raise AttributeError(attribute)
            use()

        methods = {f"__{one}__": use for one in OPERATORS.split()}
        return type(name, (), {**methods, "__getattr__": attribute, "__hash__": object.__hash__})()


class Finder:
    """The only entry of ``sys.meta_path`` in the sandbox. It calls ``request`` with each new name."""

    def __init__(self, tried: Sequence[str], request: Callable[[str], NoReturn]) -> None:
        self._tried, self._request = tried, request

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """Let the import of a module that does not exist fail as usual."""
        if name not in self._tried and is_module_name(name):
            self._request(name)

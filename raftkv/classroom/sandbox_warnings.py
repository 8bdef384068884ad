"""Warnings about imports and calls that pass ``learn check``, but that the grader's sandbox may refuse.

The answer is only observed while it is checked, so its verdict does not change. The observation approximates
the rules of ``raftkv.classroom.grading.sandbox``, which cannot run on Windows or in a browser.
"""

import builtins
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from types import BuiltinFunctionType, FrameType, FunctionType, ModuleType
from typing import Any

from raftkv._moved import MOVED
from raftkv.classroom.allowed_modules import ALLOWED_MODULES
from raftkv.classroom.answer import GLOBAL_RANDOM, Answer, load
from raftkv.classroom.card import Card
from raftkv.classroom.exercise import Lesson

ADVICE = 'Remove or replace it. If only your own tests need it, move it under `if __name__ == "__main__":`.'

MAX_EVENTS = 50_000
"""Calls and returns after which the rest of a file loads unobserved.

Observing slows calls down, so a file that computes a lot would otherwise exceed the time limit for loading.
"""

_REFUSED = (
    *(
        function
        for module in (os, time)
        for name, function in vars(module).items()
        if not name.startswith("_") and name != "fspath"
    ),
    open,
    # These call the system only in the sandbox, where ``__file__`` is relative and HOME is not set.
    *(os.path.abspath, os.path.realpath, Path.absolute, os.path.expanduser),
    # On Windows, these do not call ``os.stat``.
    *(os.path.exists, os.path.isdir, os.path.isfile),
)
_REFUSED_BUILTINS = {one for one in _REFUSED if isinstance(one, BuiltinFunctionType)}
_REFUSED_CODE_IDS = {id(one.__code__) for one in _REFUSED if isinstance(one, FunctionType)}

_REFUSED_BUILTIN_NAMES = {"today", "strftime", "start_new_thread", "start_joinable_thread"}
"""The methods of dates that call the module ``time`` from C, and the functions that start a thread."""

_REPLACED_LOGGING_METHODS = ("Logger._log", "FileHandler.__init__", "FileHandler._open")
"""The methods that create a log record or open a log file. In the sandbox, they do neither."""


class SandboxWarnings:
    """Context manager that observes an answer's imports, and in ``load`` its calls at module level."""

    def __init__(self, path: Path, lesson: Lesson) -> None:
        self._path, self._file = path, str(path)
        self._package = lesson.package.__name__
        self._original_import = builtins.__import__
        self._events = 0
        self._imports: dict[tuple[int, str], bool] = {}  # whether it is allowed, by line and module
        self._calls: dict[int, str] = {}  # the first refused call of each line

    def __enter__(self) -> "SandboxWarnings":
        builtins.__import__ = self._import
        return self

    def __exit__(self, *error: object) -> None:
        builtins.__import__ = self._original_import

    def load(self) -> Answer | Card:
        """Load the answer. Return a failure report if it cannot be loaded."""
        sys.setprofile(self._on_event)
        try:
            return load(self._path)
        finally:
            sys.setprofile(None)

    def texts(self) -> list[str]:
        """Return the warnings, ordered by line."""
        refused_imports = [key for key, is_allowed in self._imports.items() if not is_allowed]
        found = [(line, f"the import of {module}") for line, module in refused_imports]
        found += [(line, f"the call of {name}()") for line, name in self._calls.items()]
        return [
            f"{self._path.name}:{line}: grading may refuse {action} and give no points. {ADVICE}"
            for line, action in sorted(found)
        ]

    def _import(
        self,
        name: str,
        globals: Any = None,
        locals: Any = None,
        fromlist: Sequence[str] | None = (),
        level: int = 0,
    ) -> ModuleType:
        """Import a module, and record that if the answer has asked for it."""
        caller = sys._getframe().f_back  # noqa: SLF001
        if caller is None or caller.f_code.co_filename != self._file or level:
            return self._original_import(name, globals, locals, fromlist, level)
        # The sandbox also stops an import that would fail, and whose error the answer would catch.
        is_allowed = self._record_import(caller.f_lineno, name)
        is_observing_calls = sys.getprofile() == self._on_event
        if is_observing_calls:
            sys.setprofile(None)  # the module's own code would use up ``MAX_EVENTS``
        try:
            module = self._original_import(name, globals, locals, fromlist, level)
        finally:
            if is_observing_calls:
                sys.setprofile(self._on_event)
        for item in fromlist or ():
            if is_allowed and f"{name}.{item}" in sys.modules:  # ``from package import module``
                self._record_import(caller.f_lineno, f"{name}.{item}")
        return module

    def _record_import(self, line: int, module: str) -> bool:
        """Record an import, and return whether it is allowed."""
        if (line, module) not in self._imports:
            self._imports[line, module] = self._is_allowed(MOVED.get(module, module))
        return self._imports[line, module]

    def _is_allowed(self, module: str) -> bool:
        parent, _, name = module.rpartition(".")
        if parent == self._package:
            return name not in ("solution", "stub")
        # A module's parent packages are loaded with it.
        return any(f"{one}.".startswith(f"{module}.") for one in (self._package, *ALLOWED_MODULES))

    def _on_event(self, frame: FrameType, event: str, value: Any) -> None:
        """Handle an event of ``sys.setprofile``. In a ``c_call``, ``frame`` calls the function ``value``."""
        self._events += 1
        if self._events > MAX_EVENTS:
            sys.setprofile(None)
        elif event == "call" and id(frame.f_code) in _REFUSED_CODE_IDS:
            self._record_call(frame.f_back, frame.f_code.co_name)
        elif event == "c_call" and _is_refused(value):
            self._record_call(frame, value.__name__)

    def _record_call(self, caller: FrameType | None, name: str) -> None:
        """Record the answer's own call that has led to a refused one, if there is any."""
        while caller is not None and not _is_exempt(caller):
            if caller.f_code.co_filename == self._file:
                self._calls.setdefault(caller.f_lineno, name)
                return
            if not caller.f_code.co_name.startswith(("_", "<")):
                name = caller.f_code.co_name
            elif caller.f_code.co_name == "__init__":
                name = caller.f_code.co_qualname.removesuffix(".__init__")
            caller = caller.f_back


def _is_refused(function: BuiltinFunctionType) -> bool:
    """Return whether the sandbox stops at a call of this C function."""
    return (
        function in _REFUSED_BUILTINS
        or function.__name__ in _REFUSED_BUILTIN_NAMES
        or function.__self__ is GLOBAL_RANDOM
    )


def _is_exempt(frame: FrameType) -> bool:
    """Return whether a frame's calls do not happen in the sandbox.

    It has no timer that reads the clock, has loaded its modules, and disables logs and source lines.
    """
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    if package == "logging":
        return frame.f_code.co_qualname in _REPLACED_LOGGING_METHODS
    return package in ("raftkv", "importlib", "linecache")

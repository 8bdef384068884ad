"""Locks down the process in which a submission runs.

The first layer consists of resource limits, which no code can raise again: no new file, socket, process or
thread, no writes to files, and bounded memory and CPU time. A process that runs as root switches to the user
nobody.

The second layer covers actions that those limits allow, such as killing, deleting, sleeping or reading the
clock. They terminate the process, either through an audit hook or because the function was replaced.
"""

import _thread
import importlib
import linecache
import logging
import os
import random
import re
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from io import BytesIO, TextIOWrapper
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, NoReturn

from raftkv.classroom.answer import GLOBAL_RANDOM
from raftkv.platform import limits

MAX_CPU_SECONDS = 60
"""CPU time for a whole exercise, after which the system kills the process.

The ``supervisor`` enforces a much lower limit on each response.
"""

MEMORY_BYTES = 400 << 20

ALLOWED = frozenset(
    (
        "array.__new__",
        "builtins.id",
        "compile",
        "exec",  # dataclasses and named tuples are built with it
        "function.__new__",  # from Python 3.14 on, they read their annotations with it
        "object.__getattr__",
        "sys._getframe",
        "sys._getframemodulename",  # named tuples use it from Python 3.12 on
        "sys.setprofile",  # the call log traces which line returns
        "sys.settrace",  # the search for the wrong line traces every line
    )
)
"""Audit events that are harmless. Any other event terminates the process."""

SETTABLE = frozenset(
    ("__bases__", "__class__", "__defaults__", "__doc__", "__module__", "__name__", "__qualname__")
)
"""Attributes that Python sets for dataclasses, named tuples and annotations, and reports to audit hooks."""

LATE_IMPORTS = ("_ast_unparse", "_sha2", "_suggestions", "urllib.parse")
"""Modules that newer Pythons import only at first use, which the lock-down would forbid.

The first three format an annotation, seed a generator with a text, and explain a misspelt name. The last is
not an allowed module, but older Pythons load it with ``pathlib``, so an answer may rely on it.
"""

HARMLESS = frozenset(("fspath", "get_ident"))
"""Functions that are not replaced, because formatting a path or a dataclass needs them."""

MODULE_FACTORIES = ("create_builtin", "create_dynamic")
"""Functions that would recreate a module with its original functions, and that raise no audit event."""

ANSWER_NAME = re.compile(r"ex\d\d_\w+\.py")

SOURCE_NAME = re.compile(rf"<\w+>|{ANSWER_NAME.pattern}")
"""Names under which code is compiled. Python tries to open such a file to quote a syntax error, so that
attempt fails without terminating the process."""

Stop = Callable[[str], NoReturn]


class _NullFile(BytesIO):
    """Binary file that discards what is written to it."""

    name = os.devnull

    def write(self, data: Any) -> int:
        return len(data)

    def fileno(self) -> int:
        """Return an invalid descriptor. Raising would fail an answer that ``learn check`` accepts."""
        return -1


class _NullFileHandler(logging.FileHandler):
    """Replacement for ``logging.FileHandler`` that never opens its file."""

    def __init__(self, filename: Any, *arguments: Any, **options: Any) -> None:
        super().__init__(os.devnull, *arguments, **options)  # a relative name would need ``os.getcwd``
        self.baseFilename = os.fspath(filename)

    def _open(self) -> Any:
        return _NullFile() if "b" in self.mode else TextIOWrapper(_NullFile(), "utf-8", "replace")


def _discard_logs() -> None:
    """Let a submission use ``logging`` without opening a file, or reading the clock for a record."""
    logging.disable()
    # The submission's own call of ``logging.disable`` may enable some levels again.
    logging.Logger._log = lambda *arguments, **options: None  # type: ignore[method-assign]  # noqa: SLF001
    logging.FileHandler = _NullFileHandler  # type: ignore[misc]


def lock(stop: Stop) -> None:
    """Lock down this process permanently. ``stop`` gets each forbidden action and must exit."""
    for name in LATE_IMPORTS:
        with suppress(ImportError):  # an older Python has no such module
            importlib.import_module(name)
    limits.give_up_root()
    linecache.updatecache = lambda filename, module_globals=None: []  # tracebacks must not open source files
    linecache.checkcache = lambda filename=None: None
    _discard_logs()
    # Many of these functions raise no audit event, so ``_disarm`` replaces them with a call of ``stop``.
    for module in (os, sys.modules["posix"], time, _thread):
        _disarm(module, _functions(module), stop)
    shared = [
        name for name, one in _functions(random).items() if getattr(one, "__self__", None) is GLOBAL_RANDOM
    ]
    _disarm(random, shared, stop)  # a seeded Random instance stays allowed
    _disarm(sys.modules["_imp"], MODULE_FACTORIES, stop)
    limits.confine(MAX_CPU_SECONDS, MEMORY_BYTES)
    sys.addaudithook(_hook(stop))


def _functions(module: ModuleType) -> dict[str, Any]:
    kinds = FunctionType | BuiltinFunctionType | MethodType
    return {name: value for name, value in vars(module).items() if isinstance(value, kinds)}


def _disarm(module: ModuleType, names: Iterable[str], stop: Stop) -> None:
    """Replace functions of a module with ones that terminate the process."""
    for name in names:
        if name not in HARMLESS and not name.startswith("__"):
            setattr(module, name, _forbidden(f"{module.__name__}.{name}()", stop))


def _forbidden(what: str, stop: Stop) -> Callable[..., NoReturn]:
    def call(*arguments: Any, **options: Any) -> NoReturn:
        stop(what)

    return call


def _hook(stop: Stop) -> Callable[[str, tuple[Any, ...]], None]:
    """Return the audit hook, which calls ``stop`` at any event that is not known to be harmless."""
    allowed, settable = ALLOWED, SETTABLE  # a submission can rebind globals, but not these locals
    is_source_name = SOURCE_NAME.fullmatch

    def on_event(event: str, arguments: tuple[Any, ...]) -> None:
        """Let a harmless audit event pass, and end the process at any other."""
        # Python itself opens a source file to quote a syntax error. Refuse that, but do not exit.
        if event == "open" and isinstance(arguments[0], str) and is_source_name(arguments[0]):
            raise PermissionError("a submission cannot open files")
        if event in allowed:
            return
        if event == "object.__setattr__":
            attribute = arguments[1]  # after the object, and before the value
            if attribute in settable:
                return
        stop(f"import {arguments[0]}" if event == "import" else event)

    return on_event

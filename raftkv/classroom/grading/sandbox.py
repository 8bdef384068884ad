"""Locks down the process in which a submission runs.

The first layer is the kernel's, and no code can lift it. Resource limits allow no new file, socket, process
or thread, and bound memory and CPU time. A process that runs as root switches to the user nobody. On Linux,
Landlock and seccomp also refuse every other action on a file or on another process.

The second layer stops the answer at such an action and names it, through an audit hook or because the
function was replaced. On other systems, only this layer keeps it from deleting a file or killing a process.
"""

import linecache
import os
import random
import re
import sys
import traceback
from collections.abc import Callable, Iterable
from importlib import import_module
from types import BuiltinFunctionType, ModuleType
from typing import Any, NoReturn

from raftkv.classroom.grading import own_files
from raftkv.classroom.sandbox_rules import HARMLESS_EVENTS, SETTABLE
from raftkv.platform import confinement, limits

MAX_CPU_SECONDS = 60
"""CPU time for a whole exercise, after which the system kills the process.

The ``supervisor`` enforces a much lower limit on each response.
"""

MEMORY_BYTES = 400 << 20

HARMLESS = frozenset(
    (
        *("cpu_count", "fspath", "get_terminal_size", "getcwd", "getpid", "isatty", "putenv", "strerror"),
        *("uname", "unsetenv", "urandom"),
    )
)
"""The C functions of ``os`` that are not replaced."""

UNAUDITED = {
    "_imp": ("create_builtin", "create_dynamic"),
    "_posixsubprocess": ("fork_exec",),
    "_thread": ("start_new", "start_new_thread"),
    "subprocess": ("_fork_exec",),
    "threading": ("_start_new_thread",),
}
"""Functions outside ``os`` that may raise no audit event. Those of ``_imp`` would recreate a whole module."""

ANSWER_NAME = re.compile(r"ex\d\d_\w+\.py")

SOURCE_NAME = re.compile(rf"<\w+>|{ANSWER_NAME.pattern}")
"""Names under which code is compiled. Python tries to open such a file to quote a syntax error, so that
attempt fails without terminating the process."""

Stop = Callable[[str], NoReturn]


def lock(stop: Stop) -> None:
    """Lock down this process permanently. ``stop`` gets each forbidden action and must exit."""
    modules = {name: import_module(name) for name in UNAUDITED}
    reserved = limits.address_space()  # a library may have reserved much, as numpy does for each core
    limits.give_up_root()
    confinement.restrict_files(may_read=False)
    limits.confine(MAX_CPU_SECONDS, reserved + MEMORY_BYTES)
    confinement.restrict_system_calls()
    random.seed(0)  # so that even an answer that draws from it always gets the same grade
    linecache.updatecache = lambda filename, module_globals=None: []  # tracebacks must not open source files
    linecache.checkcache = lambda filename=None: None
    # Nor may they list directories, as they do to explain a ModuleNotFoundError.
    vars(traceback)["_find_incompatible_extension_module"] = lambda module_name: None
    # Many of these functions raise no audit event, so ``_disarm`` replaces them with a call of ``stop``.
    for module in (os, sys.modules["posix"]):
        functions = [name for name, one in vars(module).items() if isinstance(one, BuiltinFunctionType)]
        _disarm(module, [name for name in functions if not name.startswith("_path_")], stop)
    for name, unaudited in UNAUDITED.items():
        _disarm(modules[name], unaudited, stop)
    for originals in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        originals.clear()
    os.supports_effective_ids.clear()
    own_files.install(stop)
    sys.addaudithook(_hook(stop))


def _disarm(module: ModuleType, names: Iterable[str], stop: Stop) -> None:
    """Replace functions of a module with ones that terminate the process."""
    for name in names:
        if name not in HARMLESS:
            setattr(module, name, _forbidden(f"{module.__name__}.{name}()", stop))


def _forbidden(what: str, stop: Stop) -> Callable[..., NoReturn]:
    def call(*arguments: Any, **options: Any) -> NoReturn:
        stop(what)

    return call


def _hook(stop: Stop) -> Callable[[str, tuple[Any, ...]], None]:
    """Return the audit hook, which calls ``stop`` at any event that is not known to be harmless."""

    # A submission can rebind globals and the variables of a closure. It cannot reach the hook's defaults.
    def on_event(
        event: str,
        arguments: tuple[Any, ...],
        harmless: frozenset[str] = HARMLESS_EVENTS,
        settable: frozenset[str] = SETTABLE,
        is_source_name: Callable[[str], object] = SOURCE_NAME.fullmatch,
    ) -> None:
        if event in harmless or (event == "object.__setattr__" and arguments[1] in settable):
            return
        if not (event == "open" and isinstance(arguments[0], str) and is_source_name(arguments[0])):
            stop(f"{event}()")
        # This refuses the action also if the submission has made ``stop`` return.
        raise PermissionError(event)

    return on_event

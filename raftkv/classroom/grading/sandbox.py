"""Locks the process that a submission runs in.

First limits of the system, which no code can lift again: no new file, socket, process or thread, not a byte
into a file, bounded memory and computing. Who started this as root becomes nobody. What needs none of these
(to kill, to delete, to wait, to look at the clock) ends the process: as a call that Python tells its audit
hooks of, or because the function was replaced.
"""

import _thread
import linecache
import os
import random
import resource
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, NoReturn

from raftkv.classroom.answer import OWN_CHANCE

COMPUTING_SECONDS = 60
"""For all of an exercise; one answer has far less, see ``outside``."""

MEMORY_BYTES = 400 << 20

MAX_ADDRESS_SPACE_BYTES = 1 << 47
"""Upper end of the search for the lowest memory limit that the system accepts."""

NOBODY = 65534

ALLOWED = frozenset(
    (
        "array.__new__",
        "builtins.id",
        "compile",
        "exec",  # a dataclass and a named tuple are made so
        "object.__getattr__",
        "sys._getframe",
        "sys._getframemodulename",  # named tuples use it from Python 3.12 on
        "sys.setprofile",  # ``recall`` looks which line answers
    )
)
"""What Python tells of harmless things."""

SETTABLE = frozenset(("__bases__", "__defaults__", "__doc__", "__module__", "__name__", "__qualname__"))
"""Attributes that dataclasses and named tuples set, and whose assignment Python reports to audit hooks."""

HARMLESS = frozenset(("fspath",))
"""Functions that are needed to raise an exception, or to name a file."""

MAKERS = ("create_builtin", "create_dynamic")
"""Functions that make a module anew, with all that was taken from it; Python tells nobody of that."""

Stop = Callable[[str], NoReturn]


def lock(stop: Stop) -> None:
    """Lock this process, for good. ``stop`` is called with what was tried, and has to end it."""
    limits = {
        resource.RLIMIT_CPU: COMPUTING_SECONDS,
        resource.RLIMIT_FSIZE: 0,
        resource.RLIMIT_CORE: 0,
        resource.RLIMIT_NPROC: 0,
        resource.RLIMIT_NOFILE: 0,
    }
    if os.geteuid() == 0:
        with suppress(OSError):  # a root who may not do that, as in some containers, has little to give away
            os.setgroups([])
            os.setgid(NOBODY)
            os.setuid(NOBODY)
    linecache.updatecache = lambda filename, module_globals=None: []  # tracebacks do without the source
    linecache.checkcache = lambda filename=None: None
    for module in (os, sys.modules["posix"], time, _thread):
        _disarm(module, _functions(module), stop)
    shared = [
        name for name, one in _functions(random).items() if getattr(one, "__self__", None) is OWN_CHANCE
    ]
    _disarm(random, shared, stop)  # a Random of its own, with a seed, is sound
    _disarm(sys.modules["_imp"], MAKERS, stop)
    _limit_memory()
    for limit, maximum in limits.items():
        _set_limit(limit, maximum)
    sys.addaudithook(_hook(stop))


def _set_limit(limit: int, maximum: int) -> None:
    """Lower a resource limit permanently. A hard limit that is already lower stays."""
    _, hard = resource.getrlimit(limit)
    if hard != resource.RLIM_INFINITY:
        maximum = min(maximum, hard)
    resource.setrlimit(limit, (maximum, maximum))


def _limit_memory() -> None:
    """Limit the address space, or else the data segment. A system that refuses both gets no limit."""
    for name in ("RLIMIT_AS", "RLIMIT_DATA"):
        with suppress(AttributeError, OSError, ValueError):
            limit = getattr(resource, name)
            try:
                _set_limit(limit, MEMORY_BYTES)
            except ValueError:
                _set_limit(limit, _lowest_accepted(limit) + MEMORY_BYTES)
            return


def _lowest_accepted(limit: int) -> int:
    """Find the lowest soft limit that the system accepts, to within 1 MiB.

    macOS refuses a limit below what a process has already mapped, which can be hundreds of GiB.
    """
    before = resource.getrlimit(limit)
    refused, accepted = 0, MAX_ADDRESS_SPACE_BYTES
    while accepted - refused > 1 << 20:
        middle = (refused + accepted) // 2
        try:
            resource.setrlimit(limit, (middle, before[1]))
        except ValueError:
            refused = middle
        else:
            resource.setrlimit(limit, before)
            accepted = middle
    return accepted


def _functions(module: ModuleType) -> dict[str, Any]:
    kinds = FunctionType | BuiltinFunctionType | MethodType
    return {name: value for name, value in vars(module).items() if isinstance(value, kinds)}


def _disarm(module: ModuleType, names: Iterable[str], stop: Stop) -> None:
    """Put what ends the process in the place of functions of a module."""
    for name in names:
        if name not in HARMLESS and not name.startswith("__"):
            setattr(module, name, _forbidden(f"{module.__name__}.{name}()", stop))


def _forbidden(what: str, stop: Stop) -> Callable[..., NoReturn]:
    def call(*arguments: Any, **options: Any) -> NoReturn:
        stop(what)

    return call


def _hook(stop: Stop) -> Callable[[str, tuple[Any, ...]], None]:
    allowed, settable = ALLOWED, SETTABLE  # a submission can rebind the module's names, but not these

    def hear(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in allowed and not (event == "object.__setattr__" and arguments[1] in settable):
            stop(f"import {arguments[0]}" if event == "import" else event)

    return hear

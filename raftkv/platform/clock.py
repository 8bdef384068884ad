"""Clocks for timers and deadlines, which keep running while a test freezes time.

Libraries such as freezegun replace the functions of the module ``time``, and every module's references to
them. So these clocks come from a private instance of that module, however late raftkv is imported.
"""

import sys
import time as shared_time
from importlib.machinery import BuiltinImporter, ModuleSpec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import time
else:
    time = BuiltinImporter.create_module(ModuleSpec("time", BuiltinImporter))
    BuiltinImporter.exec_module(time)


def monotonic() -> float:
    """Return the real ``time.monotonic()``. On Linux and macOS, it stops while the machine is suspended."""
    return time.monotonic()


def now() -> float:
    """Return the seconds since an arbitrary moment, including those for which the machine was suspended.

    A deadline that another machine enforces, such as the end of a lease, has to be measured with this clock.
    """
    if hasattr(time, "CLOCK_BOOTTIME"):  # Linux
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if sys.platform == "darwin":  # there, this is not the clock behind time.monotonic
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    return monotonic()  # on Windows it counts a suspend


def wall() -> float:
    """Return the real ``time.time()``, by which OpenSSL judges certificates."""
    # time-machine replaces the C function itself, and so reaches the private module too.
    escape = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    return float(escape.time.time()) if escape is not None and escape.is_travelling() else time.time()


def wall_offset() -> float:
    """Return the seconds by which ``wall`` is ahead of ``now``.

    In a virtual machine, no monotonic clock counts the sleep of the host. Only this offset grows afterwards.
    """
    return wall() - now()


def is_patched() -> bool:
    """Return whether ``time.monotonic``, the clock of asyncio's own event loops, has been replaced."""
    return not isinstance(shared_time.monotonic, type(len))  # noqa: TID251

"""Limits on a process's open files, memory and CPU time, and its use of them."""

import math
import os
import sys
from contextlib import suppress
from typing import NamedTuple

with suppress(ImportError):  # not on first use: by then the process may be unable to read files
    import resource

MAX_OPEN_FILES = 65_536
"""The limit on open files is raised at most this far."""

MAX_SELECT_SOCKETS = 512
"""The number of sockets that one event loop can watch on Windows."""

MAX_ADDRESS_SPACE_BYTES = 1 << 47
"""Upper end of the search for the lowest memory limit that the system accepts."""

REUSED_BLOCK_BYTES = 8 << 20
"""glibc keeps up to twice this much free memory after ``reuse_freed_memory``."""

NOBODY = 65534


def open_file_limit() -> int:
    """Return how many files and sockets a member in this process can have open."""
    if sys.platform == "win32":
        return MAX_SELECT_SOCKETS
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if soft == resource.RLIM_INFINITY else soft


def raise_open_file_limit() -> None:
    """Raise the soft limit on open files, which is often far below the hard limit."""
    if sys.platform == "win32":
        return
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    while open_file_limit() < wanted:
        with suppress(ValueError, OSError):  # macOS has a maximum below the hard limit that it reports
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return
        wanted //= 2


def memory_limit() -> float:
    """Return the limit on this process's address space in bytes."""
    if sys.platform == "win32":
        return math.inf
    soft, _ = resource.getrlimit(resource.RLIMIT_AS)
    return math.inf if soft == resource.RLIM_INFINITY else soft


def reuse_freed_memory() -> None:
    """Keep glibc from returning the buffers of each large message to the system, and faulting them in again.

    That takes half the time of a read of 1 MB. glibc raises its thresholds when a large block is freed; see
    ``M_MMAP_THRESHOLD`` in mallopt(3).
    """
    bytes(REUSED_BLOCK_BYTES)


def release_memory() -> None:
    """Ask the C library to return free memory to the system. Only glibc supports this."""
    if sys.platform == "linux":
        with suppress(ImportError, OSError, AttributeError):  # no ctypes, a static Python, or musl
            import ctypes

            ctypes.CDLL(None).malloc_trim(0)


class Usage(NamedTuple):
    """Resource use of a process. ``started`` is Unix time. A value that the system hides is None."""

    cpu_seconds: float
    virtual_bytes: int
    resident_bytes: int
    is_asleep: bool | None
    started: float | None = None
    open_files: int | None = None


def usage(pid: int) -> Usage | None:
    """Return what a process uses, or None if it has exited or is hidden."""
    import psutil

    found = None
    with suppress(psutil.Error, OSError):
        process = psutil.Process(pid)
        times = process.cpu_times()
        memory = process.memory_info()
        is_asleep = process.status() == psutil.STATUS_SLEEPING if sys.platform == "linux" else None
        found = Usage(times.user + times.system, memory.vms, memory.rss, is_asleep)
        with suppress(psutil.Error, OSError):  # hidden by systemd's ProcSubset=pid, for example
            found = found._replace(started=process.create_time())
        found = found._replace(open_files=None if sys.platform == "win32" else process.num_fds())
    return found


def give_up_root() -> None:
    """Become the user nobody, if this process runs as root. Unix only."""
    if os.geteuid() == 0:
        with suppress(OSError):  # in some containers root may not do this, and has few privileges anyway
            os.setgroups([])
            os.setgid(NOBODY)
            os.setuid(NOBODY)


def address_space() -> int:
    """Return the bytes that this process has mapped, or 0 if the system does not tell."""
    with suppress(OSError), open("/proc/self/statm", "rb") as sizes:  # noqa: PTH123 - pathlib is slow to import
        return int(sizes.read().split()[0]) * resource.getpagesize()
    return 0


def confine(cpu_seconds: int, memory_bytes: int) -> None:
    """Limit CPU time and memory permanently, and forbid new files, sockets and processes. Unix only."""
    _limit_memory(memory_bytes)
    _set_limit(resource.RLIMIT_CPU, cpu_seconds)
    for limit in (resource.RLIMIT_FSIZE, resource.RLIMIT_CORE, resource.RLIMIT_NPROC, resource.RLIMIT_NOFILE):
        _set_limit(limit, 0)


def _set_limit(limit: int, maximum: int) -> None:
    """Lower a resource limit permanently. A hard limit that is already lower stays."""
    _, hard = resource.getrlimit(limit)
    if hard != resource.RLIM_INFINITY:
        maximum = min(maximum, hard)
    resource.setrlimit(limit, (maximum, maximum))


def _limit_memory(memory_bytes: int) -> None:
    """Limit the address space, or else the data segment. A system that refuses both gets no limit."""
    for name in ("RLIMIT_AS", "RLIMIT_DATA"):
        with suppress(AttributeError, OSError, ValueError):
            limit = getattr(resource, name)
            try:
                _set_limit(limit, memory_bytes)
            except ValueError:
                _set_limit(limit, _lowest_accepted(limit) + memory_bytes)
            return


def _lowest_accepted(limit: int) -> int:
    """Find the lowest soft limit that the system accepts, to within 1 MiB.

    macOS refuses a limit below what a process has already mapped, which can be hundreds of GiB.
    """
    before = resource.getrlimit(limit)
    _, hard = before
    refused, accepted = 0, MAX_ADDRESS_SPACE_BYTES
    while accepted - refused > 1 << 20:
        middle = (refused + accepted) // 2
        try:
            resource.setrlimit(limit, (middle, hard))
        except ValueError:
            refused = middle
        else:
            resource.setrlimit(limit, before)
            accepted = middle
    return accepted

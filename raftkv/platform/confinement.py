"""Linux's boundaries for untrusted code: Landlock and seccomp.

Each binds this process permanently, and needs no privileges. Where one is missing, its function does
nothing.
"""

import errno
import os
import struct
import sys
from contextlib import suppress
from typing import Any

_libc: Any = None
if sys.platform == "linux":
    with suppress(ImportError, OSError):  # no ctypes, or a static Python
        import ctypes  # not on first use: by then the process may be unable to read files

        _libc = ctypes.CDLL(None)

PR_SET_NO_NEW_PRIVS = 38

LANDLOCK_CREATE_RULESET, LANDLOCK_RESTRICT_SELF, LANDLOCK_CREATE_RULESET_VERSION = 444, 446, 1

LANDLOCK_READ_RIGHTS = 0b1100

LANDLOCK_RIGHTS = {1: 13, 2: 14, 3: 15}
"""The number of rights to files that each version of Landlock has. The last is that to truncate."""

BPF_LOAD, BPF_JUMP_IF_EQUAL, BPF_RETURN = 0x20, 0x15, 0x06

SECCOMP = 317, 277
"""The number of that system call on the ``ARCHITECTURES``."""

SECCOMP_SET_MODE_FILTER, SECCOMP_ALL_THREADS = 1, 1

SECCOMP_ALLOW, SECCOMP_ERRNO = 0x7FFF0000, 0x00050000

ARCHITECTURES = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}

SYSTEM_CALLS = {
    "read": (0, 63),
    "write": (1, 64),
    "lseek": (8, 62),  # to change the encoding of stdout
    "mmap": (9, 222),
    "mprotect": (10, 226),
    "munmap": (11, 215),
    "brk": (12, 214),
    "rt_sigaction": (13, 134),
    "rt_sigprocmask": (14, 135),
    "rt_sigreturn": (15, 139),
    "mremap": (25, 216),
    "madvise": (28, 233),
    "pause": (34, 73),  # ARM64 has only ppoll
    "getitimer": (36, 102),
    "setitimer": (38, 103),
    "getpid": (39, 172),
    "uname": (63, 160),
    "getcwd": (79, 17),
    "gettimeofday": (96, 169),
    "sigaltstack": (131, 132),  # for faulthandler
    "gettid": (186, 178),
    "futex": (202, 98),
    "restart_syscall": (219, 128),
    "clock_gettime": (228, 113),
    "clock_nanosleep": (230, 115),
    "exit_group": (231, 94),
    "getrandom": (318, 278),
}
"""The system calls that a Python needs to compute, with their numbers on the ``ARCHITECTURES``."""


def restrict_files(*, may_read: bool) -> None:
    """Let the kernel refuse to write, create, rename, delete or run any file. This needs Linux 5.13."""
    if _libc is None:
        return
    version = _call(_libc.syscall, LANDLOCK_CREATE_RULESET, 0, 0, LANDLOCK_CREATE_RULESET_VERSION)
    if version < 1:
        return
    refused = (1 << LANDLOCK_RIGHTS[min(version, max(LANDLOCK_RIGHTS))]) - 1
    if may_read:
        refused &= ~LANDLOCK_READ_RIGHTS
    rights = ctypes.c_uint64(refused)
    ruleset = _call(
        _libc.syscall, LANDLOCK_CREATE_RULESET, ctypes.addressof(rights), ctypes.sizeof(rights), 0
    )
    _call(_libc.prctl, PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if ruleset < 0 or _call(_libc.syscall, LANDLOCK_RESTRICT_SELF, ruleset, 0) < 0:
        raise OSError("Landlock has refused the rules")
    _libc.close(ruleset)


def restrict_system_calls() -> bool:
    """Let every system call fail with EPERM, except the ``SYSTEM_CALLS``. Return whether that was possible.

    Landlock alone would let a process change a file's mode, and signal or limit its user's other processes.
    """
    if _libc is None or sys.maxsize < 1 << 32 or (machine := os.uname().machine) not in ARCHITECTURES:
        return False
    column = list(ARCHITECTURES).index(machine)
    refuse = BPF_RETURN, 0, 0, SECCOMP_ERRNO | errno.EPERM
    # An instruction has a code, how many to skip if a test is true and if it is false, and an operand.
    # The call's architecture is at offset 4, and its number at offset 0.
    program = [(BPF_LOAD, 0, 0, 4), (BPF_JUMP_IF_EQUAL, 1, 0, ARCHITECTURES[machine]), refuse]
    program.append((BPF_LOAD, 0, 0, 0))
    for numbers in SYSTEM_CALLS.values():
        program += [(BPF_JUMP_IF_EQUAL, 0, 1, numbers[column]), (BPF_RETURN, 0, 0, SECCOMP_ALLOW)]
    program.append(refuse)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in program))
    header = ctypes.create_string_buffer(struct.pack("HP", len(program), ctypes.addressof(code)))
    _call(_libc.prctl, PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    arguments = SECCOMP[column], SECCOMP_SET_MODE_FILTER, SECCOMP_ALL_THREADS, ctypes.addressof(header)
    return _call(_libc.syscall, *arguments) == 0


def _call(function: Any, *arguments: int) -> int:
    """Call a C function whose arguments are all as wide as a pointer."""
    return int(function(*map(ctypes.c_ulong, arguments)))

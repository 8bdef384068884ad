"""Starts a detached process on Unix.

A Python that was built against an old C library, such as conda-forge's, cannot start a session with
``posix_spawn``, even on a current Linux. So there is a fallback.
"""

import os
import signal
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

_MAX_DESCRIPTOR = 4096
"""Without ``/dev/fd``, descriptors below this number are checked one by one. Higher ones are inherited."""

_SETSID_THEN_EXEC = """
import os, sys
os.set_inheritable(3, False)
try:
    os.setsid()
    os.execv(sys.argv[1], sys.argv[1:])
except OSError as error:
    os.write(3, b"%d" % error.errno)
"""
"""Program that detaches and runs its arguments. Descriptor 3 closes on success, or gets the errno."""


def spawn(command: Sequence[str], log: Path, environment: Mapping[str, str]) -> int:
    """Start a process in its own session, with no inherited file or signal state. Return its pid."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
    actions: list[tuple[Any, ...]] = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, str(log), flags, 0o600),
        (os.POSIX_SPAWN_DUP2, 1, 2),
        *((os.POSIX_SPAWN_CLOSE, descriptor) for descriptor in _inheritable_descriptors()),
    ]
    try:
        return _spawn(command, environment, actions, setsid=True)
    except NotImplementedError:
        return _spawn_without_setsid(command, environment, actions)


def _spawn(
    command: Sequence[str], environment: Mapping[str, str], actions: list[tuple[Any, ...]], **options: Any
) -> int:
    return os.posix_spawn(
        command[0],
        list(command),
        dict(environment),
        file_actions=actions,
        setsigmask=[],
        setsigdef=[signal.SIGINT, signal.SIGTERM, signal.SIGQUIT],
        **options,
    )


def _spawn_without_setsid(
    command: Sequence[str], environment: Mapping[str, str], actions: list[tuple[Any, ...]]
) -> int:
    """Spawn through a short Python program that starts the session, and wait until it has run the command.

    ``Popen`` would need ``preexec_fn`` to reset the signals, which can deadlock in a caller with threads.
    """
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb") as errors:
        try:
            launcher = [sys.executable, "-I", "-S", "-c", _SETSID_THEN_EXEC, *command]
            pid = _spawn(launcher, environment, [*actions, (os.POSIX_SPAWN_DUP2, writer, 3)])
        finally:
            os.close(writer)
        failure = errors.read()
    if failure:
        os.waitpid(pid, 0)
        raise OSError(int(failure), os.strerror(int(failure)), command[0])
    return pid


def _inheritable_descriptors() -> list[int]:
    """Return the file descriptors above 2 that a child process would inherit.

    Python's own are not inheritable, but those of the calling shell are: a script's lock or pipe would stay
    open for as long as the child lives.
    """
    candidates: Iterable[int]
    try:
        candidates = map(int, os.listdir("/dev/fd"))  # noqa: PTH208  numbers, not paths
    except OSError:
        candidates = range(_MAX_DESCRIPTOR)
    found = []
    for descriptor in candidates:
        with suppress(OSError):  # not open
            if descriptor > 2 and os.get_inheritable(descriptor):
                found.append(descriptor)
    return found

"""Watchdog that kills the processes started by tests once the test process has exited or been killed.

    python tests/guardian.py PID

Tests start members in many ways, including detached, as a user does. All of them inherit the test process's
environment, so it sets a marker variable there, and the watchdog looks for that in /proc. This needs Linux.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

MARK = "STARTED_BY_TESTS_OF"
"""The variable that holds the pid of the process that runs the tests."""

PAUSE_SECONDS = 0.05


@contextmanager
def watching() -> Iterator[None]:
    """Kill the processes started in the block when it exits, or when this process dies."""
    if not Path("/proc/self/environ").exists():
        yield
        return
    pid = str(os.getpid())
    os.environ.pop(MARK, None)  # set by an outer test run; the watchdog must not inherit it
    command, nothing = [sys.executable, "-I", "-S", __file__, pid], subprocess.DEVNULL
    guardian = subprocess.Popen(command, stdin=nothing, stdout=nothing, start_new_session=True)
    os.environ[MARK] = pid
    try:
        yield
    finally:
        del os.environ[MARK]
        end_all(pid)
        guardian.kill()
        guardian.wait()


def main(pid: int) -> None:
    """Wait until the process has exited, then kill all processes with its marker."""
    while os.getppid() == pid:
        time.sleep(PAUSE_SECONDS)
    end_all(str(pid))


def end_all(pid: str) -> None:
    """Kill processes with the marker of ``pid`` until none is left."""
    mark = f"{MARK}={pid}".encode()
    while sum(end(int(path.name), mark) for path in Path("/proc").iterdir() if path.name.isdigit()):
        time.sleep(PAUSE_SECONDS)  # they cannot be waited for, and may just have started others


def end(pid: int, mark: bytes) -> bool:
    """Kill a process if it has the marker; return whether it was killed."""
    try:
        process = os.pidfd_open(pid)  # opened first, so that a reused pid cannot be hit
    except AttributeError, OSError:  # gone, or Python or the kernel has no pidfd
        process = None
    try:
        if mark not in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0"):
            return False
        if process is not None and hasattr(signal, "pidfd_send_signal"):
            signal.pidfd_send_signal(process, signal.SIGKILL)
        else:
            os.kill(pid, signal.SIGKILL)
    except OSError:  # gone, or another user's
        return False
    finally:
        if process is not None:
            os.close(process)
    return True


if __name__ == "__main__":
    main(int(sys.argv[1]))

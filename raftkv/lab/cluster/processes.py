"""Processes of this machine: start one detached, recognise it later, signal it and nothing else.

A pid alone says little, for the system gives it to another process once the first is gone. So a
process is known by its pid *and* the moment it started *and* its command line, and a signal goes
through a handle that is opened before these are compared (Linux), so that the process can't be
exchanged in between.

Every feature beyond POSIX has a fallback, chosen by testing for the feature: a Python that was built against
an old C library, such as conda-forge's, lacks some of them even on a current Linux.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

_PROC = Path("/proc")
_DEAD_STATES = ("Z", "X", "x")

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


class Process(NamedTuple):
    """A process as it was when it started. ``started`` is an opaque text, unique with the pid.

    An empty ``command`` stands for any: a program may replace itself by another one (a script that runs one).
    """

    pid: int
    started: str
    command: tuple[str, ...]

    def is_alive(self) -> bool:
        """Tell whether exactly this process still runs."""
        reap(self.pid)
        identity = _identity(self.pid)
        if identity not in ("", self.started) and not _has_proc():
            # Version 0.1.0 recorded the start time in the caller's time zone and language.
            identity = _ps(self.pid, "lstart=", localized=True)
        return identity != "" and identity == self.started and _has_command(self.pid, self.command)

    def is_stopped(self) -> bool:
        """Tell whether it runs but stands still, by SIGSTOP or a debugger."""
        return self.is_alive() and _state(self.pid) in ("T", "t")

    def send(self, number: signal.Signals) -> bool:
        """Signal the process; False when it is gone."""
        if hasattr(os, "pidfd_open") and hasattr(signal, "pidfd_send_signal"):
            with suppress(OSError):  # the process is gone, the kernel is old, or a sandbox filters the call
                return self._send_through_pidfd(number)
        return self.is_alive() and _kill(self.pid, number)

    def _send_through_pidfd(self, number: signal.Signals) -> bool:
        handle = os.pidfd_open(self.pid)
        try:
            if not self.is_alive():
                return False
            signal.pidfd_send_signal(handle, number)
            return True
        finally:
            os.close(handle)

    def wait_gone(self, seconds: float) -> bool:
        """Wait until the process has ended; False when it still runs after ``seconds``."""
        return wait_until(lambda: not self.is_alive(), seconds)

    def uptime(self) -> float | None:
        """Seconds since the start, or None where the system does not tell."""
        if not _has_proc() or not (uptime := _read_proc("uptime")):
            return None
        ticks, now = int(self.started.rpartition(":")[2]), float(uptime.split()[0])
        return max(0.0, now - ticks / os.sysconf("SC_CLK_TCK"))


def wait_until(condition: Callable[[], bool], seconds: float, interval: float = 0.02) -> bool:
    """Ask ``condition`` again and again; False when it did not hold within ``seconds``."""
    deadline = time.monotonic() + seconds  # noqa: TID251  a command has no event loop
    while not condition():
        if time.monotonic() >= deadline:  # noqa: TID251
            return False
        time.sleep(interval)  # the end of a process that is not our child can only be asked for
    return True


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Hold back the signals that end a command until the body is done."""
    held = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, held)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def start(command: Sequence[str], log: Path, environment: Mapping[str, str]) -> Process:
    """Start a process in a session of its own, with its output appended to ``log``.

    It does not end with the shell, the terminal or the caller, and inherits no open file.
    """
    if not _has_proc():
        _find_ps()  # fail now: a process that cannot be identified could never be stopped
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
    actions: list[tuple[Any, ...]] = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, str(log), flags, 0o600),
        (os.POSIX_SPAWN_DUP2, 1, 2),
        *((os.POSIX_SPAWN_CLOSE, descriptor) for descriptor in _handed_down()),
    ]
    try:
        pid = _spawn(command, environment, actions, setsid=True)
    except NotImplementedError:
        pid = _spawn_without_setsid(command, environment, actions)
    return Process(pid, _identity(pid, dead_too=True), tuple(command))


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


def _handed_down() -> list[int]:
    """Open files, beyond the first three, that a new process would get from this one.

    Python's own are not among them, but what the caller's shell had open is: a lock or a pipe of a
    script would stay open as long as the process lives.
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


def reap(pid: int) -> None:
    """Collect the exit status if the process is an ended child of this one."""
    try:
        os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        return


def save(process: Process, path: Path) -> None:
    """Write down a process, whole or not at all."""
    draft = path.with_suffix(".new")
    draft.write_text(json.dumps(process._asdict()) + "\n", encoding="utf-8")
    draft.replace(path)


def load(path: Path) -> Process | None:
    """Read a process written down by ``save``; None when there is none or it can't be read."""
    try:
        fields = json.loads(path.read_text(encoding="utf-8"))
        pid, started, command = fields["pid"], fields["started"], fields["command"]
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None
    if not isinstance(pid, int) or pid <= 1 or not isinstance(started, str) or not isinstance(command, list):
        return None
    return Process(pid, started, tuple(str(word) for word in command))


def command_line(pid: int) -> str | None:
    """Return the command line of any process for a message, or None when it is not visible."""
    if not _has_proc():
        return _ps(pid, "command=") or None
    try:
        words = (_PROC / str(pid) / "cmdline").read_bytes().rstrip(b"\0").split(b"\0")
    except OSError:
        return None
    return b" ".join(words).decode("utf-8", "replace") or None


def _identity(pid: int, *, dead_too: bool = False) -> str:
    """Return what tells this process from every other with its pid; "" when it is gone."""
    if not _has_proc():
        state = _ps(pid, "stat=")
        return "" if not state or (state.startswith("Z") and not dead_too) else _ps(pid, "lstart=")
    if not (stat := _read_proc(f"{pid}/stat")):
        return ""
    # The second field is the program's name in parentheses and may hold anything, spaces included.
    fields = stat.rpartition(")")[2].split()
    # A zombie with other threads is still ending: its files, and so its ports, are still open.
    ended = fields[0] in _DEAD_STATES and int(fields[17]) <= 1
    if ended and not dead_too:
        return ""
    boot = _read_proc("sys/kernel/random/boot_id").strip()
    return f"{boot}:{fields[19]}"


def _state(pid: int) -> str:
    """Return the letter of a process's state, "" when it is gone."""
    if not _has_proc():
        return _ps(pid, "stat=")[:1]
    if not (stat := _read_proc(f"{pid}/stat")):
        return ""
    return stat.rpartition(")")[2].split()[0]


def _has_command(pid: int, command: tuple[str, ...]) -> bool:
    if not _has_proc() or not command:
        return True  # ps cuts and re-quotes; the start time has to do
    try:
        words = (_PROC / str(pid) / "cmdline").read_bytes().rstrip(b"\0").split(b"\0")
    except OSError:
        return False
    # For a moment between spawn and exec, and again while it ends, a process has no command line.
    return words in ([b""], [os.fsencode(word) for word in command])


def _kill(pid: int, number: signal.Signals) -> bool:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return False
    return True


def _has_proc() -> bool:
    """Whether Linux's ``/proc`` is mounted. Without it, ``ps`` describes processes."""
    return (_PROC / "self" / "stat").exists()


def _read_proc(name: str) -> str:
    """Return a file of ``/proc``, or "" if it is gone or hidden."""
    try:
        return (_PROC / name).read_text(encoding="ascii", errors="replace")
    except OSError:
        return ""


def _find_ps() -> str:
    if ps := shutil.which("ps", path=os.defpath) or shutil.which("ps"):
        return ps
    raise OSError("cannot keep track of processes: mount /proc, or install the command ps")


def _ps(pid: int, column: str, *, localized: bool = False) -> str:
    """Return one column of ``ps``; unless ``localized``, the same text in every time zone and language."""
    command = [_find_ps(), "-o", column, "-p", str(pid)]
    environment = None if localized else {**os.environ, "TZ": "UTC0", "LC_ALL": "C"}
    done = subprocess.run(command, env=environment, capture_output=True, check=False)  # noqa: S603
    return os.fsdecode(done.stdout).strip()

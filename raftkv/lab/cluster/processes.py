"""Detached processes: starting one, recognising it later, and signalling only that process.

The system reuses pids, so a process is identified by its pid, its start time and its command line. On Linux,
a signal goes through a pidfd that is opened before these are compared, so the process cannot be replaced in
between.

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
    """The identity of a process. ``started`` is an opaque string that is unique together with the pid.

    An empty ``command`` matches any command line, for wrapper scripts that exec the real program.
    """

    pid: int
    started: str
    command: tuple[str, ...]

    def is_alive(self) -> bool:
        """Return whether this very process is still running."""
        reap(self.pid)
        identity = _identity(self.pid)
        if identity not in ("", self.started) and not _has_proc():
            # Version 0.1.0 recorded the start time in the caller's time zone and language.
            identity = _ps(self.pid, "lstart=", localized=True)
        return identity != "" and identity == self.started and _has_command(self.pid, self.command)

    def is_stopped(self) -> bool:
        """Return whether the process is alive but stopped, by SIGSTOP or a debugger."""
        return self.is_alive() and _state(self.pid) in ("T", "t")

    def send(self, number: signal.Signals) -> bool:
        """Send a signal to the process. Return False if it has exited."""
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
        """Wait until the process has exited. Return False if it is still running after ``seconds``."""
        return wait_until(lambda: not self.is_alive(), seconds)

    def uptime(self) -> float | None:
        """Return the seconds since the process started, or None if the system does not report it."""
        if not _has_proc() or not (uptime := _read_proc("uptime")):
            return None
        ticks, now = int(self.started.rpartition(":")[2]), float(uptime.split()[0])
        return max(0.0, now - ticks / os.sysconf("SC_CLK_TCK"))


class ProcessGroup(Process):
    """A process from ``start``, which leads a process group. Signals also reach its children."""

    __slots__ = ()

    def send(self, number: signal.Signals) -> bool:
        """Send a signal to the group. Return False, and send nothing, if its leader has exited."""
        if not self.is_alive():
            return False
        try:
            os.killpg(self.pid, number)
        except (ProcessLookupError, PermissionError):  # macOS reports a group of zombies as the latter
            return False
        return True


def wait_until(condition: Callable[[], bool], seconds: float, interval: float = 0.02) -> bool:
    """Poll ``condition`` until it holds. Return False if it does not within ``seconds``."""
    deadline = time.monotonic() + seconds  # noqa: TID251  a command has no event loop
    while not condition():
        if time.monotonic() >= deadline:  # noqa: TID251
            return False
        time.sleep(interval)  # a process that is not our child can only be polled
    return True


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Block SIGINT, SIGTERM and SIGHUP for the duration of the block."""
    held = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, held)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def start(command: Sequence[str], log: Path, environment: Mapping[str, str]) -> Process:
    """Start a process in its own session, with its output appended to ``log``.

    It outlives the shell, the terminal and the caller, and inherits no open file.
    """
    if not _has_proc():
        _find_ps()  # fail now: a process that cannot be identified could never be stopped
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
    actions: list[tuple[Any, ...]] = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, str(log), flags, 0o600),
        (os.POSIX_SPAWN_DUP2, 1, 2),
        *((os.POSIX_SPAWN_CLOSE, descriptor) for descriptor in _inheritable_descriptors()),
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


def reap(pid: int) -> None:
    """Collect the exit status of the process if it is an exited child of this one."""
    try:
        os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        return


def save(process: Process, path: Path) -> None:
    """Write a process's identity to a file atomically."""
    draft = path.with_suffix(".new")
    draft.write_text(json.dumps(process._asdict()) + "\n", encoding="utf-8")
    draft.replace(path)


def load(path: Path) -> Process | None:
    """Read a process written by ``save``. Return None if the file is missing or invalid."""
    try:
        fields = json.loads(path.read_text(encoding="utf-8"))
        pid, started, command = fields["pid"], fields["started"], fields["command"]
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None
    if not isinstance(pid, int) or pid <= 1 or not isinstance(started, str) or not isinstance(command, list):
        return None
    return Process(pid, started, tuple(str(word) for word in command))


def command_line(pid: int) -> str | None:
    """Return the command line of any process, for messages, or None if it is not visible."""
    if not _has_proc():
        return _ps(pid, "command=") or None
    try:
        words = (_PROC / str(pid) / "cmdline").read_bytes().rstrip(b"\0").split(b"\0")
    except OSError:
        return None
    return b" ".join(words).decode("utf-8", "replace") or None


def _identity(pid: int, *, dead_too: bool = False) -> str:
    """Return the start time that distinguishes a process from others with its pid, or "" if it has exited."""
    if not _has_proc():
        state = _ps(pid, "stat=")
        return "" if not state or (state.startswith("Z") and not dead_too) else _ps(pid, "lstart=")
    if not (stat := _read_proc(f"{pid}/stat")):
        return ""
    # The second field is the program's name in parentheses, and may contain any character.
    fields = stat.rpartition(")")[2].split()
    # A zombie that still has other threads is still exiting: its files and ports are open.
    ended = fields[0] in _DEAD_STATES and int(fields[17]) <= 1
    if ended and not dead_too:
        return ""
    boot = _read_proc("sys/kernel/random/boot_id").strip()
    return f"{boot}:{fields[19]}"


def _state(pid: int) -> str:
    """Return the state letter of a process, or "" if it has exited."""
    if not _has_proc():
        return _ps(pid, "stat=")[:1]
    if not (stat := _read_proc(f"{pid}/stat")):
        return ""
    return stat.rpartition(")")[2].split()[0]


def _has_command(pid: int, command: tuple[str, ...]) -> bool:
    if not _has_proc() or not command:
        return True  # ps truncates and re-quotes, so rely on the start time alone
    try:
        words = (_PROC / str(pid) / "cmdline").read_bytes().rstrip(b"\0").split(b"\0")
    except OSError:
        return False
    # A process has no command line between spawn and exec, or while it exits.
    return words in ([b""], [os.fsencode(word) for word in command])


def _kill(pid: int, number: signal.Signals) -> bool:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return False
    return True


def _has_proc() -> bool:
    """Return whether Linux's ``/proc`` is mounted. Without it, ``ps`` describes processes."""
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

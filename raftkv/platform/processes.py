"""Starting detached processes, recognising them later, and pausing or ending them or their whole trees.

The system reuses pids, so a process is identified by its pid and start time. psutil is imported on first use,
because the course and the simulator run without it.
"""

__lazy_modules__ = ["psutil", "raftkv.platform", "raftkv.platform._spawn", "secrets", "subprocess"]

import os
import secrets
import signal
import subprocess
import sys
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple, Self

import psutil

from raftkv.platform import python
from raftkv.platform.clock import monotonic

if sys.platform == "win32":
    from raftkv.platform import _windows

    OWN_GROUP: Mapping[str, Any] = {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
    # Its own hidden console: without any, a child of the process would open a window.
    DETACHED: Mapping[str, Any] = {"creationflags": OWN_GROUP["creationflags"] | subprocess.CREATE_NO_WINDOW}
else:
    from raftkv.platform._spawn import spawn

    OWN_GROUP: Mapping[str, Any] = {"process_group": 0}
    """Options of ``Popen`` with which Ctrl-C in the terminal does not reach the child."""

    DETACHED: Mapping[str, Any] = {"start_new_session": True}
    """Options of ``Popen`` with which the child also outlives the terminal."""

MAX_SCANS = 100
"""How often a tree is searched for new processes while it is paused or killed. Later ones escape."""

MARK_PREFIX = "_RAFTKV_TREE_"

_PROC = Path("/proc")

_CREATED_AT = "created at "

_unreaped: set[int] = set()
"""The children from ``start`` whose exit status has not been collected."""


class Process(NamedTuple):
    """The identity of a process. ``started`` is an opaque string that is unique together with the pid.

    An empty ``command`` matches any command line, for wrapper scripts that exec the real program. ``mark`` is
    the name of a variable in its environment, from ``new_mark``, or "".

    ``pause``, ``resume``, ``terminate`` and ``kill`` return False if there is nothing left to act on. On
    Windows they act on the whole tree, because a venv's ``python.exe`` only starts the real one.
    """

    pid: int
    started: str
    command: tuple[str, ...]
    mark: str = ""

    @classmethod
    def of(cls, pid: int, mark: str = "") -> Self:
        """Identify the process that has this pid now."""
        return cls(pid, _start_time(pid), (), mark)

    def is_alive(self) -> bool:
        """Return whether this very process is still running."""
        return self._find() is not None

    def is_stopped(self) -> bool:
        """Return whether the process is alive but paused, by ``pause`` or a debugger."""
        return (process := self._find()) is not None and _is_stopped(process)

    def uptime(self) -> float | None:
        """Return the seconds since the process started, or None if the system does not report it."""
        with _if_visible():
            if process := self._find():
                return max(0.0, time.time() - process.create_time())  # noqa: TID251
        return None

    def pause(self) -> bool:
        """Pause, as SIGSTOP does."""
        return self._apply(_pause, until_stable=True)

    def resume(self) -> bool:
        """Resume, as SIGCONT does."""
        return self._apply(lambda process: process.resume())

    def kill(self) -> bool:
        """Crash, as SIGKILL does."""
        if not (targets := self._targets()):
            return False
        if len(targets) > 1:
            self.pause()  # or one could see another die, and react or start a replacement
        return self._apply(lambda process: process.kill(), until_stable=True)

    def terminate(self) -> bool:
        """Ask to exit, as SIGTERM does. On Windows, a program that does not use ``on_stop`` is killed."""
        if sys.platform == "win32":
            were_asked = [_windows.set_event(f"stop-{one.pid}") for one in self._targets()]
            return any(were_asked) or self.kill()
        return self._apply(lambda process: process.terminate())

    def wait_gone(self, seconds: float) -> bool:
        """Wait until all that ``kill`` acts on has exited. Return False if it has not after ``seconds``."""
        return wait_until(lambda: not self.is_alive() and not self._targets(), seconds)

    def _targets(self) -> list[psutil.Process]:
        if sys.platform == "win32":
            return _tree(self)
        return [process] if (process := self._find()) else []

    def _apply(self, action: Callable[[psutil.Process], object], *, until_stable: bool = False) -> bool:
        done: set[psutil.Process] = set()
        for _ in range(MAX_SCANS if until_stable else 1):
            if not (new := [process for process in self._targets() if process not in done]):
                break
            for process in new:
                with _if_visible():
                    action(process)  # psutil checks again that the pid has not been reused
            done.update(new)
        return bool(done)

    def _find(self) -> psutil.Process | None:
        """Return the recorded process, or None if it has exited or the system hides it."""
        _reap()
        if self.pid <= 0 or not self.started:
            return None
        with _if_visible():
            process = psutil.Process(self.pid)
            if self._is_same(process) and not _has_exited(process) and self._has_command(process):
                return process
        return None

    def _is_same(self, process: psutil.Process) -> bool:
        """Return whether the process that has the pid now is the one that was recorded."""
        if self.started == _start_time(self.pid):
            return True
        # Without /proc, psutil can shift a start time after the clock was set. A stranger with the same pid
        # does not have the mark.
        may_have_shifted = self.started.startswith(_CREATED_AT)
        return may_have_shifted and bool(self.mark) and self.mark in process.environ()

    def _has_command(self, process: psutil.Process) -> bool:
        """Return whether a process has the recorded command line, or that cannot be told."""
        if not self.command or not _has_proc():  # on other systems than Linux, Python replaces its own
            return True
        arguments = _arguments(process)  # there are none between spawn and exec, or during an exit
        return not arguments or arguments == self.command


class ProcessTree(Process):
    """A process and all that it has started, directly or not: ``ProcessTree(*process)``.

    The tree consists of the root, the rest of the session or group that it leads, all that have inherited its
    ``mark``, and the descendants of these. So it includes a daemon that has left the session and lost its
    parent, even after the root has exited, unless that daemon has also dropped its environment.

    ``is_alive`` and ``is_stopped`` describe the root. ``ProcessTree.of(0, mark)`` has no root yet.
    """

    __slots__ = ()

    def pids(self) -> list[int]:
        """Return the ids of the tree's running processes. This reads the system's whole process table."""
        return [process.pid for process in self._targets()]

    def kill_group(self) -> None:
        """Kill the root's process group at once, without a search. ``kill`` then finds the rest of the tree.

        The root must be a ``DETACHED`` child of the caller whose exit status has not been collected.
        """
        if sys.platform == "win32":
            self.kill()
        elif self.pid > 0:
            with suppress(ProcessLookupError, PermissionError):  # macOS refuses to signal zombies
                os.killpg(self.pid, signal.SIGKILL)

    def terminate(self) -> bool:
        """Ask all processes to exit. They are paused meanwhile, so that none starts one that is missed."""
        if sys.platform == "win32":
            return super().terminate()
        self.pause()
        paused = self._targets()
        for number in (signal.SIGTERM, signal.SIGCONT):
            for process in paused:
                with _if_visible():
                    process.send_signal(number)
        return bool(paused)

    def _targets(self) -> list[psutil.Process]:
        return _tree(self)


def new_mark() -> str:
    """Return the name of a new environment variable, which identifies the processes that inherit it."""
    return MARK_PREFIX + secrets.token_hex(8).upper()


def start(command: Sequence[str], log: Path, environment: Mapping[str, str]) -> Process:
    """Start a marked process in its own session, with its output appended to ``log``. Raises ``OSError``.

    It outlives the shell, the terminal and the caller, and inherits no open file.
    """
    psutil.Process()  # fail now: a process that cannot be identified could never be stopped
    mark = new_mark()
    environment = {**environment, mark: "1"}
    if sys.platform == "win32":
        with log.open("ab") as output, warnings.catch_warnings(action="ignore", category=ResourceWarning):
            child = subprocess.Popen(  # noqa: S603
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment, **DETACHED
            )
            process = Process.of(child.pid, mark)
            del child  # warns that it is still running
    else:
        _reap()
        process = Process.of(spawn(command, log, environment), mark)
        _unreaped.add(process.pid)
    return process._replace(command=tuple(command))


def wait_until(condition: Callable[[], bool], seconds: float, interval: float = 0.02) -> bool:
    """Poll ``condition`` until it holds. Return False if it does not within ``seconds``."""
    deadline = monotonic() + seconds
    while not condition():
        if monotonic() >= deadline:
            return False
        time.sleep(interval)  # a process that is not our child can only be polled
    return True


def is_running(pid: int) -> bool:
    """Return whether some process has this pid, and has not exited."""
    with _if_visible():
        return pid > 0 and not _has_exited(psutil.Process(pid))
    return pid > 0 and psutil.pid_exists(pid)  # /proc may hide the processes of other users


def command_line(pid: int) -> str | None:
    """Return the command line of any process, for messages, or None if it is not visible."""
    with _if_visible():
        return (
            " ".join(python.abbreviated(psutil.Process(pid).cmdline())).encode(errors="replace").decode()
            or None
        )
    return None


def command_lines() -> dict[int, tuple[str, ...]]:
    """Return the arguments of all visible processes, by pid."""
    found = {}
    for pid in psutil.pids():
        with _if_visible():
            found[pid] = _arguments(psutil.Process(pid))
    return found


def port_holder(port: int, pids: Iterable[int] | None = None) -> int | None:
    """Return which of ``pids``, or of all visible processes, has a TCP socket with this local port.

    A process that listens on the port comes before those that have a connection on it.
    """
    found = _tcp_sockets(psutil.pids() if pids is None else pids)
    holders = [one for one in found if one.local_port == port]
    listeners = [one for one in holders if one.remote_port == 0]
    return min((one.pid for one in listeners or holders), default=None)


def is_port_closing(port: int) -> bool:
    """Return whether all TCP sockets with this local port are in TIME_WAIT, and there is at least one."""
    with _if_visible():
        connections = psutil.net_connections("tcp")
        states = {one.status for one in connections if one.laddr and one.laddr.port == port}
        return states == {psutil.CONN_TIME_WAIT}
    return False


def port_holders(pids: Iterable[int]) -> dict[int, int]:
    """Return which of these processes has a TCP socket with each local port."""
    return {one.local_port: one.pid for one in _tcp_sockets(pids)}


def connected_ports(pids: Iterable[int]) -> set[int]:
    """Return the remote ports of the established TCP connections of these processes."""
    return {one.remote_port for one in _tcp_sockets(pids) if one.is_established}


class _TcpSocket(NamedTuple):
    """A TCP socket of a process. ``remote_port`` is 0 for a listener."""

    pid: int
    local_port: int
    remote_port: int
    is_established: bool


def _tcp_sockets(pids: Iterable[int]) -> list[_TcpSocket]:
    """Return the TCP sockets of these processes.

    On Linux, psutil would parse the system's table again for each process, which delays a proxy too long.
    """
    table = _tcp_table() if _has_proc() else {}
    found: list[_TcpSocket] = []
    for pid in pids:
        with _if_visible():
            if table:
                for link in (_PROC / f"{pid}/fd").iterdir():
                    with suppress(OSError, KeyError):
                        found.append(_TcpSocket(pid, *table[str(link.readlink())]))
            else:
                for one in psutil.Process(pid).net_connections("tcp"):
                    local = one.laddr.port if one.laddr else 0
                    remote = one.raddr.port if one.raddr else 0
                    found.append(_TcpSocket(pid, local, remote, one.status == psutil.CONN_ESTABLISHED))
    return found


def _tcp_table() -> dict[str, tuple[int, int, bool]]:
    """Return each TCP socket's local port, remote port, and whether it is connected, from Linux's /proc.

    The key is the target of the socket's link in /proc/PID/fd.
    """
    established = "01"
    table = {}
    for name in ("net/tcp", "net/tcp6"):
        with suppress(OSError):
            _header, *lines = (_PROC / name).read_text("ascii").split("\n")
            for line in filter(None, lines):
                _, local, remote, state, _queues, _timer, _retries, _user, _timeout, inode, *_ = line.split()
                table[f"socket:[{inode}]"] = (_port_in(local), _port_in(remote), state == established)
    return table


def _port_in(address: str) -> int:
    """Return the port of an address in /proc/net/tcp, such as ``0100007F:094B``."""
    return int(address.rpartition(":")[2], 16)


@contextmanager
def _if_visible() -> Iterator[None]:
    """Skip the rest of the block if a process has exited, or the system hides it."""
    with suppress(psutil.Error, OSError):
        yield


def _tree(root: Process) -> list[psutil.Process]:
    leader = root._find()  # noqa: SLF001
    found = [] if leader is None else [leader]
    session: list[psutil.Process] = []
    children: dict[int, list[psutil.Process]] = {}
    for pid in _younger(root, set(psutil.pids()) - {0, root.pid, os.getpid()}):
        with _if_visible():
            process = psutil.Process(pid)
            if sys.platform != "win32":  # there each call of ppid() would read the whole process table
                children.setdefault(process.ppid(), []).append(process)
                if root.pid and root.pid in (os.getsid(pid), os.getpgid(pid)):
                    session.append(process)
            if root.mark and root.mark in process.environ():
                found.append(process)
    # Without the root or a marked process in it, the session could be that of a later process with the pid.
    if leader is not None or any(process in found for process in session):
        found += [process for process in session if process not in found]
    for process in found:  # the list grows
        with _if_visible():
            direct = process.children() if sys.platform == "win32" else children.get(process.pid, [])
            found += [child for child in direct if child not in found]
    return [process for process in found if not _has_exited(process)]


def _younger(root: Process, pids: Iterable[int]) -> Iterator[int]:
    """Leave out the processes that started before ``root``, where that is cheaper than examining them."""
    _, colon, ticks = root.started.rpartition(":")
    is_known = colon and ticks.isdigit() and _has_proc()
    for pid in pids:
        with suppress(OSError):
            if not is_known or _start_ticks(pid) >= int(ticks):
                yield pid


def _arguments(process: psutil.Process) -> tuple[str, ...]:
    try:
        return tuple(process.cmdline())
    except psutil.ZombieProcess:  # its other threads may still be exiting
        return ()


def _has_exited(process: psutil.Process) -> bool:
    with _if_visible():
        if sys.platform == "win32":
            return not process.is_running()
        if process.status() not in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD):
            return False
        # A zombie that still has other threads is still exiting: its files and ports are open.
        return process.num_threads() <= 1
    return True


def _reap() -> None:
    for pid in list(_unreaped):
        with suppress(ChildProcessError):
            if os.waitpid(pid, os.WNOHANG)[0] == 0:
                continue
        _unreaped.discard(pid)


def _is_stopped(process: psutil.Process) -> bool:
    with _if_visible():
        if sys.platform == "win32":  # Windows may add a thread of its own to a suspended process
            return any(_windows.is_suspended(thread.id) for thread in process.threads()[:1])
        return process.status() in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)
    return False


def _pause(process: psutil.Process) -> None:
    if sys.platform != "win32" or not _is_stopped(process):  # Windows counts pauses
        process.suspend()


def _has_proc() -> bool:
    return sys.platform == "linux" and (_PROC / "self" / "stat").exists()


def _start_time(pid: int) -> str:
    """Return the text that distinguishes a process from others with its pid, or "" if there is none.

    On Linux, psutil's ``create_time`` would change whenever the system's clock is set.
    """
    with _if_visible():
        if not _has_proc():
            return f"{_CREATED_AT}{psutil.Process(pid).create_time():.6f}"
        ticks = _start_ticks(pid)
        boot = ""
        with suppress(OSError):
            boot = (_PROC / "sys/kernel/random/boot_id").read_text("ascii").strip()
        return f"{boot}:{ticks}"
    return ""


def _start_ticks(pid: int) -> int:
    with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:  # noqa: PTH123 (pathlib doubles the time)
        # The second field is the program's name in parentheses, and may contain any character.
        _, _, after_name = file.read().rpartition(b")")
    return int(after_name.split()[19])  # field 22 in proc(5), starttime

"""Loopback TCP ports: finding free ones, and identifying the process that holds one."""

import os
import shutil
import socket
import subprocess
from collections import deque
from collections.abc import Iterable, Iterator
from pathlib import Path
from random import SystemRandom

from raftkv.lab.cluster.layout import DEFAULT_PORTS, HOST
from raftkv.lab.cluster.processes import command_line

_SOCKET_TABLES = Path("/proc/net")
_LISTEN = "0A"
_TIME_WAIT = "06"
_COMMAND_WIDTH = 120
_MIN_PORT, _MAX_PORT = 10_000, 32_768
"""Range of ``free_ports``. Ephemeral ports start at 32768 on Linux and at 49152 on macOS."""

_MAX_RESERVED = 100
"""Ports reserved per process; beyond it the oldest is released. Each reservation is an open file."""

_reserved: deque[int] = deque()
"""File descriptors of this process's port reservations, oldest first."""


def is_free(port: int) -> bool:
    """Return whether a server could listen on the port now."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # Like asyncio, ignore connections that linger in TIME_WAIT after a restart.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
            probe.listen(1)
        except OSError:
            return False
    return True


def free_ports(count: int) -> list[int]:
    """Return unused ports, reserved against other callers of this function while this process lives.

    The reservation keeps concurrent test runs apart, even while a member is down or not yet started. It
    covers only the last hundred ports, and does not stop other programs.

    The ports lie below the ephemeral range. An ephemeral port could become the local end of a client
    connection while its member is down, and block the restart. Each pytest-xdist worker, with its child
    processes, also draws from a disjoint set, because the port of a stopped member looks free.
    """
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    number = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % workers
    candidates = list(range(_MIN_PORT + number, _MAX_PORT, workers))
    SystemRandom().shuffle(candidates)
    found: list[int] = []
    while len(found) < count:
        port = candidates.pop()
        if port not in DEFAULT_PORTS and is_free(port) and _reserve(port):
            found.append(port)
    return found


def _reserve(port: int) -> bool:
    """Reserve a port by binding the UDP port of the same number. Return False if another process has it.

    raftkv does not use UDP, so this does not disturb a server on the TCP port. The reservation is visible to
    the processes of all users, and is released however this process exits.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as lock:
        try:
            lock.bind((HOST, port))
        except OSError:
            return False
        _reserved.append(lock.detach())
    if len(_reserved) > _MAX_RESERVED:
        os.close(_reserved.popleft())
    return True


def owner(port: int) -> str:
    """Describe the process that uses a port, such as "pid 123 (etcd --name ...)", if it is visible."""
    pid = _owner_linux(port) if _SOCKET_TABLES.is_dir() else _owner_lsof(port)
    if pid is None and _is_closing(port):
        return "a connection that is closing; try again in a minute"
    if pid is None:
        return "a process that this user cannot see"
    command = command_line(pid) or "command not visible"
    if len(command) > _COMMAND_WIDTH:
        command = command[: _COMMAND_WIDTH - 3] + "..."
    return f"pid {pid} ({command})"


def holder(port: int, pids: Iterable[int]) -> int | None:
    """Return which of ``pids`` has a socket with this local port, or None if the system hides it."""
    wanted = {f"socket:[{inode}]" for _, inode in _sockets(port) if inode != "0"}
    return next((pid for pid in pids if _holds(pid, wanted)), None) if wanted else None


def _owner_linux(port: int) -> int | None:
    sockets = list(_sockets(port))
    inodes = [inode for state, inode in sockets if state == _LISTEN] or [inode for _, inode in sockets]
    wanted = {f"socket:[{inode}]" for inode in inodes if inode != "0"}
    if not wanted:
        return None
    pids = (int(path.name) for path in Path("/proc").iterdir() if path.name.isdigit())
    return next((pid for pid in pids if _holds(pid, wanted)), None)


def _sockets(port: int) -> Iterator[tuple[str, str]]:
    """Yield the state and inode of each socket whose local port is ``port``."""
    for table in ("tcp", "tcp6"):
        try:
            lines = (_SOCKET_TABLES / table).read_text(encoding="ascii").splitlines()[1:]
        except OSError:
            continue
        for line in lines:
            fields = line.split()
            if int(fields[1].rpartition(":")[2], 16) == port:
                yield fields[3], fields[9]


def _is_closing(port: int) -> bool:
    states = [state for state, _ in _sockets(port)]
    return bool(states) and all(state == _TIME_WAIT for state in states)


def _holds(pid: int, wanted: set[str]) -> bool:
    try:
        links = list(Path(f"/proc/{pid}/fd").iterdir())
    except OSError:
        return False
    return any(_target(link) in wanted for link in links)


def _target(link: Path) -> str:
    try:
        return str(link.readlink())
    except OSError:
        return ""


def _owner_lsof(port: int) -> int | None:
    lsof = shutil.which("lsof")
    if lsof is None:
        return None
    command = [lsof, "-nP", f"-iTCP:{port}", "-sTCP:LISTEN", "-t"]
    found = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()  # noqa: S603
    return int(found[0]) if found else None

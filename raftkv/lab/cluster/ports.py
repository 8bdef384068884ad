"""Loopback TCP ports: finding free ones, and identifying the process that holds one."""

import errno
import os
import socket
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from random import SystemRandom

from raftkv.lab.cluster.errors import LocalError
from raftkv.lab.cluster.layout import DEFAULT_PORTS, HOST, load
from raftkv.lab.cluster.processes import running_clusters
from raftkv.platform.network import reuse_address
from raftkv.platform.processes import command_line, is_port_closing, port_holder, wait_until

_ANSWER_SECONDS = 0.1
"""Seconds after which a port counts as silent. Windows takes two seconds to refuse a connection."""

_COMMAND_WIDTH = 120
_MIN_PORT, _MAX_PORT = 10_000, 32_768
"""Range of ``free_ports``. Ephemeral ports start at 32768 on Linux and at 49152 on macOS and Windows."""

_RESERVATION_OFFSET = 32_768
"""Added to a port to get the UDP port that reserves it, which lies outside the range of ``free_ports``."""

_MAX_RESERVED = 100
"""Ports reserved per process; beyond it the oldest is released. Each reservation is an open file."""

_reserved: deque[int] = deque()
"""File descriptors of this process's port reservations, oldest first."""


def is_free(port: int) -> bool:
    """Return whether a server could listen on the port now, and would get all connections to it."""
    # On macOS and Windows, a bind to the loopback address succeeds beside a listener on the wildcard address.
    return _can_listen(port) and not is_listening(port)


def is_listening(port: int) -> bool:
    """Return whether any program accepts connections on the port."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.settimeout(_ANSWER_SECONDS)
        reuse_address(probe)
        # A socket whose own, ephemeral port happens to be this one connects to itself.
        return probe.connect_ex((HOST, port)) == 0 and probe.getsockname()[1] != port


def _can_listen(port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        reuse_address(probe)  # like asyncio
        try:
            probe.bind((HOST, port))
            probe.listen(1)
        except OSError:
            return False
    return True


def free_ports(count: int) -> list[int]:
    """Return ports that are unused for both TCP and UDP, and reserve them while this process lives.

    The reservation keeps concurrent test runs apart, even while a member is down or not yet started. It
    covers only the last hundred ports, and stops only other callers of this function.

    The ports lie below the ephemeral range. An ephemeral port could become the local end of a client
    connection while its member is down, and block the restart. Each pytest-xdist worker, with its child
    processes, also draws from a disjoint set, because the port of a stopped member looks free.
    """
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    number = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % workers
    candidates = list(range(_MIN_PORT + number, _MAX_PORT, workers))
    random = SystemRandom()
    found: list[int] = []
    while len(found) < count:
        port = candidates.pop(random.randrange(len(candidates)))
        if port not in DEFAULT_PORTS and is_free(port) and _reserve(port):
            found.append(port)
    return found


def _reserve(port: int) -> bool:
    """Reserve a port. Return False if another process has reserved it, or uses it for UDP.

    The reservation is a bound UDP port, so it is visible to the processes of all users, and is released
    however this process exits. It has another number, because a server may need both TCP and UDP on its port.
    """
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as lock,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe,
    ):
        try:
            lock.bind((HOST, port + _RESERVATION_OFFSET))
            probe.bind((HOST, port))
        except OSError:
            return False
        _reserved.append(lock.detach())
    if len(_reserved) > _MAX_RESERVED:
        socket.close(_reserved.popleft())
    return True


@contextmanager
def turn_to_start(ports: Sequence[int], seconds: float) -> Iterator[None]:
    """Let the clusters of all users start on the usual ports one at a time. Wait at most ``seconds``.

    Two that start at once would both find the ports free, and each would get some of them. The lock is a UDP
    port, as in ``_reserve``. Other ports are not locked.
    """
    if set(ports).isdisjoint(DEFAULT_PORTS):
        yield
        return

    def is_our_turn() -> bool:
        try:
            lock.bind((HOST, DEFAULT_PORTS[0]))
        except OSError as error:
            return error.errno != errno.EADDRINUSE
        return True

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as lock:
        wait_until(is_our_turn, seconds)
        yield


def ports_of_own_cluster(port: int) -> tuple[int, ...]:
    """Return all ports of this user's running cluster to which ``port`` belongs, or () if there is none."""
    running = running_clusters()
    holder = running.get(port_holder(port) or 0)
    for root in set(running.values()):
        with suppress(LocalError):  # it has been deleted just now
            ports = load(root).ports
            if port in ports and (root == holder or not is_listening(port)):  # that one member may be down
                return ports
    return ()


def owner(port: int) -> str:
    """Describe the process that uses a port, such as "pid 123 (etcd --name ...)", if it is visible."""
    pid = port_holder(port)
    if pid is None and is_port_closing(port):
        return "a connection that is closing; try again in a minute"
    if pid is None:
        return "a process that this user cannot see"
    if root := running_clusters().get(pid):
        return f"pid {pid} (your local cluster in {root})"
    command = command_line(pid) or "command not visible"
    if len(command) > _COMMAND_WIDTH:
        command = command[: _COMMAND_WIDTH - 3] + "..."
    return f"pid {pid} ({command})"

"""Finding free ports and the owners of used ones."""

import os
import socket
import subprocess
import sys

import pytest

from raftkv.lab.cluster import ports
from raftkv.lab.cluster.layout import DEFAULT_PORTS
from raftkv.platform.processes import is_port_closing
from tests.cli.command import environment

pytestmark = pytest.mark.slow

TAKES = """
from raftkv.lab.cluster import ports
ports._MIN_PORT, ports._MAX_PORT = {}, {}
print(*ports.free_ports(20), flush=True)
input()
"""


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_listening_port_is_not_free_and_its_owner_is_named(host: str) -> None:
    with socket.socket() as listener:
        listener.bind((host, 0))
        listener.listen()
        port = listener.getsockname()[1]
        assert not ports.is_free(port)
        assert ports.owner(port).startswith(f"pid {os.getpid()} (")
    assert ports.is_free(port)


def test_connection_in_time_wait_does_not_block_a_port() -> None:
    """The server closed first, so its side stays in TIME_WAIT for a minute."""
    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        port = listener.getsockname()[1]
        client = socket.create_connection(("127.0.0.1", port))
        server, _ = listener.accept()
    server.close()
    client.close()
    assert ports.is_free(port)
    assert ports.owner(port) == "a connection that is closing; try again in a minute"


def test_client_owns_its_local_port() -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        with socket.create_connection(listener.getsockname()) as client:
            server, _ = listener.accept()
            with server:
                port = client.getsockname()[1]
                assert ports.owner(port).startswith(f"pid {os.getpid()} (")


def test_unused_port_has_no_visible_owner() -> None:
    # A free port may still have an earlier test's connection in TIME_WAIT.
    unused = next(port for port in ports.free_ports(10) if not is_port_closing(port))
    assert ports.owner(unused) == "a process that this user cannot see"


def test_xdist_workers_get_disjoint_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """The port of a stopped member is free, but must not go to a member of another worker."""
    monkeypatch.setenv("PYTEST_XDIST_WORKER_COUNT", "3")
    for number in range(5):  # a crashed worker's replacement has a higher number
        monkeypatch.setenv("PYTEST_XDIST_WORKER", f"gw{number}")
        assert {port % 3 for port in ports.free_ports(20)} == {(10_000 + number) % 3}


def test_concurrent_processes_get_disjoint_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds although neither listens on them yet."""
    lowest = min(ports.free_ports(10))
    monkeypatch.delenv("PYTEST_XDIST_WORKER_COUNT", raising=False)
    monkeypatch.setattr(ports, "_MIN_PORT", lowest)
    monkeypatch.setattr(ports, "_MAX_PORT", lowest + 60)
    command = [sys.executable, "-c", TAKES.format(lowest, lowest + 60)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment()) as other:
        assert other.stdout is not None
        theirs = {int(port) for port in other.stdout.readline().split()}
        ours = set(ports.free_ports(20))
        other.kill()
    assert (len(theirs), len(ours), theirs & ours) == (20, 20, set())
    assert all(ports._reserve(port) for port in theirs), "they are free again"


def test_free_ports_are_free_for_udp_too() -> None:
    (port,) = ports.free_ports(1)
    with socket.socket(type=socket.SOCK_DGRAM) as gossip:
        gossip.bind(("127.0.0.1", port))
        socket.close(ports._reserved.pop())
        assert not ports._reserve(port)
    assert ports._reserve(port)


def test_only_the_latest_ports_stay_reserved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "_MAX_RESERVED", len(ports._reserved) + 2)
    before = len(ports._reserved)
    ports.free_ports(5)
    assert len(ports._reserved) == before + 2


def test_long_command_line_is_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "command_line", lambda pid: "x" * 500)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        text = ports.owner(listener.getsockname()[1])
    assert text.endswith("x...)")
    assert len(text) < 150


def test_free_ports_are_distinct_free_and_below_the_ephemeral_range() -> None:
    found = ports.free_ports(20)
    assert len(set(found)) == 20
    assert all(10_000 <= port < 32_768 for port in found)
    assert not set(found) & set(DEFAULT_PORTS)
    assert all(ports.is_free(port) for port in found)


def test_a_port_is_not_free_if_a_bind_succeeds_beside_its_listener(monkeypatch: pytest.MonkeyPatch) -> None:
    """On macOS, a bind to 127.0.0.1 succeeds although another program listens on 0.0.0.0."""
    monkeypatch.setattr(ports, "_can_listen", lambda port: True)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        assert not ports.is_free(port)
    assert ports.is_free(port)

"""Ports: free or not, and who has them."""

import os
import socket
import subprocess
import sys

import pytest

from raftkv.lab.cluster import ports
from raftkv.lab.cluster.layout import DEFAULT_PORTS
from tests.cli.command import environment

TAKES = """
from raftkv.lab.cluster import ports
ports._MIN_PORT, ports._MAX_PORT = {}, {}
print(*ports.free_ports(20), flush=True)
input()
"""


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_a_port_is_free_when_nobody_listens_and_else_its_owner_is_named(host: str) -> None:
    with socket.socket() as listener:
        listener.bind((host, 0))
        listener.listen()
        port = listener.getsockname()[1]
        assert not ports.is_free(port)
        assert ports.owner(port).startswith(f"pid {os.getpid()} (")
    assert ports.is_free(port)


def test_connections_that_linger_after_a_restart_do_not_count() -> None:
    """The server closed first, so its side waits for a minute in the system's tables."""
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


def test_a_client_s_own_port_has_that_client_as_owner() -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        with socket.create_connection(listener.getsockname()) as client:
            server, _ = listener.accept()
            with server:
                port = client.getsockname()[1]
                assert ports.owner(port).startswith(f"pid {os.getpid()} (")


def test_the_owner_of_a_port_that_nobody_has_is_not_made_up() -> None:
    assert ports.owner(ports.free_ports(1)[0]) == "a process that this user can't see"


def test_tests_that_run_side_by_side_get_different_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """As by pytest-xdist: a member's port is free while it is down, and must not go to somebody else's."""
    monkeypatch.setenv("PYTEST_XDIST_WORKER_COUNT", "3")
    for number in range(5):  # a worker that crashed is replaced by one with a further number
        monkeypatch.setenv("PYTEST_XDIST_WORKER", f"gw{number}")
        assert {port % 3 for port in ports.free_ports(20)} == {(10_000 + number) % 3}


def test_two_runs_of_tests_get_different_ports_as_long_as_both_live(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody listens on any of them yet."""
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


def test_a_process_keeps_the_last_ports_that_it_was_given(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "_MAX_RESERVED", len(ports._reserved) + 2)
    before = len(ports._reserved)
    ports.free_ports(5)
    assert len(ports._reserved) == before + 2


def test_a_long_command_line_is_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "command_line", lambda pid: "x" * 500)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        text = ports.owner(listener.getsockname()[1])
    assert text.endswith("x...)")
    assert len(text) < 150


def test_free_ports_are_different_free_and_below_those_of_outgoing_connections() -> None:
    found = ports.free_ports(20)
    assert len(set(found)) == 20
    assert all(10_000 <= port < 32_768 for port in found)
    assert not set(found) & set(DEFAULT_PORTS)
    assert all(ports.is_free(port) for port in found)

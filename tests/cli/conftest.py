"""Fixtures for the command-line tests. Every cluster and fake member is stopped afterwards."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftkv.lab.cluster import free_ports
from tests.cli.command import Command, ports_text
from tests.cli.fake_member import Member


@pytest.fixture
def command(tmp_path: Path) -> Iterator[Command]:
    """The command in an empty directory."""
    command = Command(tmp_path)
    yield command
    command.end()


@pytest.fixture
def ports() -> str:
    """Free ports for three members, as ``--ports`` takes them."""
    return ports_text(free_ports(6))


@pytest.fixture
def one_port() -> str:
    """Free ports for one member."""
    return ports_text(free_ports(2))


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Command]:
    """The command in a directory with a running three-member cluster, which tests must not change."""
    command = Command(tmp_path_factory.mktemp("running"))
    started = command("up", "--ports", ports_text(free_ports(6)))
    assert started.returncode == 0, started.stderr
    yield command
    command.end()


@pytest.fixture
def members():
    """A function that starts a fake member with a status code and a response body."""
    with ExitStack() as stack:
        yield lambda status, body: stack.enter_context(Member(status, body).serving())


@pytest.fixture
def json_member(members):
    """A function that starts a fake member with a JSON response."""
    return lambda body, status=200: members(status, json.dumps(body).encode())

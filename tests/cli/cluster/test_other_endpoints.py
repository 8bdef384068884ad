"""The local cluster's subcommands refuse the ``--endpoints`` of another cluster."""

import pytest

from raftkv.cli.exits import Exit
from raftkv.cli.parser import build_parser, cluster_flags, walk
from raftkv.lab.cluster import free_ports, layout
from tests.cli.command import Here, must

OTHER = "http://127.0.0.1:1"


@pytest.fixture
def here(tmp_path):
    """The command in a directory with a stopped cluster."""
    command = Here(tmp_path)
    command.root.mkdir()
    layout.save(layout.plan(command.root, 2, free_ports(4)))
    return command


def is_refused(done):
    return done.returncode == Exit.USAGE and "--data DIR" in done.stderr and not done.stdout


def test_every_subcommand_that_would_ignore_the_flag_refuses_it(here):
    local = [
        command
        for command in walk(build_parser())
        if command.parser.get_default("run") and "--data" in cluster_flags(command.path)
        if not command.is_client and command.path[-1] != "up"
    ]
    assert {("down",), ("top",), ("kube", "down"), ("snapshot", "take")} <= {one.path for one in local}
    for command in local:
        values = [one.choices[0] if one.choices else "n1" for one in command.positionals]
        done = here("--endpoints", OTHER, *command.path, *values, RAFTKV_DATA=str(here.root))
        assert is_refused(done), command.path


@pytest.mark.parametrize(
    "url",
    [
        "db.example:{}",
        "127.0.0.2:{}",
        "n1:{}",
        "localhost",
        "http://[",
        "localhost:x",
        "unix:///s",
        "u:secret@a:1",
    ],
)
def test_other_and_malformed_addresses_are_refused(here, url):
    done = here("--endpoints", url.format(layout.load(here.root).ports[0]), "clean", "--yes")
    assert is_refused(done) and "secret" not in done.stderr
    assert (here.root / layout.MARKER).exists()


@pytest.mark.parametrize(
    "url",
    [
        *("http://127.0.0.1:{}", "https://LOCALHOST:{}/", "localhost:{}", "[::1]:{}", "0.0.0.0:{}", ":{}"),
        *("http://[, 127.0.0.1:{}/v3", "n2", "2", "leader"),
    ],
)
def test_own_addresses_are_accepted(here, url):
    assert "n2" in must(here, "--endpoints", url.format(layout.load(here.root).members[1].client_port), "ps")


def test_address_without_a_port_means_the_default_client_port(here, monkeypatch):
    # The user's cluster may be on the real default ports. Only the first of these is this cluster's.
    ports = (layout.load(here.root).members[0].client_port, 1)
    monkeypatch.setattr("raftkv.cli.connection.DEFAULT_PORTS", ports)
    assert "n2" in must(here, "--endpoints", "localhost", "ps")


def test_data_flag_chooses_the_cluster_also_in_the_shell(here):
    assert is_refused(here("shell", "--endpoints", OTHER, stdin="ps\n"))
    assert "n2" in must(here, "shell", "--endpoints", OTHER, stdin="ps --data .raftkv\n")
    assert "n2" in must(here, "--endpoints", OTHER, "ps", "--data", ".raftkv")


def test_other_uses_of_endpoints_are_not_refused(here):
    must(here, "ps", RAFTKV_ENDPOINTS=OTHER)
    must(here, "--endpoints", OTHER, "version")
    assert "there is no cluster" in here("--endpoints", OTHER, "ps", RAFTKV_DATA="none").stderr
    assert "2 members" in here("--endpoints", OTHER, "up", "-n", "1").stderr

"""Which cluster a command reaches without ``--endpoints``, and when it refuses to choose."""

import os

import pytest

from raftkv.cli.connection import READ_ONLY_HANDLERS
from raftkv.cli.exits import Exit
from raftkv.cli.parser import build_parser, walk
from raftkv.lab.cluster import free_ports, layout
from tests.cli.command import Here, follow, must


@pytest.fixture
def usual(json_member, monkeypatch):
    """Someone else's server on the usual port. This user runs no cluster."""
    member = json_member({"deleted": "1"})
    for module in ("layout", "advice"):
        ports = (int(member.url.rpartition(":")[2]),)
        monkeypatch.setattr(f"raftkv.lab.cluster.{module}.DEFAULT_PORTS", ports)
    monkeypatch.setattr("raftkv.lab.cluster.advice.running_clusters", dict)
    return member


@pytest.fixture
def below(tmp_path):
    """The command two directories below a stopped cluster."""
    (tmp_path / ".raftkv").mkdir()
    layout.save(layout.plan(tmp_path / ".raftkv", 1, free_ports(2)))
    (tmp_path / "a/b").mkdir(parents=True)
    return Here(tmp_path / "a/b")


def assert_refused(done, member):
    assert (done.returncode, member.requests) == (Exit.USAGE, [])
    assert "--endpoints URL or --data DIR" in done.stderr


@pytest.mark.parametrize(
    "variables",
    [
        {"RAFTKV_PORTS": "auto"},
        {"RAFTKV_PORTS": "1,2"},
        {"RAFTKV_DATA": "typo"},
        {"ETCDCTL_ENDPOINTS": "a:1"},
    ],
    ids=str,
)
def test_in_doubt_only_an_anonymous_read_is_sent(tmp_path, usual, variables):
    here = Here(tmp_path)
    for line in ("del k", "put k v", "lock l", "defrag", "lease revoke 1", "auth enable", "get k --user a:b"):
        assert_refused(here(*line.split(), **variables), usual)
    assert "warning" in here("get", "k", **variables).stderr
    must(here, "del", "k", "--endpoints", usual.url, **variables)
    assert [path for path, _ in usual.requests] == ["/v3/kv/range", "/v3/kv/deleterange"]


def test_settings_that_agree_with_the_usual_port_are_no_doubt(tmp_path, usual):
    port = usual.url.rpartition(":")[2]
    for variables in (
        {},
        {"RAFTKV_PORTS": f"{port},2"},
        {"ETCDCTL_ENDPOINTS": f"localhost:{port}"},
        {"RAFTKV_DATA": ".raftkv", "RAFTKV_PROGRAM": "./cluster.sh"},
    ):
        must(Here(tmp_path), "del", "k", **variables)


@pytest.mark.parametrize(
    ("own", "holder", "is_refused"),
    [({7: "a"}, None, True), ({7: "a", 8: "b"}, 7, True), ({7: "a"}, 7, False), ({7: "a"}, 9, False)],
    ids=["another user's", "one of two of mine", "my only one", "started by hand"],
)
def test_a_cluster_on_other_ports_is_a_doubt(tmp_path, usual, monkeypatch, *, own, holder, is_refused):
    monkeypatch.setattr("raftkv.lab.cluster.advice.running_clusters", lambda: own)
    monkeypatch.setattr("raftkv.lab.cluster.advice.port_holder", lambda port: holder)
    assert Here(tmp_path)("del", "k").returncode == (Exit.USAGE if is_refused else Exit.OK)


def test_data_without_a_marker_is_a_doubt(tmp_path, usual):
    (tmp_path / ".raftkv/n1/data/member/wal").mkdir(parents=True)
    (tmp_path / ".raftkv/n1/data/member/wal/1.wal").touch()
    assert_refused(Here(tmp_path)("del", "k"), usual)


def test_the_readers_are_subcommands():
    handlers = (one.parser.get_default("run") for one in walk(build_parser()))
    assert {handler.path for handler in handlers if handler} > READ_ONLY_HANDLERS


def test_another_users_cluster_above_is_not_used(below, usual, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    assert below("ps").returncode == Exit.NOT_FOUND
    assert_refused(below("del", "k"), usual)


def test_the_nearest_cluster_above_is_found_but_not_cleaned(below, tmp_path):
    assert below.json("ps")[0]["data"] == str(tmp_path / ".raftkv/n1/data")
    refusal = below("clean", "--yes")
    assert refusal.returncode == Exit.NOT_FOUND
    assert f"--data {tmp_path / '.raftkv'}" in refusal.stderr
    assert below("ps", RAFTKV_DATA=".raftkv").returncode == Exit.NOT_FOUND
    assert (tmp_path / ".raftkv" / layout.MARKER).exists()


@pytest.mark.e2e
def test_up_in_a_subdirectory_makes_a_cluster_there(below):
    try:
        assert "parent directory" in below("up", "-n", "1", "--ports", "auto").stderr
        assert below.json("ps")[0]["data"] == str(below.root / "n1/data")
    finally:
        below.end()


@pytest.mark.e2e
def test_a_temporary_cluster_above_is_used_but_deleted_only_by_name(command):
    must(command, "up", "-n", "1", "--ports", "auto", "--tmp")
    (command.directory / "a").mkdir()
    below = Here(command.directory / "a")
    must(below, "put", "k", "v", RAFTKV_PORTS="auto")
    refusal = below("down")
    assert (refusal.returncode, must(command, "get", "k")) == (Exit.USAGE, "k\nv\n")
    follow(below, refusal.stderr, "to do that")
    assert not command.root.exists()

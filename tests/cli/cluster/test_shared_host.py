"""Two local clusters on one host: a command reaches the one that its user means, or none."""

import errno
import re
import shlex
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from fnmatch import fnmatch
from pathlib import Path

import pytest

from raftkv.cli.exits import Exit
from raftkv.lab.cluster import LocalCluster, advice, free_ports, launcher
from raftkv.lab.cluster.cluster import member_command
from raftkv.lab.cluster.errors import PortsInUse
from raftkv.lab.cluster.layout import MARKER, load
from raftkv.platform import files
from tests.cli.command import SECONDS, Here, follow, must, ports_text

pytestmark = pytest.mark.e2e


@pytest.fixture
def mine(tmp_path):
    yield from command_in(tmp_path / "mine")


@pytest.fixture
def theirs(tmp_path):
    yield from command_in(tmp_path / "theirs")


def command_in(directory):
    directory.mkdir()
    command = Here(directory)
    yield command
    command.end()


@contextmanager
def started_by_hand(command, ports=()):
    layout = load(command.root)
    layout = layout.with_ports(ports or layout.ports)
    (member,) = layout.members
    child = launcher.MemberChild("n1", member_command(layout, member), command.directory / "by-hand.log")
    try:
        child.wait_ready(lambda: launcher.is_healthy(member.client_url), SECONDS)
        yield child
    finally:
        child.crash()


def test_no_command_reaches_the_cluster_that_took_the_ports(mine, theirs, one_port):
    must(mine, "up", "--ports", one_port)
    must(mine, "down")
    shutil.copytree(mine.root, theirs.root)  # even their cluster id is the same
    must(theirs, "up")
    must(theirs, "put", "thesis", "draft")
    url = load(theirs.root).members[0].client_url

    for line in (
        "del thesis",
        "del thesis --endpoints n1",
        "get thesis",
        "watch thesis",
        "lock l",
        "check perf",
        "export",
        "status",
        "up",
    ):
        done = mine(*line.split())
        assert done.returncode != Exit.OK, line
        assert f"your local cluster in {theirs.root}" in done.stderr, line
    for line in ("endpoint health", "endpoint status", "defrag", "leader", "snapshot take n1", "doctor"):
        assert mine(*line.split()).returncode != Exit.OK, line
    log = must(mine, "log")
    assert "n1 on disk" in log and "thesis" not in log
    assert f"the cluster in {mine.root} is stopped" in mine("del", "thesis").stderr
    assert f"--endpoints {url}" in mine("get", "thesis").stderr
    with started_by_hand(mine, free_ports(2)):
        done = mine("del", "thesis")
        assert done.returncode == Exit.UNREACHABLE
        assert "is stopped" not in done.stderr
        assert "give --endpoints" in done.stderr
    assert must(mine, "get", "thesis", "--endpoints", url) == "thesis\ndraft\n"


def test_a_member_that_was_started_by_hand_is_served(mine, one_port):
    LocalCluster.open_or_create(mine.root, 1, free_ports(2))
    with started_by_hand(mine) as child:
        must(mine, "put", "k", "v")
        must(mine, "status")
        assert "already running" in mine("up").stderr
        assert f"n1 is running (pid {child.pid})" in mine("doctor").stdout
        assert "started by hand" in mine("restart", "n1").stderr


def test_a_watch_waits_for_its_own_cluster(mine, theirs, one_port):
    must(mine, "up", "--ports", one_port)
    must(mine, "put", "k", "first")
    with mine.started("watch", "k", "--rev", "1") as watch:
        watch.wait_for("first")
        must(mine, "down")
        must(theirs, "up", "--ports", one_port)
        for value in ("first", "foreign"):
            must(theirs, "put", "k", value)
        must(theirs, "down")
        must(mine, "up")
        must(mine, "put", "k", "second")
        watch.wait_for("second")
        assert "foreign" not in watch.text()


def test_a_second_terminal_is_told_where_the_cluster_is(mine, theirs, monkeypatch):
    printed = must(theirs, "up", "-n", "1", "--ports", "auto")
    ports = load(theirs.root).ports
    monkeypatch.setattr(advice, "DEFAULT_PORTS", ports)
    monkeypatch.setattr(advice, "MAX_OTHER_CLUSTERS", None)  # other tests run clusters too
    refusal = mine("up", "--ports", ports_text(ports)).stderr
    assert "commands without --endpoints, such as get, would reach" in refusal
    assert "up --ports auto" in refusal
    for text in (refusal, mine("kill", "n1").stderr):
        assert f"export RAFTKV_DATA={theirs.root}\n" in text

    variables = dict(shlex.split(one)[0].split("=") for one in re.findall("export (.*)", printed))
    assert variables["ETCDCTL_ENDPOINTS"] == f"http://127.0.0.1:{ports[0]}"
    done = mine("put", "k", "v", **variables)
    assert (done.stdout, done.stderr) == ("OK\n", "")
    names = {}
    for line in printed.partition("for Python:\n")[2].splitlines():
        exec(line.strip(), names)
    with names["client"] as client:
        assert client.get("k").value == b"v"


def test_a_cluster_moves_with_all_its_data(mine):
    must(mine, "up", "--ports", "auto")
    ports = load(mine.root).ports
    must(mine, "leader", "--transfer", "n2")
    must(mine, "kill", "n1")  # so its log is not the one to keep
    lease = mine.json("lease", "grant", "600")["id"]
    must(mine, "put", "k", "old")
    must(mine, "put", "k", "new", "--lease", lease)
    must(mine, "role", "add", "reader")
    history = must(mine, "history", "k")

    with socket.create_server(("127.0.0.1", ports[0])):
        assert must(mine, "get", "k") == "k\nnew\n"
        assert mine("up").stderr.endswith(":\n  raftkv down\n  raftkv up --ports auto\n")
        assert "still running" in mine("up", "--ports", "auto").stderr
        must(mine, "down")
        assert re.search(r"old files remain, and take [1-9]\d* MB", mine("up", "--ports", "auto").stderr)
    moved = load(mine.root).ports
    assert ports[0] not in moved
    assert must(mine, "history", "k") == history
    assert mine.json("lease", "timetolive", lease, "--keys")["keys"] == ["k"]
    assert must(mine, "role", "list") == "reader\n"
    assert len({one["hash"] for one in mine.json("endpoint", "hashkv", "--cluster")}) == 1

    must(mine, "down")
    assert LocalCluster.open_or_create(mine.root, any_ports=True).layout.ports == moved
    for name in ("n2", "n3"):
        shutil.rmtree(mine.root / name / "data")
    with socket.create_server(("127.0.0.1", moved[0])):
        assert "cannot move" in mine("up", "--ports", "auto").stderr
    assert load(mine.root).ports == moved


def test_a_cluster_that_must_move_takes_the_ports_in_the_environment(mine):
    must(mine, "up", "-n", "1", "--ports", "auto")
    must(mine, "put", "k", "v")
    must(mine, "down")
    with socket.create_server(("127.0.0.1", load(mine.root).ports[0])):
        wanted = tuple(free_ports(2))
        started = mine("up", RAFTKV_PORTS=ports_text(wanted))
    assert (started.returncode, load(mine.root).ports) == (Exit.OK, wanted), started.stderr
    assert must(mine, "get", "k") == "k\nv\n"


FIGURE_2 = "raftkv.raft.figure2:Figure2"


@pytest.mark.parametrize("keeps_data", [True, False])
def test_a_core_without_snapshots_is_not_moved_and_the_advice_works(mine, keeps_data):
    must(mine, "up", "-n", "1", "--ports", "auto", "--core", FIGURE_2)
    must(mine, "put", "k", "v")
    assert "took no snapshot" in mine("snapshot", "take", "n1").stderr
    must(mine, "down")
    before = load(mine.root)
    with socket.create_server(("127.0.0.1", before.ports[0])):
        refusal = mine("up", "--ports", "auto").stderr
        assert load(mine.root) == before
        follow(mine, refusal, "give up the core" if keeps_data else "delete the data")
    assert (mine("get", "k").stdout, load(mine.root).core) == (
        ("k\nv\n", "") if keeps_data else ("", FIGURE_2)
    )
    if keeps_data:
        must(mine, "down")
        assert "`raftkv up --core ''`" in mine("up", "--core", FIGURE_2).stderr
        must(mine, "up", "--core", "")


@pytest.mark.parametrize("failing", ["n2/*/wal/*", MARKER, "n2/data/member"])
def test_a_plain_up_works_after_a_move_that_failed(mine, monkeypatch, failing):
    must(mine, "up", "-n", "2", "--ports", "auto")  # so neither half of the members is a majority
    must(mine, "put", "k", "v")
    must(mine, "down")
    replace = files.replace

    def replace_or_fail(source, target):
        if fnmatch(Path(target).as_posix(), f"*/{failing}"):
            raise OSError(errno.ENOSPC, "the disk is full")
        replace(source, target)

    with socket.create_server(("127.0.0.1", load(mine.root).ports[0])), monkeypatch.context() as patch:
        patch.setattr(files, "replace", replace_or_fail)
        assert "the disk is full" in mine("up", "--ports", "auto").stderr
    must(mine, "up")
    assert must(mine, "get", "k") == "k\nv\n"
    assert not list(mine.root.glob("*/data/moving-*"))


def test_of_two_clusters_that_start_at_once_one_runs_and_one_gets_advice(mine, theirs, monkeypatch):
    usual = free_ports(2)
    monkeypatch.setattr("raftkv.lab.cluster.ports.DEFAULT_PORTS", usual[-1:])
    clusters = [LocalCluster.open_or_create(one.root, 1, usual) for one in (mine, theirs)]
    with ThreadPoolExecutor() as pool:
        starts = [pool.submit(cluster.up, SECONDS) for cluster in clusters]
    (error,) = filter(None, (start.exception() for start in starts))
    assert isinstance(error, PortsInUse)
    assert "up --ports auto" in str(error)


def test_clean_through_a_link_leaves_a_place_for_a_new_cluster(mine, tmp_path):
    LocalCluster.open_or_create(tmp_path / "disk", 1, free_ports(2))
    mine.root.symlink_to(tmp_path / "disk")
    must(mine, "clean", "--yes")
    assert LocalCluster.open_or_create(mine.root, 1, free_ports(2)).layout.root == tmp_path / "disk"


def test_flags_for_a_proxy_are_checked_remembered_and_removed(mine, one_port):
    assert mine("up", "--ports", one_port, "--cors", "hub.test").returncode == Exit.USAGE
    assert not mine.root.exists()
    flags = ("--host-whitelist", "hub.test", "--cors", "https://hub.test")
    must(mine, "up", "--ports", one_port, *flags)
    for again in (flags, flags[:2], ()):
        must(mine, "up", *again)
    assert load(mine.root).flags == ("--host-whitelist=own,hub.test", "--cors=own,https://hub.test")
    assert "stop the cluster first" in mine("up", "--cors", "").stderr
    must(mine, "down")
    must(mine, "up", "--cors", "")
    assert load(mine.root).flags == ("--host-whitelist=own,hub.test",)


def test_no_output_of_our_own_has_control_characters(mine, one_port):
    text = "é\x1b[2J\r\x07\x7f\x9b\u202e"
    must(mine, "up", "--ports", one_port)
    lease = mine.json("lease", "grant", "600")["id"]
    must(mine, "put", text, text, "--lease", lease)
    must(mine, "role", "add", text)
    of_etcdctl = [("get", text), ("role", "list"), ("lease", "timetolive", lease, "--keys")]
    own = [("history", text), ("diff", "1")]
    lines = [(*words, "-w", form) for words in of_etcdctl + own for form in ("table", "fields", "json")]
    for words in [*lines, *own, ("export",), ("logs",), ("wal", "dump", str(mine.root / "n1/data"))]:
        assert must(mine, *words).replace("\n", "").isprintable(), words
    assert must(mine, "history", text) == r"revision 2: é\x1b[2J\r\x07\x7f\x9b\u202e" + "\n"
    assert mine.json("get", text)["kvs"][0]["value"] == text
    assert "\x1b[2J" in must(mine, "get", text)


def test_a_command_in_another_container_reaches_only_its_own_member(mine, theirs, one_port, monkeypatch):
    monkeypatch.setattr("raftkv.lab.cluster.serving.may_be_own_process", lambda pid: False)
    must(mine, "up", "--ports", one_port)
    must(mine, "put", "k", "v")
    must(mine, "down")
    must(theirs, "up", "--ports", one_port)
    with started_by_hand(mine, free_ports(2)):  # its data is in use, as by a member on another host
        assert mine("put", "k", "v").returncode == Exit.UNREACHABLE

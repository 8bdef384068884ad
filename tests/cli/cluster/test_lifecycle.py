"""``up``, ``down``, ``kill``, ``stop``, ``restart`` and ``clean``, and their failure modes."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftkv.cli.exits import Exit
from raftkv.client import SyncClient
from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.lab.cluster.layout import parse_ports
from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import SECONDS, Command, Here, ports_text

pytestmark = pytest.mark.e2e

QUICK = ("--heartbeat-interval", "60", "--election-timeout", "300")
"""Flags that make elections faster than the defaults."""


@pytest.fixture
def command(tmp_path: Path) -> Iterator[Command]:
    """The command in an empty directory."""
    command = Here(tmp_path)
    yield command
    command.end()


def create_cluster(command: Command, ports: str) -> None:
    """Create the cluster's directory, so that ``up`` starts this cluster."""
    numbers = parse_ports(ports)
    LocalCluster.open_or_create(command.root, len(numbers) // 2, numbers, QUICK)


def quick_up(command: Command, ports: str) -> subprocess.CompletedProcess[str]:
    create_cluster(command, ports)
    return command("up")


def test_up_after_a_kill_starts_only_the_stopped_member(command: Command, ports: str) -> None:
    assert quick_up(command, ports).returncode == Exit.OK
    before = command.pids()
    leader = command.json("status")["leader"]

    killed = command("kill", leader)
    assert killed.returncode == Exit.OK
    assert killed.stdout.startswith(f"killed {leader} (pid {before[leader]})")
    assert command.pids() == {**before, leader: None}
    assert wait_until(lambda: command("status").returncode == Exit.UNREACHABLE, SECONDS)
    assert command("put", "k", "written without it").returncode == Exit.OK
    again = command("kill", leader)
    assert (again.returncode, again.stdout) == (Exit.OK, f"{leader} was not running\n")

    up = json.loads(command("up", "--json").stdout)
    assert up["started"] == [leader]
    assert up["healthy"] is True
    after = command.pids()
    assert after[leader] not in (None, before[leader])
    assert {**after, leader: None} == {**before, leader: None}


def test_status_reports_no_leader_until_a_majority_restarts(command: Command, ports: str) -> None:
    assert quick_up(command, ports).returncode == Exit.OK
    before = command.pids()
    stopped = command("stop", "n1")
    assert stopped.stdout.startswith(f"stopped n1 (pid {before['n1']})")
    assert "n1: stopped: shutdown requested" in command("logs", "n1", "-n", "1").stdout
    command("kill", "n2")
    command("kill", "n3")
    dark = command("status")
    assert dark.returncode == Exit.NO_LEADER
    assert dark.stdout.count("not running") == 3
    alone = command("restart", "n1")
    assert alone.returncode == Exit.NO_LEADER
    assert "a majority is 2; to go on: raftkv restart n2 n3" in alone.stdout
    assert command("restart", "n2").returncode == Exit.OK
    assert command.pids()["n1"] is not None
    assert command("status").returncode == Exit.UNREACHABLE
    assert command("get", "nothing").returncode == Exit.NOT_FOUND


def test_restart_of_a_running_member_gives_a_new_process(command: Command, one_port: str) -> None:
    assert quick_up(command, one_port).returncode == Exit.OK
    before = command.pids()["n1"]
    done = command("restart", "n1")
    after = command.pids()["n1"]
    assert (done.returncode, done.stdout) == (Exit.OK, f"n1 is running again (pid {after})\n")
    assert after not in (None, before)


def test_down_keeps_the_data_and_clean_asks_for_confirmation(command: Command, one_port: str) -> None:
    assert quick_up(command, one_port).returncode == Exit.OK
    assert command("put", "k", "kept").returncode == Exit.OK
    down = command("down")
    assert (down.returncode, down.stdout) == (
        Exit.OK,
        f"stopped n1; the data stays in {command.root}\n",
    )
    again = command("down")
    assert (again.returncode, again.stdout.split(";")[0]) == (Exit.OK, "no member was running")
    assert command("get", "k").returncode == Exit.UNREACHABLE
    assert command("up").returncode == Exit.OK
    assert command("get", "k").stdout == "k\nkept\n"
    command("down")

    for answer in ("n\n", "\n", "", "maybe\n"):
        refused = command("clean", stdin=answer)
        assert refused.returncode == Exit.USAGE
        assert f"remove all data of the cluster in {command.root}? [y/N]" in refused.stdout
        assert "nothing was removed" in refused.stderr
        assert (command.root / "n1" / "data").is_dir()
    assert command("clean", stdin="y\n").returncode == Exit.OK
    assert not command.root.exists()
    for subcommand in ("status", "ps", "down", "clean"):
        done = command(subcommand)
        assert done.returncode == Exit.NOT_FOUND
        first, *others = done.stderr.splitlines()
        assert first == f"raftkv: there is no cluster in {command.root}; start one with: raftkv up"
        assert all(line.startswith("  your cluster in ") for line in others)  # those of other tests


def test_clean_keeps_files_that_raftkv_did_not_create(command: Command, one_port: str) -> None:
    create_cluster(command, one_port)
    mine = command.root / "notes.txt"
    mine.write_text("mine")
    (command.root / "n1").mkdir()
    done = command("clean", "--yes")
    assert done.returncode == Exit.OK
    assert f"left {mine}" in done.stderr
    assert {path.name for path in command.root.iterdir()} == {"notes.txt", ".gitignore", "raftkv-cleaned.txt"}


def test_clean_does_not_follow_a_symlink_out_of_the_directory(command: Command, one_port: str) -> None:
    create_cluster(command, one_port)
    outside = command.directory / "outside"
    outside.mkdir()
    (outside / "file").write_text("mine")
    (command.root / "n1").symlink_to(outside)
    done = command("clean", "--yes")
    assert done.returncode == Exit.USAGE
    assert "symbolic link" in done.stderr
    assert (outside / "file").read_text() == "mine"


def test_up_refuses_a_directory_with_foreign_files(command: Command, one_port: str) -> None:
    command.root.mkdir()
    (command.root / "thesis.txt").write_text("mine")
    done = command("up", "--ports", one_port)
    assert done.returncode == Exit.USAGE
    assert "raftkv did not create it" in done.stderr
    assert [path.name for path in command.root.iterdir()] == ["thesis.txt"]


@pytest.mark.parametrize("place", [0, 3])
def test_port_in_use_names_its_owner_and_nothing_is_started(command: Command, place: int) -> None:
    ports = free_ports(6)
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", ports[place]))
        taken.listen()
        done = command("up", "--ports", ports_text(ports))
    use = "peers" if place % 2 else "clients"
    assert done.returncode == Exit.USAGE
    assert done.stderr.startswith(
        f"raftkv: port {ports[place]} (n{place // 2 + 1}, {use}) is used by pid {os.getpid()} ("
    )
    assert not command.root.exists()


def test_port_in_use_is_reported_as_json(command: Command) -> None:
    ports = free_ports(2)
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", ports[0]))
        taken.listen()
        done = command("up", "--json", "--ports", ports_text(ports))
    answer = json.loads(done.stdout)
    assert (answer["kind"], answer["code"], done.returncode) == ("PortsInUse", Exit.USAGE, Exit.USAGE)
    assert f"pid {os.getpid()}" in answer["error"]


def test_start_up_failure_shows_the_cause_and_leaves_the_majority_running(
    command: Command, ports: str
) -> None:
    create_cluster(command, ports)
    (command.root / "n2").mkdir()
    (command.root / "n2" / "data").write_text("no folder")
    done = command("up")
    assert done.returncode == Exit.FAILED
    assert f"raftkv: n2 exited during startup: {command.root / 'n2' / 'data'}" in done.stderr
    assert [name for name, pid in command.pids().items() if pid] == ["n1", "n3"]
    assert "restart n2" not in command("doctor").stdout


def test_start_up_failure_of_a_majority_stops_the_other_member(command: Command, ports: str) -> None:
    create_cluster(command, ports)
    for name in ("n2", "n3"):
        (command.root / name).mkdir()
        (command.root / name / "data").write_text("no folder")
    done = command("up")
    assert done.returncode == Exit.FAILED
    assert "remove n2" not in done.stderr
    assert set(command.pids().values()) == {None}


def test_start_up_failure_does_not_stop_members_that_already_ran(command: Command, ports: str) -> None:
    assert quick_up(command, ports).returncode == Exit.OK
    before = command.pids()
    command("kill", "n3")
    data = command.root / "n3" / "data"
    data.rename(command.root / "n3" / "aside")
    data.write_text("no folder")
    assert command("up").returncode == Exit.FAILED
    assert command("restart", "n3").returncode == Exit.FAILED
    assert command.pids() == {**before, "n3": None}


def test_interrupted_up_stops_the_members_that_it_started(command: Command, ports: str) -> None:
    with command.started("up", "--ports", ports) as up:
        up.wait_for("started n1, n2, n3")
        assert up.signal(signal.SIGINT) == Exit.INTERRUPTED
    assert command.pids() == {"n1": None, "n2": None, "n3": None}


def test_concurrent_ups_start_one_cluster(command: Command, one_port: str) -> None:
    create_cluster(command, one_port)
    with command.started("up") as first:
        first.wait_for("started n1")
        second = command("up")
        assert first.process.wait(SECONDS) == Exit.OK
    assert second.returncode == Exit.OK
    assert "already running" in second.stderr
    assert len(running_members(command)) == 1


def running_members(command: Command) -> list[str]:
    """Return the pids of all processes whose command line names the cluster's directory."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = path.read_bytes()
        except OSError:
            continue
        if os.fsencode(command.root) + b"/n" in words:
            found.append(path.parent.name)
    return found


def test_member_that_lost_its_data_is_not_restarted(command: Command, ports: str) -> None:
    """It could vote twice in one term, which could elect two leaders."""
    assert command("up", "--ports", ports).returncode == Exit.OK
    assert command("put", "a", "1").returncode == Exit.OK
    command("down")
    shutil.rmtree(command.root / "n2" / "data")
    for words in (("up",), ("restart", "n2")):
        refused = command(*words)
        assert refused.returncode == Exit.FAILED
        assert "the data of n2 is missing" in refused.stderr
    command("restart", "n1")
    command("restart", "n3")
    assert command("remove", "n2").returncode == Exit.OK
    assert command("add").returncode == Exit.OK
    assert command("get", "a", "--print-value-only").stdout == "1\n"
    assert command("status").returncode == Exit.OK


def test_unrelated_process_with_a_reused_pid_is_not_signalled(command: Command, one_port: str) -> None:
    assert quick_up(command, one_port).returncode == Exit.OK
    command("down")
    record = command.root / "n1" / "process.json"
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as foreign:
        fields = json.loads(record.read_text())
        record.write_text(json.dumps({**fields, "pid": foreign.pid}))
        assert command.pids() == {"n1": None}
        assert command("down").stdout.startswith("no member was running")
        assert command("kill", "n1").stdout == "n1 was not running\n"
        assert foreign.poll() is None
        foreign.communicate(b"\n", timeout=SECONDS)
    assert foreign.returncode == 0


def test_member_that_outlasts_sigterm_is_killed_and_reported(
    command: Command, one_port: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    messages: list[str] = []
    create_cluster(command, one_port)
    cluster = LocalCluster.open(command.root, messages.append)
    cluster.up()
    pid = cluster.processes()[0].pid
    assert pid is not None
    monkeypatch.setattr("raftkv.lab.cluster.cluster.STOP_SECONDS", 0.0)  # no member can stop this fast
    assert cluster.down() == ["n1"]
    assert messages[-1] == f"n1 (pid {pid}) did not exit within 0 s: killed it"
    assert wait_until(lambda: cluster.processes()[0].pid is None, SECONDS)
    assert wait_until(lambda: running_members(command) == [], SECONDS)


def test_invalid_cluster_file_is_rejected_and_left_unchanged(command: Command, one_port: str) -> None:
    create_cluster(command, one_port)
    marker = command.root / "raftkv-cluster.json"
    good = json.loads(marker.read_text())
    member = good["members"][0]
    for broken in (
        "{",
        "[]",
        json.dumps({**good, "format": 2}),
        json.dumps({**good, "members": [{**member, "name": "../outside"}]}),
        json.dumps({**good, "members": [{**member, "client_port": 0}]}),
    ):
        marker.write_text(broken)
        for subcommand in ("up", "clean"):
            done = command(subcommand, *(["--yes"] if subcommand == "clean" else []))
            assert (done.returncode, done.stdout) == (Exit.USAGE, ""), done.stderr
            assert str(marker) in done.stderr
        assert marker.read_text() == broken
    marker.write_text(json.dumps(good))


def test_cluster_with_auth_enabled_can_still_be_managed(command: Command, one_port: str) -> None:
    assert command("up", "--ports", one_port).returncode == Exit.OK
    url = command.json("status")["members"][0]["client_url"]
    client = SyncClient([url])
    client.post_json("/v3/auth/user/add", {"name": "root", "password": "r"})
    client.post_json("/v3/auth/user/grant", {"user": "root", "role": "root"})
    client.post_json("/v3/auth/enable", {})
    whole = command.json("status", "--user", "root:r")
    assert (whole["healthy"], whole["leader"], whole["members"][0]["sees"]) == (True, "n1", [])
    reported = command.json("status")
    assert (reported["healthy"], reported["leader"], reported["members"][0]["sees"]) == (True, "n1", None)
    said = command("doctor").stdout
    assert "?    listing alarms needs authentication" in said
    assert said.endswith("; could not check the alarms or the connections between members\n")
    assert "could not check" not in command("doctor", "--user", "root:r").stdout
    command("down")
    assert command("up").returncode == Exit.OK


def test_a_variable_of_serve_is_not_dropped_in_silence(tmp_path: Path) -> None:
    done = Here(tmp_path)("restart", "n1", RAFTKV_FORCE_NEW_CLUSTER="true")
    assert "ignores RAFTKV_FORCE_NEW_CLUSTER; give its flag to: raftkv restart NAME" in done.stderr

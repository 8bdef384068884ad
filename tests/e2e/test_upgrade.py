"""A three-member cluster of the last release is upgraded member by member while clients write.

The released code comes from the repository's history, so these tests need a full clone. A cluster of an older
release is stopped for its upgrade, so ``tests/release/test_files.py`` covers it.
"""

import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager
from http.client import HTTPException
from itertools import count

import pytest

from raftkv.lab.cluster.processes import wait_until
from raftkv.server.backup import load_backup
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL
from tests.cli.command import SECONDS, environment
from tests.e2e.members import RAFTKV, Place, get, post, put, revision_of, running, text, wait_healthy
from tests.release import RELEASES, check_out_release

pytestmark = pytest.mark.e2e

START_SECONDS = 180
"""Timeout for a process to start. Imports alone can take most of a minute on an overloaded machine."""

TAIL_ENTRIES = 50
"""Log entries that a snapshot leaves for followers. A follower that missed more gets the snapshot."""

CURRENT = (sys.executable, "-m", "tests.e2e.member", str(1 << 20), str(TAIL_ENTRIES), "serve")
RELEASED_MAIN = f"""
import raftkv.cli.main, raftkv.server.node.snapshots.retention as retention
retention.TAIL_ENTRIES = {TAIL_ENTRIES}
raise SystemExit(raftkv.cli.main.main())
"""
RELEASED = (sys.executable, "-c", RELEASED_MAIN)

RELEASED_LEVEL = 5
"""The highest feature level of the last release."""

*_, LATEST = RELEASES


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    """The directory with the last release's code."""
    directory = tmp_path_factory.mktemp("released")
    try:
        check_out_release(LATEST, directory)
    except subprocess.CalledProcessError as error:  # ALLOWED_SKIP in tests/conftest.py
        pytest.skip(f"git does not have commit {RELEASES[LATEST]}: {error.stderr.decode().strip()}")
    return directory


class MixedCluster:
    """Three members, each running the released code or the current code."""

    def __init__(self, directory, release, stack):
        self.members = [Place.free(directory, name) for name in ("n1", "n2", "n3")]
        self._upgraded = set()
        self._processes = {}
        self._release = release
        self._stack = stack

    def start(self, member):
        started = count_events(member, "Started")
        program, code = (CURRENT, None) if member in self._upgraded else ((*RELEASED, "serve"), self._release)
        wal_dir = str(member.folder.with_suffix(".wal"))
        flags = {"log_format": "json", "election_timeout": "1000", "wal_dir": wal_dir}
        process = running(program, member, self.members, code=code, **flags)
        process = self._processes[member] = self._stack.enter_context(process)
        wait_until(
            lambda: process.poll() is not None or count_events(member, "Started") > started, START_SECONDS
        )
        assert count_events(member, "Started") > started

    def stop(self, member):
        process = self._processes[member]
        assert process.poll() is None, log_of(member)[-2000:]
        process.terminate()
        assert process.wait(SECONDS) == 0, log_of(member)[-2000:]

    def upgrade(self, member):
        """Start the current code on a stopped member's data directory."""
        self._upgraded.add(member)
        self.start(member)
        wait_healthy(member)

    def make_leader(self, member):
        target = post(member, "/v3/maintenance/status", {}).body["header"]["member_id"]

        def leads():
            for other in self.members:
                status = post(other, "/v3/maintenance/status", {}).body
                if status.get("leader") == status["header"]["member_id"]:
                    if other == member:
                        return True
                    post(other, "/v3/maintenance/transfer-leadership", {"targetID": target})
            return False

        assert wait_until(leads, SECONDS)

    def print_logs(self):
        """Pytest shows this output if the test fails."""
        for member in self._processes:
            lines = [line for line in log_of(member).splitlines() if '"SlowStep"' not in line]
            print(f"--- {member.name}", *lines[-20:], sep="\n")  # noqa: T201

    def levels(self):
        return {level_of(member) for member in self.members}


class Load:
    """One client for each member, writing new keys. ``acknowledged``: key -> value and revision."""

    def __init__(self, members):
        self.acknowledged = {}
        self._counts = dict.fromkeys(members, 0)
        self._done = threading.Event()

    @contextmanager
    def running(self):
        threads = [threading.Thread(target=self._write, args=(member,)) for member in self._counts]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._done.set()
            for thread in threads:
                thread.join()

    def _write(self, member):
        for number in count():
            key, value = f"{member.name}/{number}".encode(), b"value %d" % number
            try:
                answer = put(member, key, value)
            except OSError, HTTPException:  # the member is down: the outcome is unknown
                answer = None
            succeeded = answer is not None and answer.status == 200
            if succeeded:
                self.acknowledged[text(key)] = (text(value), revision_of(answer))
                self._counts[member] += 1
            if self._done.wait(0 if succeeded else 0.02):
                return

    def wait_for(self, members, writes=20):
        """Wait until each of these members has acknowledged more writes."""
        goals = {member: self._counts[member] + writes for member in members}
        assert wait_until(lambda: all(self._counts[one] >= goal for one, goal in goals.items()), SECONDS)


def log_of(member):
    return member.folder.with_suffix(".log").read_text(encoding="utf-8")


def count_events(member, name):
    return log_of(member).count(f'"event": "{name}"') if member.folder.with_suffix(".log").exists() else 0


def level_of(member):
    return get(member, "/raftkv/v1/counters").body["cluster_level"]


def keys_of(member):
    answer = post(member, "/v3/kv/range", {"key": "AA==", "range_end": "AA=="})
    assert answer.status == 200, answer
    return answer.body["kvs"]


@contextmanager
def needing_a_snapshot(cluster, load, member):
    """Stop a member until the others have dropped the entries it lacks. The body starts it again."""
    others = [other for other in cluster.members if other != member]
    cluster.stop(member)
    installed = count_events(member, "SnapshotInstalled")
    load.wait_for(others, TAIL_ENTRIES)
    for other in others:
        assert post(other, "/v3/maintenance/defragment", {}).status == 200
    yield
    load.wait_for(cluster.members)
    assert count_events(member, "SnapshotInstalled") > installed


def test_a_rolling_upgrade_under_load_loses_no_acknowledged_write(tmp_path, release):
    with ExitStack() as stack:
        cluster = MixedCluster(tmp_path, release, stack)
        stack.callback(cluster.print_logs)
        n1, n2, n3 = members = cluster.members
        for member in members:
            cluster.start(member)
        wait_healthy(*members)
        assert wait_until(lambda: cluster.levels() == {RELEASED_LEVEL}, SECONDS)
        assert post(n1, "/v3/lease/grant", {"ID": 7, "TTL": 3600}).status == 200
        assert post(n1, "/v3/kv/put", {"key": text(b"leased"), "value": "eA==", "lease": 7}).status == 200
        load = Load(members)
        with load.running():
            load.wait_for(members)
            with needing_a_snapshot(cluster, load, n1):  # an upgraded follower, from a released leader
                cluster.upgrade(n1)
            cluster.make_leader(n1)
            load.wait_for(members)
            cluster.make_leader(n2)
            cluster.stop(n2)  # the leader itself is replaced
            cluster.upgrade(n2)
            with needing_a_snapshot(cluster, load, n3):  # a released follower, from an upgraded leader
                cluster.start(n3)
            cluster.make_leader(n3)
            load.wait_for(members)
            assert cluster.levels() == {RELEASED_LEVEL}
            cluster.stop(n3)
            cluster.upgrade(n3)
            assert wait_until(lambda: cluster.levels() == {SUPPORTED_LEVEL}, SECONDS)
            for member in members:  # each can restart from what it wrote in the mixed cluster
                cluster.stop(member)
                cluster.start(member)
                load.wait_for(members)
        first, *others = (keys_of(member) for member in members)
        assert others == [first, first]
        stored = {kv["key"]: (kv["value"], int(kv["mod_revision"])) for kv in first}
        assert {key: stored.get(key) for key in load.acknowledged} == load.acknowledged
        assert {kv["version"] for kv in first} == {"1"}, "a write was applied twice"
        assert post(n3, "/v3/lease/timetolive", {"ID": 7, "keys": True}).body["keys"] == [text(b"leased")]
        for member in members:
            assert '"failed": true' not in log_of(member)


def test_a_backup_that_the_last_release_saves_of_a_current_member_opens(tmp_path, release):
    member, backup = Place.free(tmp_path), tmp_path / "backup"
    with running(RAFTKV, member, [member]):
        wait_healthy(member)
        assert put(member, b"key", b"value").status == 200
        command = [*RELEASED, "snapshot", "save", backup, "--endpoints", member.client_url]
        released = environment(PYTHONPATH=str(release))
        subprocess.run(command, env=released, cwd=release, check=True, timeout=START_SECONDS)
    assert load_backup(backup).store.live_keys == 1


def test_a_downgrade_to_the_last_release_loses_nothing(tmp_path, release):
    member = Place.free(tmp_path)
    with running(RAFTKV, member, [member]):
        wait_healthy(member)
        assert wait_until(lambda: level_of(member) == SUPPORTED_LEVEL, SECONDS)
        assert put(member, b"key", b"value").status == 200
        written = keys_of(member)
    with running((*RELEASED, "serve"), member, [member], code=release):
        wait_healthy(member)
        assert keys_of(member) == written
    with running(RAFTKV, member, [member]):
        wait_healthy(member)
        assert keys_of(member) == written

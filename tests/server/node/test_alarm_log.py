"""A member reports each change of the alarms once, and none that was over before it became ready."""

import io
import json

import pytest

from raftkv.raft import ChangeKind
from raftkv.schema.kv import PutRequest
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.config import Config
from raftkv.server.logs.events import EventLog
from raftkv.server.readiness import wait_until_ready
from raftkv.server.state.alarms import Alarms
from raftkv.trace import AlarmCleared, AlarmRaised, WriteOverQuota, describe, discard
from tests.server.node.loopback import LoopbackCluster, info
from tests.server.node.snapshots.clusters import cut_log, installed

pytestmark = pytest.mark.quick

SIGNS = {AlarmRaised: "+", AlarmCleared: "-"}


async def change(node, *changes):
    """Raise and clear alarms, as in "+NOSPACE 1" and "-NOSPACE 1"."""
    for text in changes:
        action = AlarmAction.ACTIVATE if text[0] == "+" else AlarmAction.DEACTIVATE
        kind, member = text[1:].split()
        await node.propose(AlarmRequest(action, int(member), AlarmType[kind]))


def reported(cluster, member):
    """Return a member's events about alarms, in the notation of ``change``."""
    events = cluster.running[member].events
    return [f"{SIGNS[type(one)]}{one.alarm} {one.member_id}" for one in events if type(one) in SIGNS]


async def become_ready(*nodes):
    """Start reporting when a server does."""
    for node in nodes:
        await wait_until_ready(node, discard)
        node.alarm_log.start()


async def leader_and_follower(cluster):
    await become_ready(*map(cluster.node, cluster.ids))
    leader = await cluster.leader()
    return cluster.node(leader), min(set(cluster.ids) - {leader})


async def test_every_member_reports_every_change_once(tmp_path):
    async with LoopbackCluster(tmp_path) as cluster:
        leader, _ = await leader_and_follower(cluster)
        await change(leader, "+NOSPACE 1", "+NOSPACE 1", "-NOSPACE 2", "+CORRUPT 0", "+NONE 1")
        await change(leader, "-NOSPACE 1", "-NOSPACE 1", "+NOSPACE 1")
        await cluster.converged()
        for member in cluster.ids:
            assert reported(cluster, member) == ["+NOSPACE 1", "+CORRUPT 0", "-NOSPACE 1", "+NOSPACE 1"]


@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_a_restart_reports_only_the_active_alarms(tmp_path, has_snapshot):
    """One alarm is cleared by the last entry of the member's log, and one while the member is down."""
    async with LoopbackCluster(tmp_path) as cluster:
        leader, follower = await leader_and_follower(cluster)
        await change(leader, "+NOSPACE 1", "+NOSPACE 2", "+NOSPACE 3")
        await cluster.converged()
        if has_snapshot:
            await cluster.node(follower).snapshot_now()
        await change(leader, "+CORRUPT 1", "-NOSPACE 1")
        await cluster.converged()
        await cluster.stop(follower)
        await change(leader, "-NOSPACE 2")
        await become_ready(await cluster.start(follower))
        assert reported(cluster, follower) == ["+NOSPACE 3", "+CORRUPT 1"]


@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_a_new_learner_reports_only_the_active_alarms(tmp_path, has_snapshot):
    async with LoopbackCluster(tmp_path, size=1) as cluster:
        leader = cluster.node(await cluster.leader())
        await change(leader, "+NOSPACE 1", "-NOSPACE 1", "+CORRUPT 1")
        await leader.change_members(ChangeKind.ADD_LEARNER, info(2, is_learner=True))
        if has_snapshot:
            await cut_log(cluster, 1)
        await become_ready(await cluster.start(2))
        assert bool(installed(cluster, 2)) == has_snapshot
        assert reported(cluster, 2) == ["+CORRUPT 1"]


async def test_an_installed_snapshot_reports_the_difference_and_later_changes_follow(tmp_path):
    async with LoopbackCluster(tmp_path) as cluster:
        leader, follower = await leader_and_follower(cluster)
        await change(leader, "+NOSPACE 1", "+NOSPACE 2")
        await cluster.converged()
        cluster.network.isolate(follower)
        await change(leader, "-NOSPACE 1", "+NOSPACE 3")
        await cut_log(cluster, leader.member_id)
        cluster.network.heal()
        await cluster.converged()
        assert installed(cluster, follower)
        assert reported(cluster, follower)[2:] == ["-NOSPACE 1", "+NOSPACE 3"]
        await change(leader, "-NOSPACE 2")
        await cluster.converged()
        assert reported(cluster, follower)[4:] == ["-NOSPACE 2"]


async def test_a_put_does_not_compare_the_alarms(tmp_path, monkeypatch):
    async with LoopbackCluster(tmp_path, size=1) as cluster:
        await become_ready(cluster.node(1))
        compared = []
        monkeypatch.setattr(Alarms, "content", lambda alarms: compared.append(alarms) or [])
        await cluster.node(1).propose(PutRequest(b"k", b"v"))
        assert not compared
        await change(cluster.node(1), "+NOSPACE 1")
        assert compared


@pytest.mark.parametrize(
    ("event", "words"),
    [
        (AlarmRaised("NOSPACE", 7), ["NOSPACE on n7", "compaction", "defrag --cluster", "alarm disarm"]),
        (AlarmRaised("CORRUPT", 7), ["CORRUPT on n7", "endpoint hashkv --cluster", "alarm disarm"]),
        (AlarmCleared("NOSPACE", 7), ["NOSPACE on n7 is cleared"]),
        (WriteOverQuota(2000), ["too many requests", "2000 bytes", "--quota-backend-bytes"]),
    ],
)
def test_the_line_is_a_warning_with_the_events_fields(event, words):
    lines = io.StringIO()
    log = EventLog(Config(log_format="json"), lines)
    log.member_names = lambda: {7: "n7"}
    log.emit(event)
    fields = json.loads(lines.getvalue())
    assert fields.items() >= {"level": "warning", "event": type(event).__name__, **event._asdict()}.items()
    assert [word for word in words if word not in fields["msg"]] == []


def test_an_alarm_on_no_particular_member_names_none():
    assert describe(AlarmRaised("CORRUPT", 0), str).startswith("alarm CORRUPT is raised")

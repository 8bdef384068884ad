"""A member that reports itself healthy has its name and client URLs in the member list, as in etcd."""

import asyncio

import pytest

from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.api.ops.health import HealthEndpoints
from raftkv.server.node.node import Node
from raftkv.server.state.commands import PublishMember
from tests.server.node.loopback import LoopbackCluster
from tests.waiting import until

pytestmark = pytest.mark.quick

PATHS = ["/health", "/readyz"]


@pytest.fixture
def may_publish(monkeypatch):
    """An event for which each publication waits, as it would for a slow disk."""
    event, propose = asyncio.Event(), Node.propose_internal

    async def propose_when_allowed(node, request):
        if isinstance(request, PublishMember):
            await event.wait()
        return await propose(node, request)

    monkeypatch.setattr(Node, "propose_internal", propose_when_allowed)
    return event


async def check(node, path, **query):
    return await HealthEndpoints(node).routes[path](None, query)


def listed_name(node):
    return next(member.name for member in node.members() if member.id == node.member_id)


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("size", [1, 3])
async def test_a_member_is_healthy_only_once_it_is_listed_as_started(tmp_path, may_publish, size, path):
    async with LoopbackCluster(tmp_path, size) as cluster:
        await cluster.leader()
        node = cluster.node(size)
        response = await check(node, path)
        assert (response.status, listed_name(node)) == (503, "")
        assert b"has not published its name and client URLs yet" in response.body
        assert (await check(node, "/livez")).status == 200
        assert (await check(node, "/health", serializable=["true"])).status == 200

        may_publish.set()
        await until(lambda: listed_name(node))
        assert (await check(node, path)).status == 200


@pytest.mark.parametrize("path", PATHS)
async def test_a_restarted_member_has_nothing_to_publish(tmp_path, may_publish, path):
    may_publish.set()
    async with LoopbackCluster(tmp_path, 1) as cluster:
        await until(lambda: listed_name(cluster.node(1)))
        await cluster.stop(1)
        may_publish.clear()
        await cluster.start(1)
        assert (await check(cluster.node(await cluster.leader()), path)).status == 200


async def test_a_late_publication_of_an_earlier_start_is_corrected(tmp_path):
    """After a restart with other flags, the log can hold such an entry that is not applied yet."""
    async with LoopbackCluster(tmp_path, 1) as cluster:
        node = cluster.node(1)
        await until(lambda: listed_name(node))
        await node.propose_internal(PublishMember(1, "earlier", ["http://earlier:2"]))
        assert (await check(node, "/health")).status == 503
        await until(lambda: listed_name(node) == "n1")
        assert (await check(node, "/health")).status == 200


@pytest.mark.parametrize("alarm", [AlarmType.NOSPACE, AlarmType.CORRUPT], ids=lambda alarm: alarm.name)
async def test_an_alarm_does_not_keep_a_member_from_publishing(tmp_path, may_publish, alarm):
    async with LoopbackCluster(tmp_path, 1) as cluster:
        node = cluster.node(await cluster.leader())
        await node.propose(AlarmRequest(AlarmAction.ACTIVATE, node.member_id, alarm))
        may_publish.set()
        await until(lambda: listed_name(node))
        assert (await check(node, "/health", exclude=[alarm.name])).status == 200

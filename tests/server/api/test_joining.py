"""A member that joins a cluster serves nothing from its own store until it has caught up once."""

import asyncio

import pytest

from raftkv.errors import NotCaughtUp, RequestTimedOut
from raftkv.raft import Change, ChangeKind
from raftkv.schema.cluster import MemberListRequest
from raftkv.schema.kv import PutRequest, RangeRequest, RequestOp, TxnRequest
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseLeasesRequest
from raftkv.schema.maintenance import HashKVRequest, SnapshotRequest, StatusRequest
from raftkv.schema.watch import WatchCreateRequest, WatchRequest
from raftkv.server.api.call_options import options_of
from raftkv.server.api.ops.health import HealthEndpoints
from raftkv.server.api.routes import Route, Routes
from raftkv.server.state.membership import MemberChange, MemberChangeKind, encode_change
from tests.server.node.loopback import LoopbackCluster, info

pytestmark = pytest.mark.quick

NEW = 4
STALE_READ = RangeRequest(b"a", serializable=True)
STALE_TXN = TxnRequest(success=[RequestOp(request_range=STALE_READ)])


@pytest.fixture
async def cluster(tmp_path):
    """A cluster with one key, and a fourth voter that has started but is cut off."""
    async with LoopbackCluster(tmp_path) as cluster:
        leader = cluster.node(await cluster.leader())
        await leader.propose(PutRequest(b"a", b"old"))
        await leader.change_members(ChangeKind.ADD_VOTER, info(NEW))
        await cluster.start(NEW)
        cluster.network.isolate(NEW)
        yield cluster


async def ask(node, request):
    routes = Routes(node, lambda: 0.0)
    route = next(
        one for one in routes.by_path.values() if isinstance(one, Route) and one.request is type(request)
    )
    return await routes.answer(route, request, options_of({}))


async def watch_revision(node):
    async def requests():
        yield WatchRequest(create_request=WatchCreateRequest(b"a"))

    replies = Routes(node, lambda: 0.0).services.watch.watch(requests())
    try:
        return (await anext(replies))[0].response.header.revision
    finally:
        await replies.aclose()


async def test_reads_watches_and_backups_are_refused_also_after_a_restart(cluster):
    for _ in range(2):
        node = cluster.node(NEW)
        with pytest.raises(NotCaughtUp):
            await ask(node, STALE_READ)
        with pytest.raises(NotCaughtUp):
            await watch_revision(node)
        with pytest.raises(NotCaughtUp):  # it could not check the caller's permission
            await Routes(node, lambda: 0.0).services.lease.keep_alive_shared(LeaseKeepAliveRequest(1))
        for stream_request in (SnapshotRequest(), STALE_READ):
            with pytest.raises(NotCaughtUp):
                Routes(node, lambda: 0.0).check(stream_request)
        await cluster.stop(NEW)
        await cluster.start(NEW)


@pytest.mark.parametrize("request_", [STALE_TXN, MemberListRequest(), LeaseLeasesRequest(), HashKVRequest()])
async def test_other_calls_are_refused_if_no_leader_comes(cluster, request_):
    with pytest.raises(NotCaughtUp):
        await ask(cluster.node(NEW), request_)


async def test_a_call_that_waits_gets_the_present_state(cluster):
    txn = asyncio.create_task(ask(cluster.node(NEW), STALE_TXN))
    put = asyncio.create_task(ask(cluster.node(NEW), PutRequest(b"b")))
    await asyncio.sleep(0)
    cluster.network.heal()
    assert (await txn).responses[0].response_range.kvs[0].value == b"old"
    assert await watch_revision(cluster.node(NEW)) >= 2
    assert (await put).header.revision == 3


async def test_the_member_is_alive_and_says_what_it_lacks(cluster):
    node = cluster.node(NEW)
    assert (await ask(node, StatusRequest())).errors == ["etcdserver: no leader"]
    health = HealthEndpoints(node).routes
    assert (await health["/livez"](None, {})).status == 200
    assert (await health["/health"](None, {"serializable": ["true"]})).status == 200
    assert (await health["/readyz"](None, {})).status == 503
    assert (await health["/readyz"](None, {"exclude": ["linearizable_read"]})).status == 503
    assert b"not caught up" in (await health["/readyz/serializable_read"](None, {})).body


@pytest.mark.parametrize("member", [1, NEW], ids=["a founder", "the new member"])
async def test_once_it_has_caught_up_it_serves_stale_reads_without_a_quorum(cluster, member):
    cluster.network.heal()
    while cluster.node(NEW).is_joining:  # no client asks it for anything meanwhile
        await asyncio.sleep(0.01)
    await cluster.converged()
    cluster.network.isolate(member)
    assert (await ask(cluster.node(member), STALE_READ)).count == 1
    await cluster.stop(member)
    await (await cluster.start(member)).recovered()
    assert (await ask(cluster.node(member), STALE_READ)).count == 1


async def test_a_member_whose_removal_is_uncommitted_is_not_taken_for_a_new_one(tmp_path):
    async with LoopbackCluster(tmp_path) as cluster:
        member = await cluster.leader()
        node = cluster.node(member)
        await node.propose(PutRequest(b"a"))
        await cluster.converged()
        await node.snapshot_now()  # so that it has no entry to apply after its restart
        cluster.network.isolate(member)
        removal = MemberChange(node._waiters.next_id(), MemberChangeKind.REMOVE, info(member))
        node._core.propose_change(Change(ChangeKind.REMOVE, member), encode_change(removal))
        with pytest.raises(RequestTimedOut):
            await node.propose(PutRequest(b"b"))
        await cluster.stop(member)
        await (await cluster.start(member)).recovered()
        assert member not in cluster.node(member).status().configuration.members
        assert (await ask(cluster.node(member), STALE_READ)).count == 1

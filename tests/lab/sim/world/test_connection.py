"""Response streams from simulated members: ordering, flow control and termination."""

import asyncio
from collections.abc import AsyncIterator, Iterator

import pytest

from raftkv.client.errors import OutcomeUnknown
from raftkv.lab.sim.clients import SimPort
from raftkv.lab.sim.world import wire
from raftkv.lab.sim.world.calls import WINDOW
from raftkv.lab.workloads.port import NotSent
from raftkv.schema.election import CampaignRequest, LeaderRequest
from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseKeepAliveRequest
from raftkv.schema.lock import LockRequest
from raftkv.schema.watch import WatchCreateRequest, WatchResponse
from raftkv.server.api.grpc import replies
from raftkv.server.api.status import Status
from tests.lab.sim.cluster import SimCluster

MANY = 4 * WINDOW


@pytest.fixture
def cluster() -> Iterator[SimCluster]:
    one = SimCluster()
    one.leader()
    one.run(0.5)
    yield one
    one.close()


def port(cluster: SimCluster, number: int = 1) -> SimPort:
    return SimPort(cluster.world, cluster.member(number))


def test_slow_reader_gets_all_events_in_order(cluster: SimCluster) -> None:
    async def story() -> list[bytes]:
        async with port(cluster).watch(WatchCreateRequest(b"a", b"b")) as responses:
            assert (await anext(responses)).created
            for number in range(MANY):
                await port(cluster, 2).call(PutRequest(b"a", b"%d" % number))
            await asyncio.sleep(1)
            events = [event async for one in _first(responses, MANY) for event in one.events]
            return [event.kv.value for event in events if event.kv is not None]

    assert cluster.loop.run_until_complete(story()) == [b"%d" % number for number in range(MANY)]


async def _first(responses: AsyncIterator[WatchResponse], count: int) -> AsyncIterator[WatchResponse]:
    seen = 0
    async for one in responses:
        yield one
        seen += len(one.events)
        if seen >= count:
            return


def test_large_response_is_fragmented(cluster: SimCluster) -> None:
    async def story() -> list[WatchResponse]:
        for number in range(10):
            await port(cluster).call(PutRequest(b"a%d" % number, b"x" * 50))
        create = WatchCreateRequest(b"a", b"b", start_revision=1, fragment=True)
        found: list[WatchResponse] = []
        async with port(cluster).watch(create) as responses:
            async for one in responses:
                found.append(one)
                if sum(len(response.events) for response in found) == 10:
                    return found
        raise AssertionError("the stream ended")

    _, *pieces, last = cluster.loop.run_until_complete(story())
    assert pieces and all(one.fragment for one in pieces) and not last.fragment


def test_stream_to_a_stopped_member_raises_not_sent(cluster: SimCluster) -> None:
    cluster.play("kill n1")

    async def story() -> None:
        async with port(cluster).watch(WatchCreateRequest(b"a")) as responses:
            await anext(responses)

    with pytest.raises(NotSent):
        cluster.loop.run_until_complete(story())


@pytest.mark.parametrize("request_", [WatchCreateRequest(b"a"), LeaderRequest(b"e")])
def test_stream_ends_when_its_member_stops(
    cluster: SimCluster, request_: WatchCreateRequest | LeaderRequest
) -> None:
    async def story() -> None:
        begin = port(cluster).watch if isinstance(request_, WatchCreateRequest) else port(cluster).observe
        async with begin(request_) as responses:
            asyncio.get_running_loop().call_later(0.3, cluster.play, "kill n1")
            async for _ in responses:
                pass

    with pytest.raises(OutcomeUnknown):
        cluster.loop.run_until_complete(story())
    assert cluster.loop.failures == [] and cluster.world.failures == []


def test_leaders_are_observed(cluster: SimCluster) -> None:
    async def story() -> bytes:
        await port(cluster).call(LeaseGrantRequest(60, 7))
        async with port(cluster, 2).observe(LeaderRequest(b"e")) as leaders:
            await port(cluster).call(CampaignRequest(b"e", 7, b"me"))
            leader = (await anext(leaders)).kv
            assert leader is not None
            return leader.value

    assert cluster.loop.run_until_complete(story()) == b"me"


def test_cancelled_lock_request_stops_waiting(cluster: SimCluster) -> None:
    """Its key is deleted, as after a real disconnect."""

    async def story() -> None:
        for lease in (1, 2, 3):
            await port(cluster).call(LeaseGrantRequest(60, lease))
        await port(cluster).call(LockRequest(b"l", 1))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.5):
                await port(cluster, 2).call(LockRequest(b"l", 2))
        await asyncio.sleep(0.5)

    cluster.loop.run_until_complete(story())
    node = cluster.member(3).node
    assert node is not None
    assert node.machine.store.table.attachments.unsorted_keys_of(2) == []
    answer = cluster.loop.run_until_complete(port(cluster).call(LeaseKeepAliveRequest(3)))
    assert answer.TTL == 60


@pytest.mark.parametrize("length", [0, 126, 127, 128, 255, 900])
def test_status_of_any_length_is_read(length: int) -> None:
    assert wire.status_in(replies.trailers_only(Status(3, 400, "x" * length))) == (3, "x" * length)


def test_a_world_that_is_interrupted_while_it_routes_a_call_can_be_closed(
    cluster: SimCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(wire, "headers_of", interrupt)
    with pytest.raises(KeyboardInterrupt):
        cluster.loop.run_until_complete(port(cluster).call(PutRequest(b"a", b"1")))
    cluster.world.close()
    assert not any(one.tasks for one in cluster.world.stopped_incarnations)

"""Locks and elections: the oldest key owns, and waiters acquire in order."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import aclosing
from typing import Any

import pytest

from raftkv import errors
from raftkv.schema.election import (
    CampaignRequest,
    LeaderKey,
    LeaderRequest,
    LeaderResponse,
    ProclaimRequest,
    ResignRequest,
)
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.lock import LockRequest, UnlockRequest
from raftkv.server.config import Config
from raftkv.server.runtime import scheduler
from raftkv.server.service import ElectionService, Events, KvService, LeaseService, LockService
from tests.server.service.fake_node import FakeNode
from tests.server.service.fleet import add_fleet, deliver, load
from tests.server.state.requests import read

pytestmark = pytest.mark.quick


class Services:
    """The services that locks and elections need, on one node."""

    def __init__(self, node: Any) -> None:
        self.node = node
        self.kv = KvService(node)
        self.leases = LeaseService(node)
        events = Events(node)
        self.lock = LockService(self.kv, self.leases, events)
        self.election = ElectionService(self.kv, self.leases, events)

    async def grant(self, *ids: int) -> None:
        for number in ids:
            await self.leases.grant(LeaseGrantRequest(60, number))

    async def keys(self, prefix: bytes) -> list[bytes]:
        found = await self.kv.range(RangeRequest(prefix, prefix + b"\xff"))
        return [kv.key for kv in found.kvs]


@pytest.fixture
async def services(node: FakeNode) -> Services:
    return Services(node)


async def waiting[T](call: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Start a call and run it until it blocks."""
    task = asyncio.create_task(call)
    for _ in range(50):
        await asyncio.sleep(0)
    assert not task.done()
    return task


async def cancel(task: asyncio.Task[Any]) -> None:
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


# ---------------------------------------------------------------- lock


async def test_the_key_of_a_lock_is_its_name_and_the_lease_in_hexadecimal(services: Services) -> None:
    await services.grant(777, -5)
    held = await services.lock.lock(LockRequest(b"L2", 777))
    assert held.key == b"L2/309"
    assert held.header is not None and held.header.revision == 2
    found = (await services.kv.range(RangeRequest(b"L2/309"))).kvs[0]
    assert (found.value, found.lease) == (b"", 777)
    assert (await services.lock.lock(LockRequest(b"other", -5))).key == b"other/-5"


async def test_a_long_queue_refuses_neither_its_waiters_nor_other_large_txns(monkeypatch):
    monkeypatch.setattr(scheduler, "SMALL_COST", 3)
    monkeypatch.setattr(scheduler, "MAX_IN_FLIGHT_COST", 1)
    node = FakeNode(Config(max_pending_writes=5))  # so the queue of large txns holds 50 operations
    node.read_barrier = lambda: asyncio.sleep(0)
    services, leases = Services(node), range(1, 101)
    await services.grant(*leases)
    holder, *waiters = (asyncio.create_task(services.lock.lock(LockRequest(b"L", one))) for one in leases)
    await holder
    while len(node.metrics.watch_streams) < len(waiters):
        assert not any(waiter.done() for waiter in waiters)
        await services.kv.txn(TxnRequest(success=[read(b"a")] * 5))
    for waiter in waiters:
        await cancel(waiter)


async def test_a_wait_whose_watch_is_refused_fails_and_leaves_the_queue():
    services, name = Services(FakeNode(Config(max_watch_bytes=1))), bytes(5000)
    await services.grant(1, 2)
    held = await services.lock.lock(LockRequest(name, 1))
    with pytest.raises(errors.TooManyWatches):
        await services.lock.lock(LockRequest(name, 2))
    assert await services.keys(name) == [held.key]


async def test_lock_without_a_lease_gets_a_60_second_lease(services: Services) -> None:
    held = await services.lock.lock(LockRequest(b"L"))
    lease = (await services.kv.range(RangeRequest(held.key))).kvs[0].lease
    assert held.key == b"L/%x" % lease
    assert services.node.machine.leases.granted(lease) == 60


async def test_the_holding_lease_reacquires_immediately(services: Services) -> None:
    await services.grant(1)
    first = await services.lock.lock(LockRequest(b"L", 1))
    assert (await services.lock.lock(LockRequest(b"L", 1))).key == first.key
    assert await services.keys(b"L/") == [b"L/1"]


async def test_names_that_begin_alike_are_separate_locks(services: Services) -> None:
    """The neighbours of ``job/`` sort on both sides of it, and directly at both ends of its range."""
    await services.grant(1, 2, 3)
    for key in (b"job", b"job.", b"job0", b"jobs"):
        await services.kv.put(PutRequest(key))
    async with asyncio.timeout(10):
        for name in (b"job2", b"job-1", b"jo"):
            await services.lock.lock(LockRequest(name, 1))
        first = await services.lock.lock(LockRequest(b"job", 2))
        second = await waiting(services.lock.lock(LockRequest(b"job", 3)))
        assert (await services.election.leader(LeaderRequest(b"job"))).kv.key == first.key
        await services.lock.unlock(UnlockRequest(first.key))
        assert (await second).key == b"job/3"


async def test_waiters_acquire_in_order(services: Services) -> None:
    await services.grant(3, 2, 1)
    await services.lock.lock(LockRequest(b"L", 3))
    second = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    third = await waiting(services.lock.lock(LockRequest(b"L", 1)))
    await services.kv.put(PutRequest(b"L/3", b"still there"))
    await services.lock.unlock(UnlockRequest(b"L/3"))
    held = await second
    assert held.key == b"L/2"
    assert held.header is not None and held.header.revision == services.node.machine.store.revision
    for _ in range(50):
        await asyncio.sleep(0)
    assert not third.done(), "the second waiter holds the lock"
    await services.leases.revoke(LeaseRevokeRequest(2))
    assert (await third).key == b"L/1"


async def test_a_cancelled_waiter_does_not_let_its_successor_acquire_early(services: Services) -> None:
    await services.grant(1, 2, 3)
    await services.lock.lock(LockRequest(b"L", 1))
    second = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    third = await waiting(services.lock.lock(LockRequest(b"L", 3)))
    await cancel(second)
    assert await services.keys(b"L/") == [b"L/1", b"L/3"], "a cancelled waiter deletes its key"
    for _ in range(50):
        await asyncio.sleep(0)
    assert not third.done()
    await services.lock.unlock(UnlockRequest(b"L/1"))
    assert (await third).key == b"L/3"


async def test_a_waiter_whose_lease_ends_does_not_acquire(services: Services) -> None:
    await services.grant(1, 2)
    await services.lock.lock(LockRequest(b"L", 1))
    second = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    await services.leases.revoke(LeaseRevokeRequest(2))
    await services.lock.unlock(UnlockRequest(b"L/1"))
    with pytest.raises(errors.SessionExpired):
        await second


async def test_lock_header_has_the_revision_at_which_the_predecessor_left(services: Services) -> None:
    """The predecessor may leave between the waiter's put and its first read of the queue."""
    await services.grant(1, 2)
    await services.lock.lock(LockRequest(b"L", 1))
    txn_of = services.kv.txn

    async def late(request: TxnRequest, **options: bool) -> Any:
        response = await txn_of(request, **options)
        services.kv.txn = txn_of  # type: ignore[method-assign]
        await services.lock.unlock(UnlockRequest(b"L/1"))
        return response

    services.kv.txn = late  # type: ignore[method-assign]
    held = await services.lock.lock(LockRequest(b"L", 2))
    gone = services.node.machine.store.revision
    assert held.header is not None and held.header.revision == gone


def after_first_read(services: Services, happen: Callable[[], Awaitable[None]]) -> None:
    """Run ``happen`` once, between a waiter's read of the queue and its watch on the predecessor."""
    txn_of = services.kv.txn

    async def late(request: TxnRequest, **options: bool) -> Any:
        found = await txn_of(request, **options)
        if not request.compare:  # the txn with a compare is the put, not the read
            services.kv.txn = txn_of  # type: ignore[method-assign]
            await happen()
        return found

    services.kv.txn = late  # type: ignore[method-assign]


async def test_a_waiter_does_not_spin_when_its_predecessors_history_is_compacted(
    services: Services, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A watch from the predecessor's create revision would fail immediately, again and again."""
    await services.grant(1, 2)
    await services.lock.lock(LockRequest(b"L", 1))
    for _ in range(5):
        await services.kv.put(PutRequest(b"other"))
    revision = services.node.machine.store.revision
    await services.kv.compact(CompactionRequest(revision))
    txns: list[TxnRequest] = []
    txn = services.kv.txn

    async def counted(request: TxnRequest, **options: bool) -> Any:
        txns.append(request)
        return await txn(request, **options)

    monkeypatch.setattr(services.kv, "txn", counted)
    second = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    assert len(txns) == 2, "one put and one read"
    await services.leases.revoke(LeaseRevokeRequest(1))
    assert (await second).key == b"L/2"


async def test_a_key_deleted_before_it_is_watched_is_not_waited_for(services: Services) -> None:
    async def unlock() -> None:
        await services.kv.delete_range(DeleteRangeRequest(b"L/1"))

    await services.grant(1, 2)
    await services.lock.lock(LockRequest(b"L", 1))
    after_first_read(services, unlock)
    assert (await services.lock.lock(LockRequest(b"L", 2))).key == b"L/2"


async def test_a_wait_survives_compaction_of_the_deletion_it_waits_for(services: Services) -> None:
    async def unlock_and_compact() -> None:
        await services.kv.delete_range(DeleteRangeRequest(b"L/1"))
        await services.kv.put(PutRequest(b"x", b"x"))
        await services.kv.compact(CompactionRequest(services.node.machine.store.revision))

    await services.grant(1, 2)
    await services.lock.lock(LockRequest(b"L", 1))
    after_first_read(services, unlock_and_compact)
    assert (await services.lock.lock(LockRequest(b"L", 2))).key == b"L/2"


async def test_a_lease_that_ends_before_the_first_read_does_not_acquire(services: Services) -> None:
    await services.grant(1, 2, 3)
    await services.lock.lock(LockRequest(b"L", 1))
    txn_of = services.kv.txn

    async def late(request: TxnRequest, **options: bool) -> Any:
        found = await txn_of(request, **options)
        services.kv.txn = txn_of  # type: ignore[method-assign]
        await services.leases.revoke(LeaseRevokeRequest(2))
        await services.lock.unlock(UnlockRequest(b"L/1"))
        await services.lock.lock(LockRequest(b"L", 3))
        return found

    services.kv.txn = late  # type: ignore[method-assign]
    with pytest.raises(errors.SessionExpired):
        await services.lock.lock(LockRequest(b"L", 2))


async def test_a_lost_ticket_is_not_revived_by_a_new_key_of_the_same_lease(services: Services) -> None:
    await services.grant(1, 2, 3)
    await services.lock.lock(LockRequest(b"L", 1))
    first = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    other = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    third = await waiting(services.lock.lock(LockRequest(b"L", 3)))
    await cancel(other)
    later = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    await services.lock.unlock(UnlockRequest(b"L/1"))
    assert (await third).key == b"L/3"
    with pytest.raises(errors.SessionExpired):
        await first
    assert not later.done(), "the third waiter holds the lock"
    await services.lock.unlock(UnlockRequest(b"L/3"))
    assert (await later).key == b"L/2"


async def test_a_cancelled_wait_does_not_delete_a_newer_key_of_the_same_lease(services: Services) -> None:
    await services.grant(1, 2)
    await services.lock.lock(LockRequest(b"L", 1))
    cancelled_late = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    await services.lock.unlock(UnlockRequest(b"L/2"))
    other = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    await cancel(cancelled_late)
    assert await services.keys(b"L/") == [b"L/1", b"L/2"]
    await services.lock.unlock(UnlockRequest(b"L/1"))
    assert (await other).key == b"L/2"


async def test_lock_rejects_an_unknown_lease(services: Services) -> None:
    with pytest.raises(errors.LeaseNotFound):
        await services.lock.lock(LockRequest(b"L", 9))
    assert await services.keys(b"L/") == []


async def test_unlock_accepts_a_missing_key_and_rejects_an_empty_one(services: Services) -> None:
    unlocked = await services.lock.unlock(UnlockRequest(b"nothing"))
    assert unlocked.header is not None and unlocked.header.revision == 1
    with pytest.raises(errors.EmptyKey):
        await services.lock.unlock(UnlockRequest())


# ---------------------------------------------------------------- election


async def test_the_first_candidate_is_elected_and_the_next_one_waits(services: Services) -> None:
    await services.grant(1, 2)
    won = await services.election.campaign(CampaignRequest(b"E", 1, b"one"))
    assert won.leader == LeaderKey(b"E", b"E/1", 2, 1)
    second = await waiting(services.election.campaign(CampaignRequest(b"E", 2, b"two")))
    leader = await services.election.leader(LeaderRequest(b"E"))
    assert leader.kv is not None and (leader.kv.key, leader.kv.value) == (b"E/1", b"one")
    await services.election.resign(ResignRequest(won.leader))
    assert (await second).leader == LeaderKey(b"E", b"E/2", 3, 2)


async def test_campaigning_again_updates_the_value_and_keeps_the_position(services: Services) -> None:
    await services.grant(1)
    first = await services.election.campaign(CampaignRequest(b"E", 1, b"one"))
    again = await services.election.campaign(CampaignRequest(b"E", 1, b"another"))
    assert again.leader == first.leader
    leader = await services.election.leader(LeaderRequest(b"E"))
    assert leader.kv is not None and leader.kv.value == b"another"
    before = services.node.machine.store.revision
    await services.election.campaign(CampaignRequest(b"E", 1, b"another"))
    assert services.node.machine.store.revision == before, "an unchanged value writes nothing"


async def test_proclaim_and_resign_need_the_leader_key_with_its_revision(services: Services) -> None:
    await services.grant(1)
    won = (await services.election.campaign(CampaignRequest(b"E", 1, b"one"))).leader
    assert won is not None
    await services.election.proclaim(ProclaimRequest(won, b"two"))
    leader = await services.election.leader(LeaderRequest(b"E"))
    assert leader.kv is not None and leader.kv.value == b"two"
    stale = LeaderKey(b"E", won.key, won.rev - 1, 1)
    with pytest.raises(errors.ElectionNotLeader):
        await services.election.proclaim(ProclaimRequest(stale, b"three"))
    await services.election.resign(ResignRequest(stale))
    assert await services.keys(b"E/") == [b"E/1"]
    await services.election.resign(ResignRequest(won))
    with pytest.raises(errors.ElectionNoLeader):
        await services.election.leader(LeaderRequest(b"E"))
    with pytest.raises(errors.ElectionNotLeader):
        await services.election.proclaim(ProclaimRequest(won, b"four"))


async def test_proclaim_and_resign_reject_a_missing_leader_key(services: Services) -> None:
    with pytest.raises(errors.LeaderKeyMissing):
        await services.election.proclaim(ProclaimRequest())
    with pytest.raises(errors.LeaderKeyMissing):
        await services.election.resign(ResignRequest())


async def test_observe_yields_every_leader_and_every_value(services: Services) -> None:
    await services.grant(1, 2)
    seen: list[tuple[int, bytes, bytes]] = []

    async def observe() -> None:
        async with aclosing(services.election.observe(LeaderRequest(b"E"))) as leaders:
            async for response in leaders:
                assert isinstance(response, LeaderResponse)
                assert response.kv is not None and response.header is not None
                seen.append((response.header.revision, response.kv.key, response.kv.value))

    observer = await waiting(observe())
    assert seen == []
    won = (await services.election.campaign(CampaignRequest(b"E", 1, b"one"))).leader
    assert won is not None
    second = await waiting(services.election.campaign(CampaignRequest(b"E", 2, b"two")))
    await services.election.proclaim(ProclaimRequest(won, b"three"))
    await services.election.resign(ResignRequest(won))
    await second
    for _ in range(50):
        await asyncio.sleep(0)
    assert seen == [(2, b"E/1", b"one"), (4, b"E/1", b"three"), (5, b"E/2", b"two")]
    late = []
    async with aclosing(services.election.observe(LeaderRequest(b"E"))) as leaders:
        async for response in leaders:
            late.append(response.kv)
            break
    assert [kv.value for kv in late if kv is not None] == [b"two"]
    await cancel(observer)
    assert len(services.node.streams) == 0 and services.node.watches.synced == 0


async def test_a_cancelled_campaign_deletes_its_key(services: Services) -> None:
    await services.grant(1, 2)
    await services.election.campaign(CampaignRequest(b"E", 1, b"one"))
    second = await waiting(services.election.campaign(CampaignRequest(b"E", 2, b"two")))
    assert await services.keys(b"E/") == [b"E/1", b"E/2"]
    await cancel(second)
    assert await services.keys(b"E/") == [b"E/1"]


# ---------------------------------------------------------------- late delivery


async def test_lock_waiter_finds_the_deletion_within_a_merged_reply(node):
    services, store = Services(node), node.machine.store
    await services.grant(1, 2)
    held = await services.lock.lock(LockRequest(b"L", 1))
    waiter = await waiting(services.lock.lock(LockRequest(b"L", 2)))
    add_fleet(node)
    load(node, 10)
    store.put(PutRequest(held.key, b"v", 1))
    store.delete_range(DeleteRangeRequest(held.key))
    store.put(PutRequest(held.key, b"v", 1))
    deliver(node)
    async with asyncio.timeout(5):
        assert (await waiter).key == b"L/2"


async def test_observer_gets_every_value_of_a_merged_reply(node):
    services, values = Services(node), [b"first", b"second", b"third"]
    await services.grant(1)
    won = (await services.election.campaign(CampaignRequest(b"E", 1))).leader
    async with aclosing(services.election.observe(LeaderRequest(b"E"))) as leaders, asyncio.timeout(5):
        await anext(leaders)
        first = await waiting(anext(leaders))
        add_fleet(node)
        load(node, 10)
        for value in values:
            node.machine.store.put(PutRequest(won.key, value, 1))
        deliver(node)
        assert [one.kv.value for one in (await first, await anext(leaders), await anext(leaders))] == values

"""The reads and watches of a lock do not wait for a slice of each of the other clients' lists."""

import asyncio

import pytest

from raftkv.schema.kv import DeleteRangeRequest, PutRequest, RangeRequest, SortOrder, SortTarget, TxnRequest
from raftkv.schema.lock import LockRequest, UnlockRequest
from raftkv.server.runtime.scheduler import Lane
from raftkv.server.service import kv
from tests.server.service.test_concurrency import Services, waiting
from tests.server.service.watch_client import Client, create
from tests.server.state.requests import put, read

pytestmark = pytest.mark.quick

SLICE_KEYS = 150
BY_AGE = {"sort_order": SortOrder.ASCEND, "sort_target": SortTarget.CREATE}


@pytest.fixture
def lanes(node, monkeypatch):
    """The lanes in which slices have waited."""
    monkeypatch.setattr(kv, "RANGE_SLICE_KEYS", SLICE_KEYS)
    used, turn = set(), node.scheduler.turn

    def recorded(lane=Lane.LONG):
        used.add(lane)
        return turn(lane)

    monkeypatch.setattr(node.scheduler, "turn", recorded)
    return used


def fill(node, *, live, deleted=0):
    store = node.machine.store
    for number in range(deleted):
        store.put(PutRequest(b"m/old%d" % number))
    store.delete_range(DeleteRangeRequest(b"m/", b"m0"))
    for number in range(live):
        store.put(PutRequest(b"m/%d" % number))


@pytest.mark.parametrize("past_holders", [0, 3 * SLICE_KEYS])
async def test_the_lock_service_uses_only_the_lane_for_keys(node, lanes, past_holders):
    fill(node, live=0, deleted=past_holders)
    services = Services(node)
    await services.grant(1, 2)
    held = await services.lock.lock(LockRequest(b"m", 1))
    waiter = await waiting(services.lock.lock(LockRequest(b"m", 2)))
    async with asyncio.timeout(60):  # the waiter's read may first back off for the holder's, by the clock
        while not node.metrics.watch_streams:
            await asyncio.sleep(0.001)
    await services.lock.unlock(UnlockRequest(held.key))
    await asyncio.wait_for(waiter, 60)
    assert lanes == {Lane.KEY}


@pytest.mark.parametrize(
    ("keys", "options", "lane"),
    [
        pytest.param({"live": 2}, BY_AGE, Lane.KEY, id="all of a short queue"),
        pytest.param({"live": 2, "deleted": 400}, BY_AGE, Lane.KEY, id="many past holders"),
        pytest.param({"live": 400}, BY_AGE | {"limit": 1}, Lane.KEY, id="the first of a long queue"),
        pytest.param({"live": 400}, {}, Lane.LONG, id="a list"),
        pytest.param({"live": 400}, BY_AGE | {"limit": 10}, Lane.LONG, id="a sorted page"),
        pytest.param({"live": 400}, {"max_mod_revision": 1}, Lane.LONG, id="a search that finds nothing"),
    ],
)
@pytest.mark.parametrize("inside", ["range", "read-only txn", "writing txn"])
async def test_the_lane_of_a_read(node, lanes, *, keys, options, lane, inside):
    fill(node, **keys)
    service = kv.KvService(node)
    if inside == "range":
        await service.range(RangeRequest(b"m/", b"m0", **options))
    else:
        writes = [put(b"other")] if inside == "writing txn" else []
        await service.txn(TxnRequest(success=[*writes, read(b"m/", b"m0", **options)]))
    needs_no_turn = inside == "writing txn" and keys == {"live": 2}
    assert lanes == (set() if needs_no_turn else {lane})


@pytest.mark.parametrize(
    ("watched", "changes", "expected"),
    [
        ((b"m/0", b""), 400, {Lane.KEY}),
        ((b"m/", b"m0"), 2, {Lane.NEW_WATCH}),
        ((b"m/", b"m0"), 400, {Lane.NEW_WATCH, Lane.LONG}),
    ],
)
async def test_the_lanes_of_a_watch_that_starts_in_the_past(node, lanes, watched, changes, expected):
    fill(node, live=changes)
    client = Client(node)
    client.send(create(*watched, start=2))
    assert (await client.replies(2))[1].events
    assert lanes == expected
    await client.close()

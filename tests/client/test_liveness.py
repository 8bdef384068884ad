"""A healthy system costs a client no error, warning or reopened stream, and a frozen member is still left."""

import asyncio
import math
from contextlib import AsyncExitStack, suppress
from random import Random

import pytest

from raftkv.client import Client, liveness, ops, position
from raftkv.client.tenure import CONFIRM_SECONDS
from raftkv.platform import clock
from raftkv.schema.kv import KeyValue, ResponseHeader
from raftkv.schema.watch import Event, WatchCreateRequest, WatchResponse
from tests.client.network import MODES, POLICIES, network
from tests.client.relays import stop
from tests.virtual_time import skip_waits

TTL = 60
STREAMS = ("/v3/watch", "/v3/election/observe", "/v3/lock/lock")


@pytest.fixture(autouse=True)
async def block_loop(monkeypatch):
    """Use virtual time, and give a function that lets seconds pass in which the event loop does not run."""
    block = skip_waits(awaits_sockets=False)
    monkeypatch.setattr(clock, "now", asyncio.get_running_loop().time)
    monkeypatch.setattr(clock, "monotonic", asyncio.get_running_loop().time)
    monkeypatch.setattr(clock, "wall_offset", lambda: 0.0)
    return block


async def awaiting(items):
    return await anext(items)


async def polling_with_wait_for(items):
    while True:
        with suppress(TimeoutError):
            return await asyncio.wait_for(anext(items), 2)


async def polling_seldom(items):
    while True:
        with suppress(TimeoutError):
            return await items.next(timeout=0)
        await asyncio.sleep(1)


READERS = (awaiting, polling_with_wait_for, polling_seldom)


async def take_turn(client, name, order, number):
    async with client.lock(name, ttl=TTL):
        order.append(number)


async def queue_up(stack, client, operator, name, count):
    """Start waiters one after another. Return their tasks, and the list of those that have had the lock."""
    tasks, order = [], []
    for number in range(count):
        tasks.append(asyncio.create_task(take_turn(client, name, order, number)))
        stack.push_async_callback(stop, tasks[-1])
        while (await operator.get_prefix(f"{name}/", count_only=True)).count < number + 2:
            await asyncio.sleep(0.1)
    return tasks, order


def surroundings(seed):
    """Return the options of a network. Sixteen seeds in a row have each balancer with each system."""
    random = Random(seed)
    return {
        "policy": POLICIES[seed % 4],
        "mode": MODES[seed // 4 % 2],
        "sends_heartbeats": seed // 8 % 2 == 0,
        "delay": random.choice((0, 0.01, 0.4)),
        "bytes_per_second": random.choice((math.inf, 100_000)),
    }


@pytest.mark.parametrize(
    "seed",
    [
        *range(0, 16, 3),
        *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(16) if seed % 3),
        *(pytest.param(seed, marks=pytest.mark.long) for seed in range(16, 160)),
    ],
)
async def test_healthy_surroundings_disturb_nobody(seed, block_loop, caplog):
    random = Random(seed)
    async with AsyncExitStack() as stack, asyncio.timeout(3600):
        front = await stack.enter_async_context(network(**surroundings(seed)))
        operator = await stack.enter_async_context(Client(front.store_url, timeout=None))
        client = await stack.enter_async_context(Client(front.url, timeout=random.choice((10, None))))
        await operator.put("large", bytes(500_000))  # seven seconds on the slow link
        held = await stack.enter_async_context(client.lock("job", ttl=TTL))
        waiters, order = await queue_up(stack, client, operator, "job", random.choice((1, 8)))
        streams = [client.watch(f"key/{number}") for number in range(random.choice((1, 8)))]
        streams.append(client.election("captain").observe())
        readers = []
        for stream in streams:
            await stack.enter_async_context(stream)
            readers.append(asyncio.create_task(random.choice(READERS)(stream)))
            stack.push_async_callback(stop, readers[-1])
        await asyncio.sleep(5)
        opened = {path: front.requests[path] for path in STREAMS}

        for step in random.sample(["idle", "block", "block in a call", "read", "compact"] * 2, 10):
            if step == "block":
                block_loop(random.uniform(1, TTL / 3))
            elif step == "block in a call":
                call = asyncio.create_task(client.get("absent"))
                for _ in range(random.randrange(8)):
                    await asyncio.sleep(0)
                block_loop(random.uniform(1, TTL / 3))
                assert await call is None
            elif step == "read":
                assert len((await client.get("large")).value) == 500_000
            elif step == "compact":
                await operator.compact((await operator.put("other")).revision)
            await asyncio.sleep(random.uniform(2, 12))

        for number in range(len(streams) - 1):
            await operator.put(f"key/{number}", "new")
        async with operator.election("captain").campaign("new"):
            assert [item.value for item in await asyncio.gather(*readers)] == [b"new"] * len(streams)
        assert {path: front.requests[path] for path in STREAMS} == opened
        assert not held.lost.is_set()
        await held.release()
        await asyncio.gather(*waiters)
    assert order == list(range(len(waiters)))
    assert caplog.messages == []


@pytest.mark.parametrize("sends_heartbeats", [True, False])
async def test_waits_share_their_probes(sends_heartbeats):
    async with AsyncExitStack() as stack:
        front = await stack.enter_async_context(network(sends_heartbeats=sends_heartbeats))
        operator = await stack.enter_async_context(Client(front.store_url))
        client = await stack.enter_async_context(Client(front.url))
        await stack.enter_async_context(operator.lock("job", ttl=TTL))
        await queue_up(stack, client, operator, "job", 30)
        for number in range(30):
            await stack.enter_async_context(client.watch(f"key/{number}"))
        front.requests.clear()
        await asyncio.sleep(4 * liveness.CHECK_SECONDS)
        assert front.requests["/v3/kv/range"] == (4 if sends_heartbeats else 8)
        assert "/v3/kv/txn" not in front.requests  # its cancellation could crash etcd 3.5.1


@pytest.mark.parametrize("addresses", [1, 2])
async def test_a_response_that_is_arriving_is_neither_copied_nor_given_up(addresses):
    async with network(bytes_per_second=100_000) as front, Client([front.url] * addresses) as client:
        await client.put("large", bytes(600_000))
        assert len((await client.get("large")).value) == 600_000
        assert front.requests["/v3/kv/range"] == 1


async def test_a_response_that_stops_arriving_is_copied():
    async with network(bytes_per_second=100_000) as front, Client(front.url) as client:
        await client.put("large", bytes(150_000))
        call = asyncio.create_task(client.get("large"))
        await asyncio.sleep(1)
        front.stall_responses_in_flight()
        assert len((await call).value) == 150_000


async def test_a_renewal_after_a_step_of_the_clock_gets_all_of_its_time(monkeypatch):
    async with (
        network(delay=0.45 * CONFIRM_SECONDS) as front,
        Client([front.url] * 3) as client,
        client.lease(TTL) as lease,
    ):
        await asyncio.sleep(1)
        monkeypatch.setattr(clock, "wall_offset", lambda: 3600.0)
        await asyncio.sleep(5)
        assert not lease.lost.is_set()


@pytest.mark.parametrize(
    ("seed", "checks_health"),
    [*((seed, True) for seed in range(16)), *((seed, False) for seed in (0, 4, 8, 12))],
)
async def test_a_watch_leaves_a_frozen_member_however_it_is_read(seed, checks_health):
    """Without health checks, only round robin is sure to reach another member."""
    options = surroundings(seed) | {"delay": 0, "checks_health": checks_health}
    async with (
        network(**options) as front,
        Client(front.store_url) as operator,
        Client(front.url) as client,
        client.watch("key/", prefix=True) as watch,
    ):
        await asyncio.sleep(seed / 3)
        front.frozen = front.last_member["/v3/watch"]
        await operator.put("key/new", "v")
        # Without health checks, a probe and the new stream may first reach the frozen member.
        async with asyncio.timeout(11.5 if checks_health else 30):
            assert (await READERS[seed % 3](watch)).key == b"key/new"


async def test_all_streams_of_a_frozen_etcd_leave_it_together():
    async with AsyncExitStack() as stack:
        front = await stack.enter_async_context(network(sends_heartbeats=False, policy="source", mode="http"))
        operator = await stack.enter_async_context(Client(front.store_url))
        client = await stack.enter_async_context(Client(front.url))
        watches = [await stack.enter_async_context(client.watch("key")) for _ in range(10)]
        front.frozen = front.last_member["/v3/watch"]
        await operator.put("key", "v")
        async with asyncio.timeout(11):
            await asyncio.gather(*map(anext, watches))


@pytest.mark.parametrize("has_joined", [True, False])
async def test_a_waiter_leaves_a_frozen_member_once_its_response_is_due(has_joined):
    async with AsyncExitStack() as stack:
        front = await stack.enter_async_context(network(mode="http"))
        operator = await stack.enter_async_context(Client(front.store_url))
        client = await stack.enter_async_context(Client(front.url))
        held = await operator.lock("job", ttl=TTL).acquire()
        if has_joined:
            (waiter,), _ = await queue_up(stack, client, operator, "job", 1)
            front.frozen = front.last_member["/v3/lock/lock"]
            await asyncio.sleep(30)
            assert front.requests["/v3/lock/lock"] == 1, "it has given up its place too early"
        else:
            front.lose_next_request("/v3/lock/lock")
            waiter = asyncio.create_task(take_turn(client, "job", [], 0))
        await held.release()
        await asyncio.wait_for(waiter, 16)
        assert front.requests["/v3/lock/lock"] == 2


async def test_a_reader_that_falls_behind_keeps_its_stream_and_its_position():
    async with (
        network(sends_heartbeats=False, mode="http", policy="least connections") as front,
        Client(front.store_url) as operator,
        Client(front.url) as client,
        client.watch("key") as watch,
    ):
        revisions = []
        for _ in range(30):
            revisions.append((await operator.put("key")).revision)
            await asyncio.sleep(1)
        for revision in revisions:
            assert watch.next_revision == revision
            assert (await anext(watch)).revision == revision
        assert front.requests["/v3/watch"] == 1


async def test_a_watch_receives_only_one_large_response_ahead_of_its_reader():
    async with network() as front, Client(front.url) as client, client.watch("key/", prefix=True) as watch:
        for _ in range(3):
            await client.txn().then(*(ops.put(f"key/{number}") for number in range(20))).commit()
            await asyncio.sleep(1)
        assert len(watch._unread) == 1


async def test_a_stream_that_takes_long_to_catch_up_is_reopened_only_once():
    watch = position.Position(WatchCreateRequest(b"key", start_revision=2))

    def is_due_after_opening(store_revision):
        watch.request()
        watch.take(WatchResponse(ResponseHeader(revision=store_revision), created=True))
        assert not watch.is_due({b"key": KeyValue(b"key", mod_revision=store_revision)})  # it is history
        return watch.is_due({b"key": KeyValue(b"key", mod_revision=store_revision + 1)})

    assert [is_due_after_opening(revision) for revision in (100, 200, 300)] == [True, False, False]
    watch.take(
        WatchResponse(ResponseHeader(revision=300), events=[Event(kv=KeyValue(b"key", mod_revision=2))])
    )
    assert is_due_after_opening(400)


async def test_the_probe_of_a_large_range_reads_only_its_beginning(monkeypatch):
    monkeypatch.setattr(position, "MAX_PROBED_KEYS", 3)
    async with (
        network(sends_heartbeats=False) as front,
        Client(front.url) as client,
        client.watch("key/", prefix=True) as watch,
    ):
        for number in range(5):
            await client.put(f"key/{number}")
        await asyncio.sleep(2 * liveness.CHECK_SECONDS)
        probe = watch._position.probe()
        assert (probe.key, probe.range_end, probe.limit) == (b"key/", b"key/2\0", 3)
        await client.delete_prefix("key/")
        await asyncio.sleep(liveness.CHECK_SECONDS)
        assert watch._position.probe().range_end == b"key0"


async def test_a_holder_learns_of_its_deleted_key_although_its_etcd_is_frozen():
    async with (
        network(sends_heartbeats=False, mode="http") as front,
        Client(front.store_url) as operator,
        Client(front.url) as client,
        client.lock("job", ttl=TTL) as held,
    ):
        await asyncio.sleep(1)
        front.frozen = front.last_member["/v3/watch"]
        await operator.delete(held.key)
        await asyncio.wait_for(held.lost.wait(), 11)

"""A large revision under many watchers: measured once, encoded once, and charged to steps and queues."""

import asyncio
import gc
import sys
import weakref
from copy import copy
from itertools import count, pairwise, zip_longest
from unittest.mock import Mock, call

import pytest

from raftkv.schema import protobuf
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.watch import WatchResponse
from raftkv.server.api import watch_encoding
from raftkv.server.api.grpc.watch_messages import WatchMessages
from raftkv.server.api.http.watch_json import WatchJson
from raftkv.server.api.watch_encoding import PIECE_EVENTS
from raftkv.server.config import Config
from raftkv.server.node.background import _notify_watchers
from raftkv.server.runtime.scheduler import Lane
from raftkv.server.service import WatchService
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.watch.merging import EVENT_OVERHEAD_BYTES
from raftkv.server.state.watch.watchers import MAX_COST_SHARERS, REPLY_COST_BYTES, WATCH_STEP_SIZE
from tests.server.service.fake_node import FakeNode
from tests.server.service.fleet import add_fleet, deliver, load
from tests.server.service.test_late_watches import over_grpc, over_json
from tests.server.service.watch_client import Client, create
from tests.server.state.requests import put
from tests.server.state.watchers import Recorder
from tests.waiting import until

pytestmark = pytest.mark.quick

KEYS = 2 * PIECE_EVENTS + 50
LIMIT = 5000
DELETE = DeleteRangeRequest(b"p/", b"p0")


@pytest.fixture
async def client(node):
    client = Client(node)
    yield client
    await client.close()


@pytest.fixture
def built(monkeypatch):
    """The versions from which events have been built."""
    versions, to_event = [], watch_encoding.to_event

    def counted(version, previous):
        versions.append(version)
        return to_event(version, previous)

    monkeypatch.setattr(watch_encoding, "to_event", counted)
    return versions


async def deletion_for(client, node, *options):
    """Create a watch with each of the ``options``, delete many keys, and return the watches' replies."""
    load(node, KEYS)
    client.send(*(create(b"p/", b"p0", **one) for one in options))
    await client.replies(len(options))
    await node.propose(DELETE)
    return [await client.take() for _ in options]


def grpc_pieces(reply):
    return WatchMessages(LIMIT).messages([reply])


def json_pieces(reply):
    return WatchJson(LIMIT).lines([reply])


# ---------------------------------------------------------------- encoding


async def test_each_form_of_a_large_revision_is_encoded_once_and_arrives_whole(client, node, built):
    forms = [{"prev_kv": one, "fragment": other} for one in (False, True) for other in (False, True)]
    replies = await deletion_for(client, node, *forms * 2)
    expected = [list(reply.events()) for reply in replies]
    built.clear()
    for send in (over_grpc, over_json):
        for watch_id, reply in enumerate(replies):
            *fragments, last = responses = send(LIMIT, reply)
            assert [event for one in responses for event in one.events] == expected[watch_id]
            assert {one.watch_id for one in responses} == {watch_id}
            assert bool(fragments) == reply.fragment
            assert all(one.fragment for one in fragments) and not last.fragment
    measured = 2  # the forms with fragments also build each event to measure it
    assert len(built) == 2 * (len(forms) + measured) * KEYS


@pytest.mark.parametrize("pieces", [grpc_pieces, json_pieces])
@pytest.mark.parametrize("fragment", [False, True])
async def test_all_watchers_together_encode_one_piece_between_pauses(client, node, built, pieces, fragment):
    def until_each_pause(reply):
        yield from (None for piece in pieces(reply) if not piece)

    replies = await deletion_for(client, node, *[{"fragment": fragment}] * 5)
    counts = [0, *(len(built) for _ in zip_longest(*map(until_each_pause, replies))), len(built)]
    builds = 2 if fragment else 1
    assert counts[-1] == builds * KEYS
    assert max(later - earlier for earlier, later in pairwise(counts)) <= builds * (PIECE_EVENTS + 1)


@pytest.mark.parametrize(("pieces", "send"), [(grpc_pieces, over_grpc), (json_pieces, over_json)])
async def test_a_watcher_that_leaves_halfway_takes_nothing_from_the_others(client, node, pieces, send):
    first, second = await deletion_for(client, node, {}, {})
    leaving = pieces(first)
    next(leaving)
    leaving.close()
    (response,) = send(LIMIT, second)
    assert len(response.events) == KEYS


@pytest.mark.parametrize("send", [over_grpc, over_json])
@pytest.mark.parametrize("fragment", [False, True])
async def test_a_failed_encoding_fails_for_every_watcher(client, node, send, fragment, monkeypatch):
    build, built = watch_encoding.to_event, count()

    def build_until_memory_ends(*arguments):
        if next(built) > PIECE_EVENTS:
            raise MemoryError
        return build(*arguments)

    monkeypatch.setattr(watch_encoding, "to_event", build_until_memory_ends)
    first, second = await deletion_for(client, node, *[{"prev_kv": True, "fragment": fragment}] * 2)
    with pytest.raises(MemoryError):
        send(LIMIT, first)
    with pytest.raises(RuntimeError):
        send(LIMIT, second)


# ---------------------------------------------------------------- memory


async def test_an_abandoned_encoding_is_freed_without_the_garbage_collector(client, node):
    replies = await deletion_for(client, node, {}, {})
    next(grpc_pieces(copy(replies[0])))
    (encoding,) = replies[0].changes.encodings.values()
    unfinished = weakref.ref(encoding._source)
    gc.disable()
    try:
        del encoding, replies
        assert unfinished() is None
    finally:
        gc.enable()


@pytest.mark.parametrize("watches", [1, 2])
@pytest.mark.parametrize("fragment", [False, True])
async def test_a_stalled_stream_keeps_no_previous_value_that_it_has_encoded(client, node, watches, fragment):
    value = bytes(10_000)
    references = sys.getrefcount(value)
    node.machine.store.put(PutRequest(b"p/", value))
    replies = await deletion_for(client, node, *[{"prev_kv": True, "fragment": fragment}] * watches)
    await node.propose(CompactionRequest(node.machine.store.put(PutRequest(b"other")).header.revision))
    assert sys.getrefcount(value) > references, "only the replies have it now"
    stalled = list(map(grpc_pieces, replies))
    for pieces in stalled:
        while protobuf.decode(WatchResponse, b"".join(next(filter(None, pieces)))).fragment:
            pass
    assert sys.getrefcount(value) == references


async def test_the_sender_of_an_idle_stream_keeps_no_reply(node):
    async def requests():
        yield create()

    stream = WatchService(node).watch(requests())
    sent = await anext(stream)
    assert sent
    idle = asyncio.ensure_future(anext(stream))
    await asyncio.sleep(0)
    assert not sent
    idle.cancel()
    await asyncio.wait([idle])


async def test_every_value_counts_against_a_queue_also_in_a_large_revision(node):
    load(node, 2 * WATCH_STEP_SIZE, b"")
    node.machine.store.put(PutRequest(b"p/1", bytes(1_000_000)))
    (watcher,) = add_fleet(node, 1, prev_kv=True)
    node.machine.store.delete_range(DELETE)
    deliver(node)
    (changes,) = watcher.waiting
    keys = sum(len(b"p/%d" % number) for number in range(2 * WATCH_STEP_SIZE))
    assert changes.size == 2 * WATCH_STEP_SIZE * EVENT_OVERHEAD_BYTES + 2 * keys + 1_000_000


async def test_a_batch_counts_once_against_the_queue_of_a_stream_with_many_watches():
    node = FakeNode(Config(max_watch_queue_bytes=25_000))
    client = Client(node)
    client.send(*(create() for _ in range(10)))
    await client.replies(10)
    (stream,) = node.metrics.watch_streams
    states = []
    for _ in range(3):
        await node.propose(PutRequest(b"k", bytes(10_000)))
        states.append((stream.queued, stream.behind))
    assert states == [(10, 0), (20, 0), (20, 10)]
    await client.close()


# ---------------------------------------------------------------- steps


async def test_a_step_gives_a_large_revision_to_few_watchers(node):
    load(node, 2000)
    start = node.machine.store.revision + 1
    watchers = [Recorder(bounds(b"p/", b"q%d" % number), start) for number in range(20)]
    for watcher in watchers:
        node.watches.add(watcher)
    node.machine.store.delete_range(DELETE)
    while not watchers[0].waiting:
        node.watches.step()
    assert sum(len(watcher.waiting) for watcher in watchers) <= 4


@pytest.mark.parametrize(("thousands", "sharers"), [(0, 1), (2, 3), (30, MAX_COST_SHARERS)])
async def test_a_step_delivers_few_bytes_unless_thousands_of_revisions_wait(node, thousands, sharers):
    fleet = add_fleet(node, 1000)
    node.machine.store.txn(TxnRequest(success=[put(b"p/%d" % n, bytes(100)) for n in range(128)]))
    load(node, 1000 * thousands)
    node.watches.step()
    sizes = [changes.size for watcher in fleet for changes in watcher.waiting]
    assert sum(sizes[1:]) <= sharers * WATCH_STEP_SIZE * REPLY_COST_BYTES < 2 * sum(sizes)


@pytest.mark.parametrize(("puts", "turns"), [(1, [call(Lane.DELIVERY)] * 2), (2, [])], ids=["prompt", "late"])
async def test_delivery_to_thousands_of_watchers_backs_off_only_while_it_keeps_up(node, puts, turns):
    *_, last = add_fleet(node, 5 * WATCH_STEP_SIZE // 2)
    load(node, puts)
    node.scheduler.turn = Mock(wraps=node.scheduler.turn)
    node.watchers_behind = asyncio.Event()
    node.watchers_behind.set()
    task = asyncio.create_task(_notify_watchers(node))
    await until(lambda: last.waiting)
    task.cancel()
    assert node.scheduler.turn.call_args_list == turns

"""A list has the same bytes in one pass and in pieces, and clients that do not read hold little memory."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from raftkv.schema import protobuf
from raftkv.schema.kv import KeyValue, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse
from raftkv.server.api.grpc import long_responses
from raftkv.server.api.grpc.long_responses import MAX_ONE_PASS_BYTES, LongResponses
from raftkv.server.api.grpc.message_reader import prefix
from raftkv.server.api.stream_scope import ClientGone
from raftkv.server.runtime.scheduler import Scheduler

pytestmark = pytest.mark.quick


class Reader:
    """A call whose client reads nothing until ``reads`` has a result."""

    def __init__(self, sender, count=100, size=100):
        pairs = [KeyValue(b"%04d" % n, 20_000 + n, 20_000 + n, 1, b"v" * size) for n in range(count)]
        self.response = RangeResponse(ResponseHeader(revision=30_000), pairs, more=True, count=count + 1)
        self.expected = protobuf.encode(self.response)
        self.call, self.begin, self.end = Mock(), Mock(), Mock()
        self.is_waiting, self.reads = asyncio.Event(), asyncio.Future()
        self.task = asyncio.create_task(sender.send(self.call, self, self.response))

    async def send(self, pieces, write_seconds, turn):
        self.is_waiting.set()
        await self.reads
        self.data = b"".join(pieces)

    async def is_encoded_early(self):
        await self.is_waiting.wait()
        return not self.response.kvs

    async def read(self):
        self.reads.set_result(None)
        await self.task
        assert self.data == prefix(len(self.expected)) + self.expected
        self.call.count_response.assert_called_once_with(len(self.expected))
        self.end.assert_called_once()


@pytest.fixture
async def scheduler():
    return Scheduler(asyncio.get_running_loop(), 100, 5)


@pytest.mark.parametrize(
    ("count", "size", "is_one_pass"),
    [
        (1000, 100, True),
        (4000, 1, False),
        (20, MAX_ONE_PASS_BYTES // 20, False),
    ],
)
async def test_only_a_moderate_list_is_encoded_before_its_client_reads(count, size, is_one_pass, scheduler):
    reader = Reader(LongResponses(scheduler, 5), count, size)
    assert await reader.is_encoded_early() == is_one_pass
    await reader.read()


@pytest.mark.parametrize("ending", ["read", "cancelled", "timed out"])
async def test_unread_lists_share_a_budget_until_their_calls_end(ending, scheduler, monkeypatch):
    monkeypatch.setattr(long_responses, "MAX_HELD_BYTES", 250_000)
    sender = LongResponses(scheduler, 5)
    first, *others = readers = [Reader(sender, size=1000) for _ in range(4)]
    assert [await one.is_encoded_early() for one in readers] == [True, True, False, False]
    if ending == "read":
        await first.read()
    elif ending == "cancelled":
        first.task.cancel()
    else:
        first.reads.set_exception(ClientGone())
    await asyncio.gather(first.task, return_exceptions=True)
    later = [Reader(sender, size=1000) for _ in range(2)]
    assert [await one.is_encoded_early() for one in later] == [True, False]
    for one in (*others, *later):
        await one.read()


@pytest.mark.parametrize(("size", "turns"), [(100, 0), (1000, 1)])
async def test_a_long_list_waits_for_its_turn(size, turns, scheduler):
    scheduler.turn = Mock(wraps=scheduler.turn)
    await Reader(LongResponses(scheduler, 5), size=size).read()
    assert scheduler.turn.call_count == turns


@pytest.mark.parametrize(
    ("puts", "size", "is_nested", "turns"),
    [
        (128, 0, False, 0),
        (128, 1000, False, 1),
        (64, 5000, False, 0),
        (128, 5000, False, 2),
        (128, 5000, True, 1),
    ],
)
async def test_a_long_txn_waits_for_its_turns(puts, size, is_nested, turns, scheduler):
    put = PutResponse(prev_kv=KeyValue(value=b"v" * size))
    response = TxnResponse(responses=[ResponseOp(response_put=put) for _ in range(puts)])
    if is_nested:
        response = TxnResponse(responses=[ResponseOp(response_txn=response)])
    scheduler.turn = Mock(wraps=scheduler.turn)
    await LongResponses(scheduler, 5).send(Mock(), Mock(send=AsyncMock()), response)
    assert scheduler.turn.call_count == turns
    assert bool(response.responses) == (puts * size > MAX_ONE_PASS_BYTES), "only one pass consumes it at once"


@pytest.mark.parametrize(("puts", "turns"), [(64, 0), (128, 1)])
async def test_a_small_response_to_many_operations_makes_way_for_small_requests(puts, turns, scheduler):
    response = TxnResponse(responses=[ResponseOp(response_put=PutResponse())] * puts)
    scheduler.is_busy = Mock(return_value=True)
    scheduler.turn = Mock(wraps=scheduler.turn)
    await LongResponses(scheduler, 5).send(Mock(), Mock(send=AsyncMock()), response)
    assert scheduler.turn.call_count == turns

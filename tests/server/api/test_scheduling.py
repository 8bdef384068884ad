"""Large requests wait for a time slice of the scheduler, and small ones do not."""

import asyncio
import gzip
import json
from collections.abc import AsyncIterator
from contextlib import nullcontext

import pytest
from h2.events import StreamEnded
from hypothesis import given
from hypothesis import strategies as st

from raftkv.errors import TooManyRequests
from raftkv.schema import protobuf
from raftkv.schema.kv import Compare, PutRequest, RequestOp, TxnRequest
from raftkv.server import api
from raftkv.server.api.decoding import (
    INLINE_DECODE_BYTES,
    INLINE_DECODE_PARTS,
    QUEUED_CALL_BYTES,
    BodyBudget,
    RequestDecoder,
    decode_small,
    is_long_txn,
)
from raftkv.server.runtime.scheduler import Lane, Scheduler
from tests.server.api.grpc import raw
from tests.server.api.http.client import call
from tests.server.service.fake_node import FakeNode
from tests.server.state.requests import read

TXN = [*raw.HEADERS[:2], (":path", "/etcdserverpb.KV/Txn"), *raw.HEADERS[3:]]
PUT = b'{"key": "YQ=="}'
LONG = json.dumps({"success": [{"requestPut": {"key": f"YQ{number:02d}"}} for number in range(60)]}).encode()


class ManualScheduler(Scheduler):
    """A scheduler that grants time slices only when the test tells it to."""

    def __init__(self) -> None:
        super().__init__(asyncio.get_running_loop(), 1000, 60.0)
        self.waiting: list[asyncio.Future[None]] = []
        self.small = 0

    def record_small_request(self, response: object = None) -> None:
        self.small += 1

    def turn(self, lane: Lane = Lane.LONG) -> asyncio.Future[None]:
        self.waiting.append(asyncio.get_running_loop().create_future())
        return self.waiting[-1]

    async def asked(self, count: int) -> None:
        """Wait until ``count`` requests are queued."""
        async with asyncio.timeout(60):
            while len(self.waiting) < count:
                await asyncio.sleep(0.001)

    def give(self) -> None:
        self.waiting.pop(0).set_result(None)


@pytest.fixture
async def held() -> ManualScheduler:
    return ManualScheduler()


@pytest.fixture
async def port(held: ManualScheduler) -> AsyncIterator[int]:
    node = FakeNode()
    node.scheduler = held
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    yield clients.addresses[0][1]
    await clients.stop()


async def test_large_requests_are_queued_and_small_ones_decoded_immediately(
    held: ManualScheduler, port: int
) -> None:
    tasks = [asyncio.create_task(call(port, "/v3/kv/txn", LONG)) for _ in range(3)]
    await held.asked(3)
    assert (await call(port, "/v3/kv/put", PUT)).status == "HTTP/1.1 200 OK"
    for left in (2, 1, 0):
        held.give()
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        tasks = [task for task in tasks if not task.done()]
        assert len(tasks) == left


async def test_page_of_keys_is_not_queued_and_is_not_foreground_work(
    held: ManualScheduler, port: int
) -> None:
    """Long work backs off for small calls. If it counted as one, it would back off for itself."""
    for number in range(150):
        key = f"YQ{number:02x}"
        assert (await call(port, "/v3/kv/put", b'{"key": "%s"}' % key.encode())).status == "HTTP/1.1 200 OK"
    assert held.small == 150
    async with asyncio.timeout(60):
        page = await call(port, "/v3/kv/range", b'{"key": "AA==", "range_end": "AA==", "limit": "100"}')
    assert page.body.count(b'"mod_revision"') == 100
    assert (held.small, held.waiting) == (150, [])
    await call(port, "/v3/kv/range", PUT)
    assert held.small == 151


async def test_response_that_is_large_only_in_its_values_is_not_queued(
    held: ManualScheduler, port: int
) -> None:
    body = json.dumps({"key": "YQ==", "value": "QUJD" * (INLINE_DECODE_BYTES // 4 - 100)}).encode()
    assert (await call(port, "/v3/kv/put", body)).status == "HTTP/1.1 200 OK"
    async with raw.connected(port) as connection:
        await connection.begin()
        await connection.call(1, PutRequest(b"a", bytes(16_000)))
        assert isinstance(await connection.until(StreamEnded), StreamEnded)
    assert not held.waiting


@pytest.mark.parametrize(
    "body", [b"[" * (INLINE_DECODE_PARTS + 1), b'{"key": "' + b"A" * INLINE_DECODE_BYTES], ids=len
)
async def test_request_that_is_costly_to_reject_is_queued_too(
    held: ManualScheduler, port: int, body: bytes
) -> None:
    task = asyncio.create_task(call(port, "/v3/kv/put", body))
    await held.asked(1)
    held.give()
    assert (await task).status == "HTTP/1.1 400 Bad Request"


async def test_compressed_message_is_decompressed_only_in_its_time_slice(
    held: ManualScheduler, port: int
) -> None:
    data = gzip.compress(protobuf.encode(PutRequest(b"a", bytes(1_000_000))))
    async with raw.connected(port) as connection:
        await connection.begin()
        for number in range(1, 21, 2):
            connection.h2.send_headers(number, [*raw.HEADERS, ("grpc-encoding", "gzip")])
            connection.h2.send_data(number, b"\1" + len(data).to_bytes(4) + data, end_stream=True)
        await connection.flush()
        await held.asked(10)


async def test_http2_reading_pauses_while_a_large_request_is_queued(held: ManualScheduler, port: int) -> None:
    put = RequestOp(request_put=PutRequest(b"a"))
    async with raw.connected(port) as long, raw.connected(port) as short:
        for connection in (long, short):
            await connection.begin()
        await long.call(1, TxnRequest(success=[put] * 100), TXN)
        await held.asked(1)
        await long.call(3, PutRequest(b"a"))
        await short.call(1, PutRequest(b"a"))
        assert isinstance(await short.until(StreamEnded), StreamEnded)
        held.give()
        ended: list[int] = []
        async with asyncio.timeout(60):
            async for event in long.events():
                ended += [event.stream_id] if isinstance(event, StreamEnded) else []
                if len(ended) == 2:
                    break
        assert ended == [1, 3]


async def test_large_body_is_read_a_part_per_time_slice(held: ManualScheduler, port: int) -> None:
    _, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000\r\n\r\n")
    writer.write(bytes(32 << 20))
    for _ in range(3):
        await held.asked(1)
        assert len(held.waiting) == 1
        assert writer.transport.get_write_buffer_size() > 0, "it was read without pacing"
        held.give()
    writer.transport.abort()


async def test_queued_requests_count_against_the_body_budget() -> None:
    held, budget = ManualScheduler(), BodyBudget(3 * QUEUED_CALL_BYTES)
    decoding = RequestDecoder(held, budget, 1000)
    first = asyncio.create_task(decoding.wait_turn(QUEUED_CALL_BYTES, nullcontext))
    await held.asked(1)
    with pytest.raises(TooManyRequests):
        await decoding.wait_turn(QUEUED_CALL_BYTES, nullcontext)
    held.give()
    await first
    assert budget.held == 0


@given(st.lists(st.sampled_from(["compare", "success", "failure"]), min_size=25, max_size=45))
def test_counting_the_operations_of_a_txn_decides_as_decoding_it_does(lists):
    request = TxnRequest()
    for name in lists:
        item = Compare(key=b"some key", version=1) if name == "compare" else read(b"some key")
        getattr(request, name).append(item)
    data = protobuf.encode(request)
    assert is_long_txn(TxnRequest, data) == (decode_small(protobuf.decode, TxnRequest, data) is None)
    assert not is_long_txn(PutRequest, data)

"""RangeStream: its chunks merge to the response of Range, and a slow client costs one chunk."""

import asyncio
from itertools import product

import pytest
from grpclib import GRPCError
from grpclib.const import Status

from raftkv import errors
from raftkv.schema import protobuf
from raftkv.schema.auth import AuthRoleRevokePermissionRequest
from raftkv.schema.kv import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    SortOrder,
    SortTarget,
)
from raftkv.server.api.call_metrics import CANCELED
from raftkv.server.service import KvService, kv
from tests.schema.declared import google_classes
from tests.server.api.auth_member import member
from tests.server.api.grpc.client import connected, streamed
from tests.server.api.http.client import exchange
from tests.server.service.fake_node import MEMBER

METHOD = "etcdserverpb.KV/RangeStream"
ALL = RangeRequest(b"a", b"b")


def fill(node, keys, value=b"value"):
    for number in range(keys):
        node.machine.store.put(PutRequest(b"a%03d" % number, value))


async def chunks_of(channel, request, **options):
    async with streamed(channel, METHOD, **options) as stream:
        await stream.send_message(request, end=True)
        return [chunk.range_response async for chunk in stream]


@pytest.mark.parametrize(("slice_keys", "chunk_bytes"), [(1, 1000), (4, 1000), (1000, 20), (1000, 1000)])
async def test_chunks_merge_to_the_response_of_range(node, monkeypatch, slice_keys, chunk_bytes):
    monkeypatch.setattr(kv, "RANGE_SLICE_KEYS", slice_keys)
    monkeypatch.setattr(kv, "RANGE_CHUNK_BYTES", chunk_bytes)
    fill(node, 20)
    for deleted in ((b"a000", b"a001"), (b"a005", b"a014"), (b"a017", b"b")):
        node.machine.store.delete_range(DeleteRangeRequest(*deleted))
    service, google = KvService(node), google_classes()["RangeStreamResponse"]
    ranges = [(b"a", b"b"), (b"\0", b"\0"), (b"a003", b"a016"), (b"a002", b""), (b"a005", b""), (b"b", b"a")]
    forms = [{}, {"keys_only": True}, {"count_only": True}, {"sort_order": SortOrder.ASCEND}]
    for keys, limit, revision, form in product(ranges, (-1, 0, 1, 4, 6, 7, 8), (-1, 0, 9, 22), forms):
        request = RangeRequest(*keys, limit, revision, **form)
        chunks = [chunk async for chunk in service.range_stream(request)]
        merged = google.FromString(b"".join(map(protobuf.encode, chunks))).range_response
        assert merged.SerializeToString() == protobuf.encode(await service.range(request)), request
        for chunk in chunks[:-1]:
            assert chunk.range_response == RangeResponse(kvs=chunk.range_response.kvs) != RangeResponse()


async def test_later_writes_are_not_seen_and_a_compaction_ends_the_stream(node):
    fill(node, 3, bytes(kv.RANGE_CHUNK_BYTES))
    service, store = KvService(node), node.machine.store
    before = await service.range(ALL)
    finished, overtaken = service.range_stream(ALL), service.range_stream(ALL)
    first, _ = await anext(finished), await anext(overtaken)
    fill(node, 3, b"new")
    chunks = [chunk.range_response for chunk in (first, *[rest async for rest in finished])]
    assert [chunk.kvs for chunk in chunks] == [[pair] for pair in before.kvs]
    assert (chunks[-1].header, chunks[-1].count) == (before.header, 3)
    await node.propose(CompactionRequest(store.revision))
    assert store.compacted_physically() == store.revision, "a waiting stream pins nothing"
    with pytest.raises(errors.Compacted):
        await anext(overtaken)


async def test_deleted_keys_are_scanned_in_slices(node, monkeypatch):
    monkeypatch.setattr(kv, "RANGE_SLICE_KEYS", 10)
    fill(node, 100)
    node.machine.store.delete_range(DeleteRangeRequest(b"a", b"b"))
    reading, turns = asyncio.ensure_future(anext(KvService(node).range_stream(ALL))), 0
    while not reading.done():
        turns += 1
        await asyncio.sleep(0)
    assert turns >= 10
    assert reading.result().range_response.count == 0


@pytest.mark.parametrize(
    ("fields", "status", "text"),
    [
        ({"key": b""}, Status.INVALID_ARGUMENT, "etcdserver: key is not provided"),
        ({"sort_order": 9}, Status.INVALID_ARGUMENT, "etcdserver: invalid sort option"),
        ({"revision": 9}, Status.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision"),
        ({"sort_order": SortOrder.DESCEND}, Status.UNIMPLEMENTED, "does not support custom sort orders"),
        ({"sort_target": SortTarget.MOD}, Status.UNIMPLEMENTED, "does not support custom sort orders"),
        ({"max_create_revision": 1}, Status.UNIMPLEMENTED, "RangeStream does not support revision filters"),
    ],
)
async def test_refusals(channel, fields, status, text):
    with pytest.raises(GRPCError, match=text) as caught:
        await chunks_of(channel, RangeRequest(**{"key": b"a", **fields}))
    assert caught.value.status is status


async def test_only_a_linearizable_stream_waits_for_a_barrier_and_learners_serve_none(channel, node):
    await chunks_of(channel, RangeRequest(b"a", serializable=True))
    assert node.barriers == 0
    await chunks_of(channel, RangeRequest(b"a"))
    assert node.barriers == 1
    node.learners = (MEMBER,)
    with pytest.raises(GRPCError, match="not supported for learner"):
        await chunks_of(channel, RangeRequest(b"a", serializable=True))


async def test_client_that_does_not_read_holds_the_stream_back(channel, node, clients):
    """The client's window of 4 MiB takes 16 chunks of the 200."""
    fill(node, 200, bytes(kv.RANGE_CHUNK_BYTES))
    counts = clients._handler.__self__._routes.by_grpc_path[f"/{METHOD}"].counts
    async with streamed(channel, METHOD) as stream:
        await stream.send_message(ALL, end=True)
        await stream.recv_message()
        for _ in range(1000):
            await asyncio.sleep(0)
        assert counts.sent <= 20
        await stream.cancel()
    async with asyncio.timeout(10):
        while not counts.handled[CANCELED]:
            await asyncio.sleep(0)
    page = (await exchange(clients.addresses[0][1], b"GET /metrics HTTP/1.0\r\n\r\n")).decode()
    labels = 'grpc_method="RangeStream",grpc_service="etcdserverpb.KV",grpc_type="server_stream"'
    assert f'grpc_server_handled_total{{grpc_code="Canceled",{labels}}} 1\n' in page


async def test_stream_ends_when_its_user_loses_permission():
    async with member() as here, connected(here.port) as channel:
        fill(here.node, 200, bytes(kv.RANGE_CHUNK_BYTES))

        async def read():
            async with streamed(channel, METHOD, metadata={"token": here.token_of("ann")}) as stream:
                await stream.send_message(ALL, end=True)
                await stream.recv_message()
                await here.apply(AuthRoleRevokePermissionRequest("a", b"a", b"b"))
                return [chunk async for chunk in stream]

        with pytest.raises(GRPCError, match="permission denied"):
            await read()

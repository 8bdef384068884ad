"""gRPC calls give the same responses as the JSON gateway, and grpc-go's errors."""

import asyncio

import pytest
from grpclib import GRPCError
from grpclib.client import Channel
from grpclib.const import Status
from grpclib.exceptions import StreamTerminatedError

from raftkv.errors import RequestTimedOut
from raftkv.schema.health import HealthCheckRequest, HealthCheckResponse, ServingStatus
from raftkv.schema.kv import (
    Compare,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseHeader,
    TxnRequest,
)
from raftkv.schema.lease import LeaseKeepAliveRequest
from raftkv.schema.lock import LockRequest
from raftkv.schema.maintenance import SnapshotRequest
from raftkv.schema.watch import (
    EventType,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
)
from raftkv.server import api
from raftkv.server.api.response_items import SMALL_RESPONSE_ITEMS
from raftkv.server.config import Config
from tests.server.api.grpc.client import call, connected, duplex, streamed
from tests.server.api.http.client import exchange
from tests.server.service.fake_node import CLUSTER, MEMBER, FakeFile, FakeNode

PUT, RANGE = "etcdserverpb.KV/Put", "etcdserverpb.KV/Range"
HEALTH, LOCK = "grpc.health.v1.Health/Check", "v3lockpb.Lock/Lock"


async def failure(
    channel: Channel, method: str, message: object, **options: object
) -> tuple[Status, str | None]:
    with pytest.raises(GRPCError) as caught:
        await call(channel, method, message, **options)
    return caught.value.status, caught.value.message


async def test_range_returns_what_was_put(channel: Channel) -> None:
    assert (await call(channel, PUT, PutRequest(b"a", b"1"))).header == ResponseHeader(CLUSTER, MEMBER, 2, 2)
    found = await call(channel, RANGE, RangeRequest(b"a"))
    assert (found.kvs[0].value, found.count) == (b"1", 1)
    txn = TxnRequest([Compare(key=b"a", version=1)], [RequestOp(request_range=RangeRequest(b"a"))])
    assert (await call(channel, "etcdserverpb.KV/Txn", txn)).responses[0].response_range.kvs == found.kvs


async def test_calls_of_one_connection_do_not_wait_for_each_other(channel: Channel, node: FakeNode) -> None:
    node.hold.clear()
    held = [asyncio.create_task(call(channel, PUT, PutRequest(b"%d" % i))) for i in range(20)]
    assert (await call(channel, RANGE, RangeRequest(b"a", serializable=True))).count == 0
    node.hold.set()
    assert sorted(answer.header.revision for answer in await asyncio.gather(*held)) == list(range(2, 22))


@pytest.mark.parametrize("count", [SMALL_RESPONSE_ITEMS + 1, 3000])
async def test_large_response_arrives_complete_under_flow_control(channel: Channel, count: int) -> None:
    for first in range(0, count, 100):
        puts = [
            RequestOp(request_put=PutRequest(b"%05d" % i, b"v" * 100))
            for i in range(first, min(first + 100, count))
        ]
        await call(channel, "etcdserverpb.KV/Txn", TxnRequest(success=puts))
    found = await call(channel, RANGE, RangeRequest(b"0", b"9"))
    assert [pair.key for pair in found.kvs] == [b"%05d" % i for i in range(count)]
    large = await call(channel, PUT, PutRequest(b"x", b"x" * 1_000_000))
    assert (await call(channel, RANGE, RangeRequest(b"x"))).kvs[0].value == b"x" * 1_000_000
    assert large.header.revision == found.header.revision + 1


LARGE = "grpc: received message larger than max (2097153 vs. 2097152)"
REFUSED = [
    (PUT, PutRequest(), Status.INVALID_ARGUMENT, "etcdserver: key is not provided"),
    (PUT, PutRequest(b"a", lease=7), Status.NOT_FOUND, "etcdserver: requested lease not found"),
    (PUT, b"\x0a", Status.INTERNAL, "grpc: error unmarshalling request: unexpected EOF"),
    (PUT, b"\0" * 2_097_153, Status.RESOURCE_EXHAUSTED, LARGE),
    ("etcdserverpb.KV/None", b"", Status.UNIMPLEMENTED, "unknown method None for service etcdserverpb.KV"),
    ("none.Such/Call", b"", Status.UNIMPLEMENTED, "unknown service none.Such"),
    (HEALTH, HealthCheckRequest("etcd"), Status.NOT_FOUND, "unknown service"),
    (LOCK, LockRequest(b"a", lease=7), Status.UNKNOWN, "etcdserver: requested lease not found"),
]


@pytest.mark.parametrize(("method", "message", "status", "text"), REFUSED)
async def test_errors_have_etcds_code_and_text(
    channel: Channel, method: str, message: object, status: Status, text: str
) -> None:
    assert await failure(channel, method, message) == (status, text)
    assert (await call(channel, PUT, PutRequest(b"a"))).header.revision == 2, "the connection is still usable"


async def test_non_ascii_error_text_arrives_intact(channel: Channel, node: FakeNode) -> None:
    assert await failure(channel, "é%/x", b"") == (Status.UNIMPLEMENTED, "unknown service é%")


async def test_txn_may_have_the_configured_number_of_operations() -> None:
    node = FakeNode(Config(max_txn_ops=6000))
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    puts = [RequestOp(request_put=PutRequest(b"%d" % i, b"v")) for i in range(6000)]
    async with connected(clients.addresses[0][1]) as channel:
        assert (await call(channel, "etcdserverpb.KV/Txn", TxnRequest(success=puts))).succeeded
    await clients.stop()


async def test_a_deadline_ends_a_call(channel: Channel, node: FakeNode) -> None:
    node.hold.clear()
    while not node.started.is_set():  # on a busy machine, the deadline may pass before the proposal begins
        with pytest.raises((GRPCError, asyncio.TimeoutError)):
            await call(channel, PUT, PutRequest(b"a"), timeout=0.05)
    await node.cancelled.wait()


async def test_unknown_outcome_is_reported_as_unavailable(channel: Channel, node: FakeNode) -> None:
    node.fail_propose = RequestTimedOut("no quorum")
    expected = Status.UNAVAILABLE, "etcdserver: request timed out"
    assert await failure(channel, PUT, PutRequest(b"a")) == expected


async def test_call_can_require_a_leader(channel: Channel, node: FakeNode) -> None:
    node.leader = 0
    serializable = RangeRequest(b"a", serializable=True)
    assert (await call(channel, RANGE, serializable)).count == 0
    refused = await failure(channel, RANGE, serializable, metadata={"hasleader": "true"})
    assert refused == (Status.UNAVAILABLE, "etcdserver: no leader")


async def test_disconnect_cancels_the_clients_calls(node: FakeNode, port: int) -> None:
    node.hold.clear()
    async with connected(port) as channel:
        put = asyncio.create_task(call(channel, PUT, PutRequest(b"a")))
        await node.started.wait()
    with pytest.raises(StreamTerminatedError):
        await put
    await node.cancelled.wait()


async def test_the_health_service_answers_for_the_whole_server(channel: Channel) -> None:
    answer = await call(channel, "grpc.health.v1.Health/Check", HealthCheckRequest())
    assert answer == HealthCheckResponse(ServingStatus.SERVING)
    for name, status in (("", ServingStatus.SERVING), ("etcd", ServingStatus.SERVICE_UNKNOWN)):
        async with streamed(channel, "grpc.health.v1.Health/Watch") as stream:
            await stream.send_message(HealthCheckRequest(name), end=True)
            assert (await stream.recv_message()).status == status
            await stream.cancel()


async def test_a_watch_stream_has_many_watches(channel: Channel) -> None:
    async with duplex(channel, "etcdserverpb.Watch/Watch") as stream:
        for number in range(1, 4):
            create = WatchCreateRequest(b"a", watch_id=number, prev_kv=number == 2)
            await stream.send_message(WatchRequest(create_request=create))
            assert (await stream.recv_message()).created
        await call(channel, PUT, PutRequest(b"a", b"1"))
        await call(channel, PUT, PutRequest(b"a", b"2"))
        found: dict[int, list[tuple[bytes, bytes | None]]] = {1: [], 2: [], 3: []}
        while min(map(len, found.values())) < 2:
            reply = await stream.recv_message()
            for event in reply.events:
                assert event.type == EventType.PUT
                before = event.prev_kv.value if event.prev_kv is not None else None
                found[reply.watch_id].append((event.kv.value, before))
        assert found == {
            1: [(b"1", None), (b"2", None)],
            2: [(b"1", None), (b"2", b"1")],
            3: [(b"1", None), (b"2", None)],
        }
        await stream.send_message(WatchRequest(progress_request=WatchProgressRequest()))
        progress = await stream.recv_message()
        assert (progress.watch_id, progress.header.revision) == (-1, 3)
        await stream.send_message(WatchRequest(cancel_request=WatchCancelRequest(2)))
        assert (await stream.recv_message()).canceled
        await stream.cancel()


async def test_large_watch_response_is_fragmented_on_request(channel: Channel, node: FakeNode) -> None:
    async with duplex(channel, "etcdserverpb.Watch/Watch") as stream:
        for fragment in (False, True):
            create = WatchCreateRequest(b"a", b"b", start_revision=2, fragment=fragment)
            await stream.send_message(WatchRequest(create_request=create))
            await stream.recv_message()
        puts = [RequestOp(request_put=PutRequest(b"a%d" % i, b"v" * 1_000_000)) for i in range(3)]
        await node.propose(TxnRequest(success=puts))
        seen: dict[int, list[tuple[int, bool]]] = {0: [], 1: []}
        while sum(count for replies in seen.values() for count, _ in replies) < 6:
            reply = await stream.recv_message()
            seen[reply.watch_id].append((len(reply.events), reply.fragment))
        assert seen == {0: [(3, False)], 1: [(2, True), (1, False)]}
        await stream.cancel()


async def test_malformed_message_ends_a_stream_with_an_error(channel: Channel) -> None:
    with pytest.raises(GRPCError) as caught:
        async with duplex(channel, "etcdserverpb.Watch/Watch") as stream:
            await stream.send_message(b"\x0a")
            await stream.recv_message()
    assert caught.value.status is Status.INTERNAL
    assert caught.value.message == "grpc: failed to unmarshal the received message: unexpected EOF"


async def test_keepalives_are_answered_one_by_one_until_the_client_ends(channel: Channel) -> None:
    async with duplex(channel, "etcdserverpb.Lease/LeaseKeepAlive") as stream:
        for lease in (7, 8):
            await stream.send_message(LeaseKeepAliveRequest(lease))
            answer = await stream.recv_message()
            assert (lease, 0) == (answer.ID, answer.TTL)
        await stream.end()
        assert await stream.recv_message() is None


async def test_backup_is_streamed_in_pieces(channel: Channel, node: FakeNode) -> None:
    node.backup_file = FakeFile(b"x" * 300_000)
    async with streamed(channel, "etcdserverpb.Maintenance/Snapshot") as stream:
        await stream.send_message(SnapshotRequest(), end=True)
        messages = [message async for message in stream]
    assert {message.version for message in messages} == {"3.5.0"}
    pieces = [message.blob for message in messages]
    assert b"".join(pieces[:-1]).rstrip(b"\0") == b"x" * 300_000, "it is padded with zeros for etcdctl"
    assert len(pieces[-1]) == 32


async def test_grpc_calls_are_counted_like_json_calls(channel: Channel, clients: api.ClientListener) -> None:
    await call(channel, PUT, PutRequest(b"a"), metadata={"client-api-version": "3.5"})
    await failure(channel, PUT, PutRequest())
    page = (await exchange(clients.addresses[0][1], b"GET /metrics HTTP/1.0\r\n\r\n")).decode()
    of = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"'
    for code in ("OK", "InvalidArgument"):
        assert f'grpc_server_handled_total{{grpc_code="{code}",{of}}} 1\n' in page
    assert 'etcd_server_client_requests_total{client_api_version="3.5",type="unary"} 1' in page

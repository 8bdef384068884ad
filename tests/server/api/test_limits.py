"""Limits that keep one client from taking the resources that other clients need."""

from collections.abc import AsyncIterator
from contextlib import suppress

import pytest
from grpclib import GRPCError, Status
from h2.events import DataReceived, RemoteSettingsChanged, ResponseReceived, TrailersReceived
from h2.settings import SettingCodes

from raftkv.cli.admin.flags import FLAGS
from raftkv.errors import (
    MessageTooLarge,
    TooManyBackups,
    TooManyLeases,
    TooManyLogins,
    TooManyRequests,
    TooManyStreams,
    TooManyWrites,
)
from raftkv.schema import json_decode, json_encode
from raftkv.schema.kv import PutRequest, RequestOp, TxnRequest, TxnResponse
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.schema.watch import WatchCreateRequest, WatchRequest, WatchResponse
from raftkv.server import api
from raftkv.server.api.status import status_of
from raftkv.server.config import Config
from raftkv.server.runtime.metrics import LIMITS
from raftkv.server.runtime.streams import OpenStreams
from raftkv.server.service import LeaseService
from raftkv.server.state.mvcc.validate import MAX_TXN_DEPTH
from tests.cli.command import ROOT
from tests.server.api.grpc import client
from tests.server.api.grpc.raw import HEADERS, RawConnection, connected, framed
from tests.server.api.http.client import call
from tests.server.service.fake_node import FakeNode
from tests.server.state.requests import put, read

BUDGET = 300_000
WATCH = [*HEADERS[:2], (":path", "/etcdserverpb.Watch/Watch"), *HEADERS[3:]]


@pytest.fixture
async def port(node: FakeNode) -> AsyncIterator[int]:
    """A client port with small memory budgets."""
    node.config = Config(max_unfinished_bytes=BUDGET, max_stream_bytes=BUDGET)
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    yield clients.addresses[0][1]
    await clients.stop()


async def fill(connection: RawConnection, *numbers: int) -> None:
    """Open watch streams that never read, and send as much on them as flow control allows."""
    await connection.begin()
    connection.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
    data = framed(WatchRequest(WatchCreateRequest(b"k" * 300))) * 800
    for number in numbers:
        connection.h2.send_headers(number, WATCH)
        await connection.flush()
    await connection.until(RemoteSettingsChanged)
    for number in numbers:
        for start in range(0, len(data), 16_000):
            connection.h2.send_data(number, data[start : start + 16_000])
        await connection.flush()


async def test_stalled_watch_streams_do_not_starve_other_requests(port: int, node: FakeNode) -> None:
    async with connected(port) as hostile, client.connected(port) as honest:
        await fill(hostile, 1, 3, 5)
        await hostile.until(ResponseReceived)  # one of them exceeded the budget and was ended
        await client.call(honest, "etcdserverpb.KV/Put", PutRequest(b"a", b"v" * 200_000))
        async with client.duplex(honest, "etcdserverpb.Watch/Watch") as stream:
            await stream.send_message(WatchRequest(WatchCreateRequest(b"a")))
            answer = await stream.recv_message()
            assert isinstance(answer, WatchResponse)
            assert answer.created
            await stream.cancel()


async def test_txn_depth_limit_applies_to_every_protocol(port: int) -> None:
    """The decoders have limits of their own, which must admit the deepest txn and its response."""
    deepest = TxnRequest(success=[put(b"a"), read(b"a")])
    for _ in range(MAX_TXN_DEPTH - 1):
        deepest = TxnRequest(success=[RequestOp(request_txn=deepest)])
    deeper = TxnRequest(success=[RequestOp(request_txn=deepest)])
    refusal = f"raftkv allows {MAX_TXN_DEPTH} levels"

    reply = await call(port, "/v3/kv/txn", json_encode.encode(deepest))
    assert json_decode.decode(TxnResponse, reply.body).succeeded
    assert refusal.encode() in (await call(port, "/v3/kv/txn", json_encode.encode(deeper))).body
    async with client.connected(port) as channel:
        assert (await client.call(channel, "etcdserverpb.KV/Txn", deepest)).succeeded
        with pytest.raises(GRPCError, match=refusal):
            await client.call(channel, "etcdserverpb.KV/Txn", deeper)


async def test_stream_limit_applies_to_every_protocol() -> None:
    node = FakeNode(Config(max_streams=1))
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    port = clients.addresses[0][1]
    create = WatchRequest(WatchCreateRequest(b"a"))
    async with client.connected(port) as channel, client.duplex(channel, "etcdserverpb.Watch/Watch") as first:
        await first.send_message(create)
        assert await first.recv_message()
        with pytest.raises(GRPCError, match="too many streams are open") as refused:
            async with client.duplex(channel, "etcdserverpb.Watch/Watch") as second:
                await second.send_message(create)
                await second.recv_message()
        assert refused.value.status is Status.UNAVAILABLE
        reply = await call(port, "/v3/watch", b'{"create_request":{"key":"YQ=="}}')
        assert "429" in reply.status
        await first.cancel()
    assert node.metrics.refused["max-streams"] == 2
    await clients.stop()


async def test_client_with_over_half_of_all_streams_is_evicted_for_others() -> None:
    """Otherwise one client with two connections could prevent all others from watching."""
    node = FakeNode(Config(max_streams=4))
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    async with connected(clients.addresses[0][1]) as connection:
        await connection.begin()
        for number in (1, 3, 5, 7):
            connection.h2.send_headers(number, WATCH)
            connection.h2.send_data(number, framed(WatchRequest(WatchCreateRequest(b"a"))))
            await connection.flush()
            assert await connection.until(DataReceived)
        for newest in (7, 5):
            node.streams.add(lambda _, number=newest: None, address="192.0.2.1")
            end = await connection.until(TrailersReceived)
            assert isinstance(end, TrailersReceived)
            assert (end.stream_id, dict(end.headers)["grpc-status"]) == (newest, "14")
        with pytest.raises(TooManyStreams):
            node.streams.add(lambda _: None, address="192.0.2.1")
        assert len(node.streams) == 4
    assert node.metrics.refused["max-streams"] == 2
    await clients.stop()


@pytest.mark.parametrize(("most", "kept"), [(1, 1), (2, 1), (5, 3), (6, 3)])
def test_client_can_keep_half_of_all_streams(most: int, kept: int) -> None:
    streams, ended = OpenStreams(1.0, most), list[int]()
    for number in range(most):
        streams.add(lambda _, number=number: ended.append(number), address="a")
    with pytest.raises(TooManyStreams):
        streams.add(lambda _: None, address="a")
    for address in ["b", "c"] * most:
        with suppress(TooManyStreams):
            streams.add(lambda _: None, address=address)
    assert ended == list(range(most))[: kept - 1 : -1]
    assert len(streams) == most


def rows() -> dict[str, list[str]]:
    """Return the documentation's table of limits, keyed by its first column without backticks."""
    text = (ROOT / "docs/reference/limits.md").read_text(encoding="utf-8")
    lines = [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| `")]
    return {cells[0].strip("`").removeprefix("--"): cells for cells in lines}


def test_documentation_lists_every_limit_with_its_default_and_error() -> None:
    flags = {flag.name: flag.default for flag in FLAGS}
    table = rows()
    assert list(table) == [limit.name for limit in LIMITS]
    for limit in LIMITS:
        name, default, _, outcome = table[limit.name]
        assert name == f"`--{limit.name}`"
        assert default == f"`{flags[limit.name]}`"
        for kind in limit.refusals:
            error = MessageTooLarge(2, 1) if kind is MessageTooLarge else kind()
            assert f'"{status_of(error).text.partition(" (")[0]}"' in outcome


async def test_more_leases_than_allowed_are_refused() -> None:
    leases = LeaseService(FakeNode(Config(max_leases=1)))  # type: ignore[arg-type]
    await leases.grant(LeaseGrantRequest(60))
    with pytest.raises(TooManyLeases):
        await leases.grant(LeaseGrantRequest(60))


async def test_overload_is_counted_under_the_name_of_its_limit(node: FakeNode) -> None:
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    kinds = TooManyRequests, TooManyWrites, TooManyBackups, TooManyLogins
    for error in kinds:
        node.fail_propose = error()
        reply = await call(clients.addresses[0][1], "/v3/kv/put", b'{"key":"YQ=="}')
        assert status_of(error()).text.encode() in reply.body
    await clients.stop()
    names = "max-uncommitted-bytes", "max-pending-writes", "max-backups", "max-waiting-logins"
    assert {name: count for name, count in node.metrics.refused.items() if count} == dict.fromkeys(names, 1)


async def test_oversized_requests_are_counted(node: FakeNode) -> None:
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    port = clients.addresses[0][1]
    await call(port, "/v3/kv/put", b'{"key":"YQ==","value":"' + b"a" * 2_200_000 + b'"}')
    await call(
        port, "/v3/kv/txn", b'{"success":[' + b",".join([b'{"request_put":{"key":"YQ=="}}'] * 129) + b"]}"
    )
    async with client.connected(port) as channel:
        with pytest.raises(GRPCError):
            await client.call(channel, "etcdserverpb.KV/Put", PutRequest(b"a", b"v" * 1_600_000))
    await clients.stop()
    refused = {name: count for name, count in node.metrics.refused.items() if count}
    assert refused == {"max-request-bytes": 2, "max-txn-ops": 1}

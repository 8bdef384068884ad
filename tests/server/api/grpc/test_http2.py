"""Metrics, health and the JSON API over HTTP/2: the same answers, checks and limits as over HTTP/1.1."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from h2.events import DataReceived, InformationalResponseReceived
from h2.settings import SettingCodes
from h2.stream import StreamClosedBy
from hpack import Encoder

from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server import api
from raftkv.server.api import assembly
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import ErrorCode, Flag, FrameType, Setting
from raftkv.server.api.grpc.http2 import MAX_ENDPOINT_REQUESTS, MAX_FIELDS
from raftkv.server.config import Config
from tests.server.api.grpc.http2_client import SECONDS, connected
from tests.server.api.grpc.raw import HEADERS, framed
from tests.server.api.http import client as http_client
from tests.waiting import until

KEY = b'{"key":"YQ=="}'
WATCH = b'{"create_request":{"key":"YQ=="}}'
GET = [(":method", "GET"), (":scheme", "http"), (":authority", "localhost"), (":path", "/version")]


@asynccontextmanager
async def serving(clients):
    await clients.start(["http://127.0.0.1:0"])
    try:
        yield clients.addresses[0][1]
    finally:
        await clients.stop(0.0)


@pytest.fixture
async def router(node):
    return api.Router(node, lambda: 1e9)


@pytest.fixture
async def port(router):
    async with serving(assembly._client_listener(router)) as port:
        yield port


@pytest.fixture
async def client(port):
    async with connected(port) as client:
        yield client


@pytest.mark.parametrize(
    ("method", "path", "body", "headers", "status"),
    [
        ("GET", "/health", b"", {}, "200"),
        ("GET", "/readyz?verbose", b"", {}, "200"),
        ("GET", "/livez", b"", {}, "200"),
        ("GET", "/version", b"", {}, "200"),
        ("GET", "/openapi.json", b"", {}, "200"),
        ("HEAD", "/health", b"", {}, "405"),
        ("GET", "/nothing", b"", {}, "404"),
        ("GET", "//v3/../version?a=b", b"", {}, "301"),
        ("OPTIONS", "/v3/kv/put", b"", {}, "200"),
        ("GET", "/v3/kv/range", b"", {}, "405"),
        ("POST", "/v3/kv/range", KEY, {}, "200"),
        ("POST", "/v3beta/kv/range", KEY, {}, "200"),
        ("POST", "/v3/kv/range", b"{", {}, "400"),
        ("POST", "/v3/kv/range", KEY, {"grpc-timeout": "soon"}, "400"),
        ("POST", "/v3/kv/range", KEY, {"origin": "http://localhost"}, "200"),
        ("POST", "/v3/kv/range", KEY, {"origin": "http://other.example"}, "403"),
        ("POST", "/v3/lease/revoke", b'{"ID":1}', {}, "404"),
    ],
)
async def test_the_response_equals_that_over_http1(port, client, *, method, path, body, headers, status):
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    old = await http_client.call(port, path, body, method, lines)
    new = await client.call(path, body, method, headers.items())
    assert (new.status, new.body) == (status, old.body)
    assert old.status.split()[1] == status
    assert {line.lower() for line in new.headers} == {line.lower() for line in old.headers} - {
        "connection: close"
    }


@pytest.mark.parametrize("config", [Config(host_whitelist=("a.example",))])
async def test_the_host_check_applies_to_the_authority(client):
    assert (await client.call("/version", method="GET", host="a.example:2379")).status == "200"
    assert (await client.call("/version", method="GET", host="b.example")).status == "421"
    stream = client.open_raw([*GET[:2], GET[3], ("host", "b.example")], end=True)
    assert (await client.reply(stream)).status == "421"


async def test_the_metrics_listener_serves_metrics_and_health_only(router):
    async with serving(api.ClientListener(router.handle_watched)) as port, connected(port) as client:
        assert b"etcd_server_has_leader 1" in (await client.call("/metrics", method="GET")).body
        assert (await client.call("/readyz", method="GET")).body == b"ok\n"
        assert (await client.call("/v3/kv/range", KEY)).status == "404"
        assert (await client.reply(client.open_raw(HEADERS, end=True))).status == "404"


async def test_grpc_and_json_share_a_connection(client):
    stream = client.open_raw(HEADERS)
    await client.send(stream, framed(PutRequest(b"a", b"1")), end=True)
    assert (await client.reply(stream)).status == "200"
    assert json.loads((await client.call("/v3/kv/range", KEY)).body)["kvs"][0]["value"] == "MQ=="


async def test_bodies_larger_than_the_windows_arrive_whole(client, router):
    value = "dnZ2" * 300_000
    for number in range(20):
        body = json.dumps({"key": f"YQ{number:02}", "value": value if number < 2 else ""}).encode()
        assert (await client.call("/v3/kv/put", body)).status == "200"
    found = json.loads((await client.call("/v3/kv/range", b'{"key":"AA==","range_end":"AA=="}')).body)
    assert [pair.get("value") for pair in found["kvs"]] == [value] * 2 + [None] * 18
    assert router._budgets.calls.held == 0


async def test_watch_is_bidirectional_and_ends_with_its_stream(client, node):
    stream = client.open("/v3/watch")
    for _ in range(2):
        await client.send(stream, WATCH)
        assert json.loads(await client.line(stream))["result"]["created"]
    assert (await client.call("/v3/kv/put", KEY)).status == "200"
    events = [json.loads(await client.line(stream))["result"] for _ in range(2)]
    assert sorted(event.get("watch_id", "0") for event in events) == ["0", "1"]
    client.h2.reset_stream(stream)
    client.flush()
    await until(lambda: not node.streams)


async def test_keepalives_are_answered_one_by_one(client, node):
    await node.propose(LeaseGrantRequest(60, 7))
    stream = client.open("/v3/lease/keepalive")
    for _ in range(2):
        await client.send(stream, b'{"ID":7}')
        assert json.loads(await client.line(stream))["result"]["TTL"] == "60"
    await client.send(stream, b"", end=True)
    assert await client.line(stream) == b""


async def test_a_watch_that_ends_within_a_line_is_reset_and_not_continued(client, node):
    client.reads = False
    stream = client.open("/v3/watch")
    await client.send(stream, WATCH)
    await client.line(stream)
    await node.propose(PutRequest(b"a", b"v" * 100_000))
    await client.next(stream, DataReceived)
    node.streams.stop()
    assert await client.reset_code(stream) == ErrorCode.CANCEL


async def test_expect_continue_is_answered_before_the_body(client):
    stream = client.open("/v3/kv/range", headers=[("expect", "100-continue")])
    assert (await client.next(stream, InformationalResponseReceived)).headers == [(":status", "100")]
    await client.send(stream, KEY, end=True)
    assert (await client.reply(stream)).status == "200"


async def test_response_headers_may_exceed_a_frame(client):
    client.h2.update_settings({SettingCodes.HEADER_TABLE_SIZE: 0})
    path = "/version?" + "a" * 40_000
    assert f"location: {path}" in (await client.call(f"/{path}", method="GET")).headers


# ---------------------------------------------------------------- limits


@pytest.mark.parametrize("config", [Config(max_request_bytes=1000)])
@pytest.mark.parametrize("path", ["/v3/kv/put", "/v3/watch"])
async def test_an_oversized_body_is_refused_and_the_connection_stays(client, router, path):
    reply = await client.call(path, b'{"key":"' + b"A" * 3_000_000)
    assert (reply.status, b"larger than max" in reply.body) == ("429", True)
    assert (await client.call("/v3/kv/range", KEY)).status == "200"
    assert [budget.held for budget in router._budgets] == [0, 0]


async def test_an_early_response_lets_the_client_finish_its_request(client):
    finished, unfinished = (client.open("/nothing") for _ in range(2))
    assert [(await client.reply(stream)).status for stream in (finished, unfinished)] == ["404", "404"]
    await client.send(finished, b"late", end=True)
    assert client.h2.streams[finished].closed_by is StreamClosedBy.SEND_END_STREAM
    assert await client.reset_code(unfinished) == ErrorCode.NO_ERROR


@pytest.mark.parametrize("config", [Config(max_message_seconds=0.05)])
async def test_a_body_that_does_not_end_times_out(client, node):
    stream = client.open("/v3/kv/put")
    await client.send(stream, b"{")
    assert (await client.reply(stream)).status == "408"
    assert node.metrics.refused["max-message-seconds"] == 1


@pytest.mark.parametrize("config", [Config(max_write_seconds=0.05)])
@pytest.mark.parametrize("keys", [1, 100])
async def test_a_client_that_does_not_read_loses_only_that_stream(client, node, keys):
    for number in range(keys):
        await node.propose(PutRequest(b"%d" % number, b"v" * (1_000_000 // keys)))
    client.reads = False
    stream = client.open("/v3/kv/range")
    await client.send(stream, b'{"key":"AA==","range_end":"AA=="}', end=True)
    assert await client.reset_code(stream) == ErrorCode.CANCEL
    assert node.metrics.refused["max-write-seconds"] == 1
    client.h2.increment_flow_control_window(65_535)
    assert (await client.call("/v3/kv/range", KEY)).status == "200"


@pytest.mark.parametrize("config", [Config(max_calls=2)])
async def test_requests_count_as_calls(client, node):
    streams = [client.open("/v3/kv/put") for _ in range(9)]
    assert await client.reset_code(streams[-1]) == ErrorCode.REFUSED_STREAM
    assert node.metrics.refused["max-calls"] == 1


async def test_unread_body_counts_against_the_stream_budget(client, node, router):
    budget = router._budgets.streams
    node.read_barrier = asyncio.Event().wait
    stream = client.open("/health", "GET")
    await client.send(stream, b"x" * 50_000)
    await until(lambda: budget.held == 50_000 - 4096)
    budget.limit = 50_000
    await client.send(stream, b"x" * 10_000)
    await until(lambda: budget.held == 0)


async def test_concurrent_endpoint_requests_are_limited_per_connection():
    started, release = [], asyncio.Event()

    async def handle(request):
        started.append(request.raw_path)
        if not request.raw_path.startswith("/v3/"):
            await release.wait()
        return web.Response()

    async with serving(api.ClientListener(handle)) as port, connected(port) as client:
        streams = [client.open("/metrics", "GET", end=True) for _ in range(3 * MAX_ENDPOINT_REQUESTS)]
        await until(lambda: len(started) >= MAX_ENDPOINT_REQUESTS)
        await client.call("/v3/kv/put")
        assert started.count("/metrics") == MAX_ENDPOINT_REQUESTS
        release.set()
        assert {(await client.reply(stream)).status for stream in streams} == {"200"}


async def test_endpoint_requests_start_in_separate_loop_iterations():
    order = []

    async def handle(request):
        order.append("page")
        asyncio.get_running_loop().call_soon(order.append, "other work")
        return web.Response()

    async with serving(api.ClientListener(handle)) as port, connected(port) as client:
        for stream in [client.open("/metrics", "GET", end=True) for _ in range(5)]:
            await client.reply(stream)
    assert order == ["page", "other work"] * 5


# ---------------------------------------------------------------- malformed requests and bugs


@pytest.mark.parametrize(
    "fields",
    [
        GET[1:],
        GET[:3],
        [GET[0], *GET[2:]],
        [*GET[:2], GET[3]],
        [*GET, GET[3]],
        [("a", "b"), *GET],
        [*GET, (":protocol", "websocket")],
        [*GET[:3], (":path", "")],
        [*GET[:3], (":path", "http://[/version")],
        [*GET[:3], (":path", "/a b")],
        [*GET, ("Upper", "case")],
        [*GET, ("origin", "a\r\nb: c")],
        [*GET, ("upgrade", "websocket")],
        [*GET, ("transfer-encoding", "chunked")],
        [*GET, ("host", "other.example")],
        [*GET, ("content-length", "-1")],
        [*GET, ("content-length", "1")],
        [*GET, *[("a", "b")] * MAX_FIELDS],
    ],
)
async def test_a_malformed_request_resets_only_its_stream(client, fields, caplog):
    assert await client.reset_code(client.open_raw(fields, end=True)) == ErrorCode.PROTOCOL_ERROR
    assert (await client.call("/version", method="GET")).status == "200"
    assert not caplog.records


@pytest.mark.parametrize("length", [len(KEY) - 1, len(KEY) + 1])
async def test_a_body_that_contradicts_its_length_is_not_applied(client, node, length):
    stream = client.open("/v3/kv/put", headers=[("content-length", str(length))])
    await client.send(stream, KEY, end=True)
    assert await client.reset_code(stream) == ErrorCode.PROTOCOL_ERROR
    assert not node.proposed


async def test_a_bug_in_a_handler_is_logged_and_fails_one_request(caplog):
    async def handle(request):
        if request.raw_path == "/late":
            await web.StreamResponse().prepare(request)
        raise KeyError

    async with serving(api.ClientListener(handle)) as port, connected(port) as client:
        assert await client.reset_code(client.open("/late", end=True)) == ErrorCode.INTERNAL_ERROR
        assert (await client.call("/early")).status == "500"
    assert [record.exc_info[0] for record in caplog.records] == [KeyError, KeyError]


# ---------------------------------------------------------------- HPACK


async def header_blocks(reader, count):
    """Return the next header blocks; a SETTINGS acknowledgement between them appears as None."""
    found = []
    while sum(block is not None for block in found) < count:
        size, kind, flags, _ = frames.read_frame_header(await reader.readexactly(9), 0)
        payload = await reader.readexactly(size)
        if kind == FrameType.HEADERS:
            found.append(payload)
        elif kind == FrameType.SETTINGS and flags & Flag.ACK:
            found.append(None)
    return found


def request_frame(stream, fields):
    return frames.frame(
        FrameType.HEADERS, Flag.END_HEADERS | Flag.END_STREAM, stream, Encoder().encode(fields)
    )


@pytest.mark.parametrize("fields", [GET, HEADERS])
@pytest.mark.parametrize(
    ("sizes", "updates"), [([0], 1), ([100], 1), ([0, 4096], 1), ([4096], 0), ([65536], 0)]
)
async def test_one_table_size_update_follows_a_lowered_table(client, fields, sizes, updates):
    settings = b"".join(frames.settings({Setting.HEADER_TABLE_SIZE: size}) for size in sizes)
    client.writer.write(frames.PREFACE + settings + request_frame(1, fields) + request_frame(3, fields))
    async with asyncio.timeout(SECONDS):
        first, second = filter(None, await header_blocks(client.reader, 2))
    assert (first.startswith(b"\x20"), second.startswith(b"\x20")) == (bool(updates), False)


async def test_earlier_header_block_precedes_the_settings_ack(client):
    unknown = [*HEADERS[:2], (":path", "/no/method"), *HEADERS[3:]]  # rejected immediately
    held = frames.frame(FrameType.HEADERS, Flag.END_HEADERS, 1, Encoder().encode(HEADERS))
    lower = frames.settings({Setting.HEADER_TABLE_SIZE: 0})
    start = frames.PREFACE + frames.settings({}) + held
    client.writer.write(start + request_frame(3, unknown) + lower + request_frame(5, unknown))
    async with asyncio.timeout(SECONDS):
        _, before, acknowledgement, after = await header_blocks(client.reader, 2)
    assert (acknowledgement, after) == (None, b"\x20" + before)

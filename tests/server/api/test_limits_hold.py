"""Each limit holds for the unusual kinds of request too, and spares a client that stays below it."""

import asyncio
import json
import socket
from base64 import b64encode

import pytest
from h2.events import ResponseReceived

from raftkv.errors import MessageTooSlow
from raftkv.schema.election import CampaignRequest
from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server import api
from raftkv.server.api import listener
from raftkv.server.api.decoding import BodyBudget
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import FrameType
from raftkv.server.api.grpc.message_reader import MAX_QUEUED_BYTES, MessageReader
from raftkv.server.api.http.connection import MAX_PIPELINED_BYTES
from raftkv.server.config import Config
from tests.server.api.grpc.http2_client import connected
from tests.server.api.grpc.raw import HEADERS, framed
from tests.server.api.http.client import call, encode, exchange
from tests.server.api.http.websocket import PING, PONG, Socket
from tests.server.service.fake_node import FakeFile
from tests.virtual_time import skip_waits
from tests.waiting import until


def with_config(**fields):
    return pytest.mark.parametrize("config", [Config(**fields)], ids=[""])


def b64(data):
    return b64encode(data).decode()


@pytest.fixture
async def clients(node, monkeypatch):
    monkeypatch.setattr(listener, "SWEEP_SECONDS", 0.01)
    clients = api.build(node, lambda: 1e9)
    await clients.start(["http://127.0.0.1:0"])
    yield clients
    await clients.stop(0.0)


@pytest.fixture
def port(clients):
    return clients.addresses[0][1]


@pytest.fixture
async def deaf(port):
    """A client that reads nothing."""
    bare = socket.socket()
    bare.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
    bare.connect(("127.0.0.1", port))
    _, writer = await asyncio.open_connection(sock=bare)
    writer.transport.pause_reading()
    yield writer
    writer.transport.abort()


# ---------------------------------------------------------------- sizes


@with_config(max_request_bytes=1000)
async def test_the_size_limit_covers_roles_and_watches(port, node):
    assert b"too large" in (await call(port, "/v3/auth/role/add", b'{"name":"%s"}' % (b"r" * 1000))).body
    assert b"header" in (await call(port, "/v3/auth/role/add", b'{"name":"%s"}' % (b"r" * 900))).body
    create = json.dumps({"create_request": {"key": b64(bytes(600_000))}}).encode()
    assert b"larger than max" in (await call(port, "/v3/watch", create)).body


@with_config(max_stream_bytes=30_000)
@pytest.mark.parametrize("protocol", ["JSON", "gRPC"])
async def test_calls_that_wait_count_against_the_memory_of_streams(port, node, protocol):
    for lease in range(1, 5):
        await node.propose(LeaseGrantRequest(60, lease))
    await node.propose(PutRequest(b"e/1", b"", 1))
    async with connected(port) as client:

        async def campaign(lease, size):
            if protocol == "JSON":
                stream = client.open("/v3/election/campaign")
                body = json.dumps({"name": b64(b"e"), "lease": lease, "value": b64(bytes(size))}).encode()
            else:
                stream = client.open_raw(
                    [*HEADERS[:2], (":path", "/v3electionpb.Election/Campaign"), *HEADERS[3:]]
                )
                body = framed(CampaignRequest(b"e", lease, bytes(size)))
            await client.send(stream, body, end=True)
            return stream

        first = await campaign(2, 30_000)
        await until(lambda: len(node.metrics.watch_streams) == 1)
        await client.next(await campaign(3, 30_000), ResponseReceived)
        assert node.metrics.refused["max-stream-bytes"] == 1
        await campaign(4, 4000)  # a small request needs nothing of the shared memory
        await until(lambda: len(node.metrics.watch_streams) == 2)
        client.h2.reset_stream(first)
        client.flush()
        await until(lambda: not node.machine.store.table.attachments.keys_of(2))
        await campaign(3, 30_000)
        await until(lambda: len(node.metrics.watch_streams) == 2)


FIRST_FRAGMENT = b"\x01\xfe" + (50_000).to_bytes(2) + bytes(4) + b" " * 50_000
PING_FRAME = b"\x89\x82" + bytes(4) + b"hi"


def half_a_frame(size):
    return b"\x81\xff" + (2 * size).to_bytes(8) + bytes(4) + b" " * size


@pytest.mark.parametrize(
    ("config", "limit"),
    [
        (Config(max_stream_bytes=10_000), "max-stream-bytes"),
        (Config(max_message_seconds=0.01), "max-message-seconds"),
    ],
)
@pytest.mark.parametrize(
    "sent", [half_a_frame(50_000), FIRST_FRAGMENT + PING_FRAME], ids=["frame", "fragments"]
)
async def test_half_a_websocket_message_is_limited(port, node, limit, sent):
    client = await Socket.open(port, "/v3/watch")
    client.send(b'{"create_request":{"key":"YQ=="}}')
    assert b"created" in await client.text()
    client._writer.write(sent)
    await until(lambda: node.metrics.refused[limit] and not node.watches.synced)
    client.abort()


@with_config(max_message_seconds=0.01)
async def test_a_ping_starts_no_timeout(port, node):
    client = await Socket.open(port, "/v3/watch")
    for _ in range(2):
        client.send(b'{"create_request":{"key":"YQ=="}}')
        assert b"created" in await client.text()
        client.send(b"hi", PING)
        assert await client.receive() == (PONG, b"hi")
        await asyncio.sleep(0.05)  # longer than the timeout
    assert not node.metrics.refused["max-message-seconds"]
    client.abort()


async def test_a_websocket_may_send_more_than_a_client_may_pipeline(port):
    client = await Socket.open(port, "/v3/watch")
    for _ in range(2 * MAX_PIPELINED_BYTES // 60_000):
        client.send(b'{"create_request":{"key":"YQ=="}}'.ljust(60_000))
    for _ in range(2 * MAX_PIPELINED_BYTES // 60_000):
        assert b"created" in await client.text()
    client.abort()


async def test_pipelined_requests_wait_unread_and_are_then_served(clients, port, node):
    node.hold.clear()
    count = 30
    padded = encode("/version", method="GET", headers=f"Padding: {'x' * 60_000}\r\n")
    last = encode("/version", method="GET", headers="Connection: close\r\n")
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(encode("/v3/lease/grant", b'{"TTL":5}'))
    await node.started.wait()
    writer.write(padded * count + last)
    (connection,) = clients._http.connections
    await until(lambda: not connection.transport.is_reading())
    for _ in range(10):
        await node.scheduler.next()  # the pacing of large bodies resumes reading in its turn
    assert not connection.transport.is_reading() and connection._pending_bytes < len(padded) * count
    node.hold.set()
    assert (await reader.read()).count(b"HTTP/1.1 200") == count + 2
    writer.close()


# ---------------------------------------------------------------- times


@with_config(max_header_seconds=0.01)
@pytest.mark.parametrize(
    "sent",
    [b"", frames.settings({}) + frames.frame(FrameType.HEADERS, 0, 1, b"\x83")],
    ids=["preface", "block"],
)
async def test_unfinished_headers_time_out_over_http2(port, node, sent):
    await exchange(port, frames.PREFACE + sent)
    assert node.metrics.refused["max-header-seconds"] == 1


@with_config(max_write_seconds=0.05)
async def test_an_unread_response_of_a_few_large_values_times_out(clients, node, deaf):
    for number in range(10):
        await node.propose(PutRequest(b"%d" % number, bytes(1_000_000)))
    deaf.write(encode("/v3beta/kv/range", b'{"key":"AA==","range_end":"AA=="}'))
    await until(lambda: node.metrics.refused["max-write-seconds"] and not clients.connections)


@with_config(max_write_seconds=0.05)
async def test_an_unread_backup_over_a_websocket_times_out(port, node):
    node.backup_file = FakeFile(bytes(50_000_000))
    client = await Socket.open(port, "/v3/maintenance/snapshot")
    client._writer.transport.pause_reading()
    client.send(b"{}")
    await until(lambda: node.metrics.refused["max-write-seconds"] and not node.streams)
    client.abort()


@with_config(max_write_seconds=0.05)
async def test_unread_keepalives_time_out(port, node):
    async with connected(port) as client:
        client.h2.update_settings({frames.Setting.INITIAL_WINDOW_SIZE.value: 0})
        await client.send(client.open("/v3/lease/keepalive"), b'{"ID":7}')
        await until(lambda: node.metrics.refused["max-write-seconds"])


class IdleStream:
    receiver = property(lambda self: self)

    def consumed(self, size):
        pass

    def ended(self):
        pass


async def test_only_the_time_that_the_client_takes_for_one_grpc_message_counts():
    skip_waits()
    reader = MessageReader(IdleStream(), limit=1 << 20, budget=BodyBudget(1 << 20, seconds=60), encoding="")
    message = framed(PutRequest(b"k", bytes(1000)))
    reader.data_received(message[:9])
    for _ in range(2 * MAX_QUEUED_BYTES // len(message)):  # each frame ends inside a message
        await asyncio.sleep(40)
        reader.data_received(message[9:] + message[:9])
    await asyncio.sleep(600)  # the member itself keeps the window closed
    while reader.next():
        pass
    await asyncio.sleep(61)
    with pytest.raises(MessageTooSlow):
        reader.next()


# ---------------------------------------------------------------- counts


@with_config(bcrypt_cost=4, max_waiting_logins=2)
async def test_users_that_are_added_together_are_no_logins(port):
    replies = await asyncio.gather(
        *(call(port, "/v3/auth/user/add", b'{"name":"%d"}' % n) for n in range(20))
    )
    assert {reply.status for reply in replies} == {"HTTP/1.1 200 OK"}

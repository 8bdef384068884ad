"""The peer port against malformed input from unknown and broken peers."""

import asyncio
import random
from contextlib import AsyncExitStack
from typing import Any

import pytest

from raftkv.server.node.transport import PeerAccess
from raftkv.server.peer.context import MAX_CAUSES
from raftkv.server.peer.frames import MAX_FRAME_BYTES, frame_header
from raftkv.server.peer.handshake import OTHER_ORIGIN, STREAM_PATH, Hello
from raftkv.server.peer.listener import connection_limit
from raftkv.server.peer.receiver import MAX_STREAMS
from raftkv.server.peer.rpc import RPC_PATH
from raftkv.server.peer.snapshots import SNAPSHOT_PATH
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL
from raftkv.trace import PeerRefused
from tests.server.peer.members import CLUSTER, QUICK, TIMEOUT_SECONDS, Member, heartbeat, running
from tests.server.peer.raw_client import (
    HELLO,
    TAKEN,
    attacked,
    exchange,
    frames,
    raw_client,
    request,
    send_and_half_close,
)


async def get_version(member: Member) -> bytes:
    """Return the response to GET /version; b"" if the connection is not accepted."""
    try:
        return await exchange(member, b"GET /version HTTP/1.0\r\n\r\n")
    except ConnectionError:
        return b""


@pytest.mark.parametrize(
    "header",
    ["Origin: http://site.example", "Sec-Fetch-Mode: cors", "Accept-Language:", "User-Agent: Mozilla/5.0"],
)
async def test_no_route_serves_a_browser(header):
    name, _, value = header.partition(":")
    routes = [
        ("GET", "/members"),
        ("GET", f"{SNAPSHOT_PATH}1-1?offset=0"),
        ("POST", RPC_PATH),
        ("POST", STREAM_PATH),
    ]
    one = Member(1)
    async with running(one):
        for method, path in routes:
            async with raw_client(one) as client:
                await client.send(request(HELLO, method, path, **{name: value.strip()}))
                assert (await client.response_head()).startswith(b"HTTP/1.1 403 ")
        assert not one.opened


async def test_a_peer_behind_a_proxy_connects():
    added = {
        "Host": "proxy.example",
        "X-Forwarded-For": "192.0.2.1",
        "Via": "1.1 proxy",
        "Accept-Encoding": "gzip",
    }
    one = Member(1)
    async with running(one), raw_client(one) as client:
        await client.send(request(**added))
        assert (await client.response_head()).startswith(TAKEN)


async def test_version_and_members_are_answered_as_etcd_does() -> None:
    one = Member(1)
    async with running(one):
        version = await exchange(one, b"GET /version HTTP/1.0\r\n\r\n")
        assert version.startswith(b"HTTP/1.0 200 OK\r\nContent-Type: application/json")
        assert version.endswith(b'\r\n\r\n{"etcdserver":"3.5.1","etcdcluster":"3.5.0"}\n')
        members = await exchange(one, b"GET /members HTTP/1.0\r\n\r\n")
        assert f"X-Etcd-Cluster-Id: {CLUSTER:x}".encode() in members
        assert f"Raftkv-Cluster-Level: {SUPPORTED_LEVEL}".encode() in members
        assert members.endswith(
            b'\r\n\r\n[{"id":1,"peerURLs":["http://127.0.0.1:2380"],"name":"n1",'
            b'"clientURLs":["http://127.0.0.1:2379"]},'
            b'{"id":2,"peerURLs":["http://127.0.0.1:22380"],"isLearner":true}]\n'
        )


@pytest.mark.parametrize(
    ("line", "status", "allow"),
    [
        (b"POST /version", b"405", b"Allow: GET"),
        (b"PUT /members", b"405", b"Allow: GET"),
        (b"GET /raftkv/peer/stream/v1", b"405", b"Allow: POST"),
        (b"GET /", b"404", b""),
        (b"GET /v3/kv/range", b"404", b""),
        (b"POST /raftkv/peer/stream/v2", b"404", b""),
        (b"GET /members/", b"404", b""),
    ],
)
async def test_other_methods_and_paths_are_refused(line: bytes, status: bytes, allow: bytes) -> None:
    async with attacked() as (one, _):
        answer = await exchange(one, line + b" HTTP/1.0\r\n\r\n")
        assert answer.startswith(b"HTTP/1.0 " + status)
        assert allow in answer
        assert one.traced(PeerRefused) == []


async def test_stream_split_at_any_byte_is_delivered() -> None:
    sent = [heartbeat(2, 1, 1), heartbeat(2, 1, 2)]
    whole = frames(*sent)
    one = Member(1)
    async with running(one):
        for cut in range(1, len(whole)):
            one.messages.clear()
            async with raw_client(one) as peer:
                await peer.begin()
                await peer.send(whole[:cut])
                await asyncio.sleep(0)
                await peer.send(whole[cut:])
                await one.until(lambda: len(one.messages) == 2)
                assert one.messages == sent


async def test_request_split_at_any_byte_opens_a_stream() -> None:
    one = Member(1)
    async with running(one):
        for cut in range(1, len(request())):
            async with raw_client(one) as peer:
                await peer.send(request()[:cut])
                await asyncio.sleep(0)
                await peer.send(request()[cut:])
                assert (await peer.response_head()).startswith(TAKEN)


async def test_a_stream_that_ends_at_any_byte_delivers_only_whole_messages() -> None:
    body = frames(heartbeat(2, 1, 1), heartbeat(2, 1, 2))
    middle = len(body) // 2
    async with attacked() as (one, _):
        for length in range(len(body)):
            one.messages.clear()
            whole = int(length >= middle)
            async with raw_client(one) as peer:
                await peer.begin()
                await peer.send(body[:length])
                await one.until(lambda whole=whole: len(one.messages) == whole)  # type: ignore[misc]
                peer.writer.write_eof()
                await peer.rest()
            assert len(one.messages) == whole
        assert one.traced(PeerRefused) == []


async def test_a_request_that_ends_at_any_byte_does_no_harm() -> None:
    async with attacked() as (one, _):
        for length in range(0, len(request()), 3):
            await send_and_half_close(one, request()[:length])
        assert one.traced(PeerRefused) == []


@pytest.mark.parametrize("seed", range(20))
async def test_random_bytes_do_no_harm(seed: int) -> None:
    garbage = random.Random(seed).randbytes(5000)
    async with attacked() as (one, _):
        assert not (await send_and_half_close(one, garbage)).startswith(b"HTTP/1.1 2")
        assert not (await send_and_half_close(one, b"POST " + garbage)).startswith(b"HTTP/1.1 2")


@pytest.mark.parametrize(
    "garbage",
    [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"GET /" + b"a" * 100_000 + b" HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.1\r\n" + b"a: b\r\n" * 10_000 + b"\r\n",
        b"POST /raftkv/peer/stream/v1 HTTP/1.1\r\nContent-Length: -5\r\n\r\n",
        b"POST /raftkv/peer/stream/v1 HTTP/1.1\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n",
    ],
)
async def test_malformed_http_does_no_harm(garbage: bytes) -> None:
    async with attacked() as (one, _):
        assert b" 200 " not in (await send_and_half_close(one, garbage))[:20]


@pytest.mark.parametrize(
    ("body", "why"),
    [
        (
            frame_header(MAX_FRAME_BYTES + 1),
            f"a frame of {MAX_FRAME_BYTES + 1} bytes, more than {MAX_FRAME_BYTES}",
        ),
        (b"GET / HTTP/1.1\r\n", "a frame of 1195725856 bytes, more than 67108864"),
        (frame_header(3) + b"\x93\x63\x01", "unknown message tag 99: is the peer of a newer version?"),
        (frame_header(3) + b"\x93\x07\x01", "Heartbeat of 2 fields, not 5"),
        (frame_header(1) + b"\xc1", "malformed msgpack: ValueError Unexpected type header on stream"),
        (frames(heartbeat(3, 1)), "a message from 3 to 1 in the stream from 2 to 1"),
        (frames(heartbeat(2, 4)), "a message from 2 to 4 in the stream from 2 to 1"),
    ],
)
async def test_invalid_frame_closes_the_stream_with_the_reason(body: bytes, why: str) -> None:
    """Messages before the bad frame are delivered and later ones are not. The reason is logged once."""
    good, late = heartbeat(2, 1, 1), heartbeat(2, 1, 2)
    async with attacked() as (one, _):
        for _ in range(3):
            one.messages.clear()
            async with raw_client(one) as peer:
                await peer.begin()
                await peer.send(frames(good) + body + frames(late))
                assert why.encode() == await peer.rest()
            assert one.messages == [good]
        assert one.traced(PeerRefused) == [PeerRefused(2, why)]


async def test_sender_of_a_bad_frame_logs_the_reason_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftkv.server.peer.sender.encode_message", lambda message: b"\x93\x63\x01")
    one, two = Member(1), Member(2)
    async with running(one, two):
        for losses in (1, 2, 3):
            await two.connected(1)
            two.transport.send([heartbeat(2, 1)])
            await two.until(lambda losses=losses: len(two.reports) >= 2 * losses)  # type: ignore[misc]
        why = "unknown message tag 99: is the peer of a newer version?"
        assert one.traced(PeerRefused) == [PeerRefused(2, why)]
        assert two.traced(PeerRefused) == [PeerRefused(1, f"the peer ended the stream: {why}")]


@pytest.mark.parametrize(
    ("hello", "status", "why"),
    [
        (
            HELLO._replace(cluster_id=0xBAD),
            b"412",
            f"peer 2 belongs to cluster bad, this member 1 to cluster c0ffee. {OTHER_ORIGIN}",
        ),
        (HELLO._replace(target=7), b"412", "peer 2 expects member 7, this is member 1"),
        (HELLO._replace(source=1), b"412", "another process also claims to be member 1"),
        (HELLO._replace(cluster_id=0), b"400", "header Raftkv-Cluster-Id is not a valid number: 0"),
    ],
)
async def test_a_refused_handshake_is_answered_with_the_reason(hello: Hello, status: bytes, why: str) -> None:
    async with attacked() as (one, _):
        for _ in range(3):
            async with raw_client(one) as peer:
                await peer.send(request(hello), frames(heartbeat(2, 1)))
                assert (await peer.read_until(why.encode())).startswith(b"HTTP/1.1 " + status)
        assert [event.reason for event in one.traced(PeerRefused)] == [why]
        assert not one.messages


async def test_refusal_is_logged_again_after_a_successful_stream() -> None:
    async with attacked() as (one, _):
        for _ in range(2):
            await exchange(one, request(HELLO._replace(target=7)))
            async with raw_client(one) as peer:
                await peer.begin()
                peer.writer.write_eof()
                await peer.rest()
        assert len(one.traced(PeerRefused)) == 2


async def test_number_of_logged_refusals_is_bounded() -> None:
    async with attacked() as (one, _):
        for number in range(MAX_CAUSES + 20):
            await exchange(one, request(HELLO._replace(cluster_id=number + 1)))
        assert len(one.traced(PeerRefused)) == MAX_CAUSES


async def test_new_stream_of_a_peer_replaces_its_old_one() -> None:
    async with (
        attacked() as (one, _),
        raw_client(one) as old,
        raw_client(one) as new,
        raw_client(one) as newest,
    ):
        await old.begin()
        await new.begin()
        await new.send(frames(heartbeat(2, 1, 1)))
        await old.rest()
        await one.until(lambda: one.messages == [heartbeat(2, 1, 1)])
        await new.send(frames(heartbeat(2, 1, 2)))
        await one.until(lambda: len(one.messages) == 2)
        await newest.begin()
        await new.rest()


async def test_stream_is_closed_when_a_remote_loses_its_access() -> None:
    one = Member(1, timing=QUICK._replace(probe=0.02))
    async with running(one), raw_client(one) as remote, raw_client(one) as peer:
        one.access[2] = PeerAccess.REMOTE
        await remote.begin()
        await peer.begin(HELLO._replace(source=3))
        await remote.send(frames(heartbeat(2, 1, 1)))
        await one.until(lambda: len(one.messages) == 1)
        one.access[2] = PeerAccess.REJECTED
        await remote.rest()
        refused = PeerRefused(2, "peer 2 is not a member of this cluster, as far as member 1 knows")
        assert refused in one.traced(PeerRefused)
        await peer.send(frames(heartbeat(3, 1, 2)))
        await one.until(lambda: len(one.messages) == 2)


async def test_streams_beyond_the_limit_are_refused() -> None:
    async with attacked() as (one, _):
        async with AsyncExitStack() as connections:
            heads = []
            for number in [*range(MAX_STREAMS), 0]:  # the last one replaces its peer's earlier stream
                peer = await connections.enter_async_context(raw_client(one))
                await peer.send(request(HELLO._replace(source=100 + number)))
                heads.append((await peer.response_head())[9:12])
        assert heads == [b"101"] * (MAX_STREAMS - 1) + [b"503", b"101"]  # member 3 has a stream too


async def test_a_connection_that_makes_no_request_in_time_is_dropped() -> None:
    one = Member(1, timing=QUICK._replace(connect=0.1))
    async with running(one):
        for said in (b"", b"POST /raftkv", request()[:-2]):
            async with raw_client(one) as client:
                await client.send(said)
                assert await client.rest() in {b"", b"(reset)"}
        async with raw_client(one) as peer:  # a connection that has sent its request stays open
            await peer.begin()
            await asyncio.sleep(0.2)
            await peer.send(frames(heartbeat(2, 1)))
            await one.until(lambda: len(one.messages) == 1)


async def test_more_connections_than_the_limit_are_dropped() -> None:
    async with attacked() as (one, _), AsyncExitStack() as connections:
        for _ in range(connection_limit() - 1):  # the well-behaved peer has one too
            await connections.enter_async_context(raw_client(one))
        async with raw_client(one) as late:
            late.writer.write(b"GET /version HTTP/1.0\r\n\r\n")
            assert b"200" not in await late.rest()
        assert one.traced(PeerRefused) == [
            PeerRefused(0, f"the peer port is full, with {connection_limit()} connections")
        ]
        await connections.aclose()
        async with asyncio.timeout(TIMEOUT_SECONDS):  # connections are accepted again once the others close
            while b" 200 OK" not in await get_version(one):
                await asyncio.sleep(0)


async def test_internal_error_in_the_receiver_is_not_swallowed() -> None:
    """Aiohttp would only log it. It must reach the event loop's exception handler."""
    failures: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: failures.append(context))
    one, two = Member(1), Member(2)
    one.receive = lambda message: 1 / 0  # type: ignore[method-assign,assignment,return-value]
    async with running(one, two):
        await two.connected(1)
        two.transport.send([heartbeat(2, 1)])
        await two.until(lambda: len(two.reports) > 1)
    assert [type(failure["exception"]) for failure in failures][:1] == [ZeroDivisionError]


async def test_frames_sent_before_the_upgrade_is_accepted_are_ignored() -> None:
    async with attacked() as (one, _), raw_client(one) as peer:
        await peer.send(request() + frames(heartbeat(2, 1, 1)))
        assert (await peer.response_head()).startswith(TAKEN)
        await peer.send(frames(heartbeat(2, 1, 2)))
        await one.until(lambda: bool(one.messages))
        assert one.messages == [heartbeat(2, 1, 2)]


async def test_upgrade_to_another_protocol_is_refused() -> None:
    async with attacked() as (one, _):
        answer = await exchange(one, request(HELLO, Upgrade="websocket"))
        assert answer.startswith(b"HTTP/1.1 426 ")
        assert b"Upgrade: tcp" in answer
        assert not one.messages


async def test_frames_in_the_body_of_a_plain_request_are_refused() -> None:
    headers = {"Host": "peer", **HELLO.headers(), "Transfer-Encoding": "chunked"}
    lines = [f"POST {STREAM_PATH} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    sent = frames(heartbeat(2, 1, 1))
    async with attacked() as (one, _), raw_client(one) as peer:
        await peer.send("\r\n".join([*lines, "", ""]).encode() + b"%x\r\n%s\r\n" % (len(sent), sent))
        assert (await peer.response_head()).startswith(b"HTTP/1.1 426 ")
        assert not one.messages

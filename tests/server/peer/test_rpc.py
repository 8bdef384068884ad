"""RPCs over HTTP: delivered at most once, and answered only by the intended member."""

import asyncio

import pytest

from raftkv.errors import PeerUnavailable
from raftkv.server.peer.handshake import Hello
from raftkv.server.peer.rpc import (
    MAX_CONCURRENT_RPCS,
    MAX_RPC_REQUEST_BYTES,
    MAX_RPC_RESPONSE_BYTES,
    RPC_PATH,
)
from tests.server.peer.members import CLUSTER, PATIENT, QUICK, Member, running
from tests.server.peer.raw_client import HELLO, attacked, exchange, request
from tests.server.peer.raw_peer import NOWHERE, raw_peer
from tests.waiting import until

RPC_SECONDS = 20.0


def answer(body: bytes, source: int = 3, length: int | None = None) -> bytes:
    headers = Hello(CLUSTER, source, 1).headers() | {
        "Content-Length": str(len(body) if length is None else length)
    }
    lines = ["HTTP/1.1 200 OK", *(f"{name}: {value}" for name, value in headers.items())]
    return "\r\n".join([*lines, "", ""]).encode() + body


def rpc_request(body: bytes, hello: Hello = HELLO, length: int | None = None) -> bytes:
    size = len(body) if length is None else length
    whole = request(hello, "POST", RPC_PATH, **{"Connection": "close", "Content-Length": str(size)})
    return whole.replace(b"Transfer-Encoding: chunked\r\n", b"") + body


async def test_rpc_is_delivered_and_its_response_returned() -> None:
    one, two = Member(1, timing=PATIENT), Member(2, timing=PATIENT)
    async with running(one, two):
        body = bytes(range(256)) * 200
        assert await two.transport.call(1, body, RPC_SECONDS) == b"answer to " + body
        assert one.rpcs == [body]
        assert await one.transport.call(2, b"?", RPC_SECONDS) == b"answer to ?"


async def test_many_rpcs_can_be_in_flight() -> None:
    one, two = Member(1, timing=PATIENT), Member(2, timing=PATIENT)
    async with running(one, two):
        one.answering.clear()
        asked = [asyncio.create_task(two.transport.call(1, b"%d" % n, RPC_SECONDS)) for n in range(50)]
        await one.until(lambda: len(one.rpcs) == 50)
        one.answering.set()
        assert await asyncio.gather(*asked) == [b"answer to %d" % n for n in range(50)]


async def test_unreachable_peer_is_unavailable() -> None:
    one = Member(1)
    async with running(one):
        with pytest.raises(PeerUnavailable, match="no address of member 9"):
            await one.transport.call(9, b"q", RPC_SECONDS)
        one.transport.set_peers({2: [NOWHERE]})
        with pytest.raises(PeerUnavailable, match=r"127\.0\.0\.1:1"):
            await one.transport.call(2, b"q", RPC_SECONDS)
    with pytest.raises(PeerUnavailable):
        await one.transport.call(2, b"q", RPC_SECONDS)


async def test_rpc_times_out() -> None:
    one, two = Member(1, timing=QUICK), Member(2)
    async with running(one, two):
        two.answering.clear()
        with pytest.raises(PeerUnavailable, match=r"no answer within 0\.05 s"):
            await one.transport.call(2, b"q", 0.05)


async def test_a_silent_url_is_left_while_its_requests_are_still_in_flight() -> None:
    one, two = Member(1, timing=PATIENT._replace(silence=0.0, probe=3600.0)), Member(2, timing=PATIENT)
    async with running(one, two), raw_peer(2, reads=False, answer=b"HTTP/1.1") as silent:
        one.transport.set_peers({2: [silent.url, *two.urls]})
        stuck = [asyncio.create_task(one.transport.call(2, b"q", RPC_SECONDS)) for _ in range(2)]
        await until(lambda: one.transport._client._tried)
        assert await one.transport.call(2, b"copy", RPC_SECONDS) == b"answer to copy"
        assert [call.cancel() for call in stuck] == [True, True]
        await asyncio.wait(stuck)


async def test_a_url_that_responds_late_is_used_again() -> None:
    one, two = Member(1, timing=PATIENT._replace(silence=0.0, probe=3600.0)), Member(2, timing=PATIENT)
    async with running(one, two):
        one.transport.set_peers({2: [*two.urls, NOWHERE]})
        for _ in range(2):
            assert await one.transport.call(2, b"q", RPC_SECONDS) == b"answer to q"


async def test_a_peer_that_fails_does_not_change_the_url_of_another() -> None:
    one, two = Member(1, timing=PATIENT._replace(probe=3600.0)), Member(2, timing=PATIENT)
    async with running(one, two):
        one.transport.set_peers({2: [*two.urls, NOWHERE], 3: [NOWHERE]})
        with pytest.raises(PeerUnavailable):
            await one.transport.call(3, b"q", RPC_SECONDS)
        assert await one.transport.call(2, b"q", RPC_SECONDS) == b"answer to q"


@pytest.mark.parametrize(
    ("sent", "why"),
    [
        (answer(b"yes", source=4), "is member 4, not 3"),
        (answer(b"", length=MAX_RPC_RESPONSE_BYTES + 1), f"a response of {MAX_RPC_RESPONSE_BYTES + 1} bytes"),
        (answer(b"yes").replace(b"Content-Length: 3\r\n", b"Connection: close\r\n"), "of None bytes"),
        (b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", "with status 404"),
        (b"HTTP/1.1 503 Busy\r\nContent-Length: 5\r\n\r\nlater", "answered 503: later"),
    ],
)
async def test_invalid_response_is_rejected(sent: bytes, why: str) -> None:
    one = Member(1, timing=PATIENT)
    async with running(one), raw_peer(3, reads=False, answer=sent) as peer:
        one.transport.set_peers({3: [peer.url]})
        with pytest.raises(PeerUnavailable, match=why):
            await one.transport.call(3, b"q", RPC_SECONDS)


@pytest.mark.parametrize(
    "hello", [HELLO._replace(cluster_id=0xBAD), HELLO._replace(target=7), HELLO._replace(source=1)]
)
async def test_rpc_with_a_wrong_hello_is_refused(hello: Hello) -> None:
    async with attacked() as (one, _):
        assert (await exchange(one, rpc_request(b"q", hello))).startswith(b"HTTP/1.1 412")
        assert one.rpcs == []


async def test_rpc_without_a_length_or_oversized_is_refused() -> None:
    async with attacked() as (one, _):
        for asked in (
            rpc_request(b""),
            rpc_request(b"", length=MAX_RPC_REQUEST_BYTES + 1),
            rpc_request(b"1\r\nq\r\n0\r\n\r\n").replace(b"Content-Length: 11", b"Transfer-Encoding: chunked"),
        ):
            assert (await exchange(one, asked)).startswith(b"HTTP/1.1 413")
        assert (await exchange(one, rpc_request(b"q" * MAX_RPC_REQUEST_BYTES))).startswith(b"HTTP/1.1 200")
        reply = await exchange(one, b"GET " + RPC_PATH.encode() + b" HTTP/1.0\r\n\r\n")
        assert reply.startswith(b"HTTP/1.0 405") and b"Allow: POST" in reply


async def test_truncated_rpc_is_not_delivered_and_frees_its_slot() -> None:
    async with attacked() as (one, _):
        assert b"200" not in await exchange(one, rpc_request(b"half", length=8))
        assert one.rpcs == []
        assert one.transport._server._rpcs._in_flight == 0


async def test_rpcs_beyond_the_concurrency_limit_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    assert MAX_CONCURRENT_RPCS >= 1000
    monkeypatch.setattr("raftkv.server.peer.rpc.MAX_CONCURRENT_RPCS", 3)
    async with attacked() as (one, _):
        one.answering.clear()
        asked = [asyncio.create_task(exchange(one, rpc_request(b"q"))) for _ in range(3)]
        await one.until(lambda: len(one.rpcs) == 3)
        assert (await exchange(one, rpc_request(b"q"))).startswith(b"HTTP/1.1 503")
        one.answering.set()
        assert all(reply.startswith(b"HTTP/1.1 200") for reply in await asyncio.gather(*asked))

"""HTTP requests to a peer, beside the stream of Raft messages.

- ``POST /raftkv/peer/ask/v1`` is an RPC. Its bodies are opaque here: see ``raftkv.server.node.leader_rpc``.
- ``GET /raftkv/peer/ping/v1`` measures the round-trip time.

Every request and response carries a hello, like a stream. Requests are independent, so a broken connection
costs only one of them. Snapshot chunks are fetched with the same client.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import aiohttp
from aiohttp import web

from raftkv.errors import PeerUnavailable
from raftkv.server.node.transport import PeerAccess, Receiver
from raftkv.server.peer.context import NOT_A_MEMBER, RefusalLog, TransportContext
from raftkv.server.peer.dialer import Dialer
from raftkv.server.peer.handshake import Refused, check_hello, printable, read_hello

RPC_PATH: Final = "/raftkv/peer/ask/v1"

PING_PATH: Final = "/raftkv/peer/ping/v1"


MAX_RPC_REQUEST_BYTES: Final = 64 * 1024
MAX_RPC_RESPONSE_BYTES: Final = 16 * 1024 * 1024

MAX_CONCURRENT_RPCS: Final = 2048
"""Concurrent RPCs that a member serves; further ones get status 503."""


class PeerClient:
    """HTTP client for requests to peers, with persistent connections."""

    def __init__(self, context: TransportContext) -> None:
        self._context = context
        self._tried: dict[int, int] = {}  # how often each peer's URL has been changed
        self._dialer = Dialer()

    @asynccontextmanager
    async def request(
        self,
        peer: int,
        urls: Sequence[str],
        path: str,
        seconds: float,
        data: bytes | None = None,
        *,
        idle_seconds: float | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request (POST if there is ``data``, else GET) and yield a response with status 200 or 404.

        ``seconds`` limits the whole exchange, including reading the body inside the block. ``idle_seconds``
        limits the time without progress. Raises PeerUnavailable, after which the peer's next URL is used; the
        peer may have received the request.
        """
        tried = self._tried.get(peer, 0)
        url = urls[tried % len(urls)]
        method = "GET" if data is None else "POST"
        headers = self._context.hello(peer).headers()
        leave_url = partial(self._leave_url, peer, tried)
        silence = asyncio.get_running_loop().call_later(self._context.timing.silence, leave_url)
        try:
            async with (
                asyncio.timeout(seconds) as whole,
                await self._dialer.request(
                    method,
                    url,
                    path,
                    headers=headers,
                    data=data,
                    ssl=self._context.client_ssl,
                    timeout=aiohttp.ClientTimeout(connect=idle_seconds, sock_read=idle_seconds),
                ) as response,
            ):
                silence.cancel()
                await self._check(peer, url, response)
                yield response
        except PeerUnavailable:
            leave_url()
            raise
        except TimeoutError:
            leave_url()
            waited = seconds if idle_seconds is None or whole.expired() else idle_seconds
            raise PeerUnavailable(f"{url}: no answer within {waited} s") from None
        except (aiohttp.ClientError, asyncio.IncompleteReadError, OSError) as error:
            leave_url()
            raise PeerUnavailable(f"{url}: {printable(str(error) or type(error).__name__, 200)}") from error
        else:
            self._tried[peer] = tried  # a URL that was left for its silence was only slow
        finally:
            silence.cancel()

    def _leave_url(self, peer: int, tried: int) -> None:
        """Go on to the peer's next URL, once for all the requests that have used this one."""
        self._tried[peer] = max(self._tried.get(peer, 0), tried + 1)

    async def close(self) -> None:
        """Close the connections."""
        await self._dialer.aclose()

    async def _check(self, peer: int, url: str, response: aiohttp.ClientResponse) -> None:
        if response.status == 404:
            return
        if response.status != 200:
            reason = printable((await response.content.read(200)).decode("ascii", "replace"), 200)
            raise PeerUnavailable(f"{url} answered {response.status}: {reason}")
        try:
            hello = read_hello(response.headers)
            check_hello(hello, self._context.cluster_id, self._context.member_id)
        except Refused as refused:
            raise PeerUnavailable(f"{url}: {refused.reason}") from refused
        if hello.source != peer:
            raise PeerUnavailable(f"{url} is member {hello.source:x}, not {peer:x}")


class RpcServer:
    """Serves the RPCs of other members, up to ``MAX_CONCURRENT_RPCS`` at a time."""

    def __init__(self, context: TransportContext, refusals: RefusalLog) -> None:
        self._context = context
        self._refusals = refusals
        self._in_flight = 0

    async def serve(self, request: web.BaseRequest, receiver: Receiver | None) -> web.Response:
        """Return the node's response, or a refusal. ``receiver`` is None while the node is not running."""
        try:
            hello = read_hello(request.headers)
            check_hello(hello, self._context.cluster_id, self._context.member_id)
            receiver = self._context.admit(hello.source, receiver, PeerAccess.MEMBER)
            if self._in_flight >= MAX_CONCURRENT_RPCS:
                raise Refused(503, f"{MAX_CONCURRENT_RPCS} RPCs are already in flight", hello.source)
            self._in_flight += 1
            try:
                body = await _read_body(request, self._context.timing.stall)
                response = await receiver.serve_rpc(body)
            finally:
                self._in_flight -= 1
        except Refused as refused:
            if refused.status == NOT_A_MEMBER:
                self._refusals.log(refused.peer, refused.reason)
            return web.Response(status=refused.status, text=refused.reason)
        headers = self._context.hello(hello.source).headers()
        return web.Response(body=response, headers=headers, content_type="application/octet-stream")


async def _read_body(request: web.BaseRequest, seconds: float) -> bytes:
    length = request.content_length
    if length is None or not 0 < length <= MAX_RPC_REQUEST_BYTES:
        raise Refused(413, f"an RPC needs a Content-Length of 1 to {MAX_RPC_REQUEST_BYTES} bytes")
    try:
        async with asyncio.timeout(seconds):
            return await request.content.readexactly(length)
    except TimeoutError, asyncio.IncompleteReadError:
        raise Refused(408, f"the RPC body did not arrive within {seconds} s") from None


async def call(client: PeerClient, peer: int, urls: Sequence[str], body: bytes, seconds: float) -> bytes:
    """Send an RPC and return the response. Raises PeerUnavailable; the peer may then have executed it."""
    async with client.request(peer, urls, RPC_PATH, seconds, body) as response:
        if response.status != 200:
            raise PeerUnavailable(f"member {peer:x} answered an RPC with status {response.status}")
        length = response.content_length
        if length is None or length > MAX_RPC_RESPONSE_BYTES:
            raise PeerUnavailable(f"member {peer:x}: a response of {length} bytes")
        return await response.content.readexactly(length)


def serve_ping(request: web.BaseRequest, context: TransportContext) -> web.Response:
    """Respond to a ping from a peer of this cluster, or refuse it with a reason."""
    try:
        hello = read_hello(request.headers)
        check_hello(hello, context.cluster_id, context.member_id)
    except Refused as refused:
        return web.Response(status=refused.status, text=refused.reason)
    return web.Response(headers=context.hello(hello.source).headers())


async def ping(client: PeerClient, peer: int, urls: Sequence[str], seconds: float) -> float:
    """Return the round-trip time to a peer in seconds, including the processing on both sides.

    Raises PeerUnavailable.
    """
    begin = time.perf_counter()  # finer than the event loop's clock
    async with client.request(peer, urls, PING_PATH, seconds) as response:
        if response.status != 200:
            raise PeerUnavailable(f"member {peer:x} answered a ping with status {response.status}")
        return time.perf_counter() - begin

"""HTTP requests to a peer, beside the stream of Raft messages.

- ``POST /raftkv/peer/ask/v1`` is an RPC. Its bodies are opaque here: see ``raftkv.server.node.leader_rpc``.
- ``GET /raftkv/peer/ping/v1`` measures the round-trip time.

Every request and response carries a hello, like a stream. Requests are independent, so a broken connection
costs only one of them. Snapshot chunks are fetched with the same client.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import aiohttp

from raftkv.errors import PeerUnavailable
from raftkv.server.peer.context import Local
from raftkv.server.peer.handshake import Refused, check_hello, printable, read_hello


class PeerRequests:
    """HTTP client for requests to peers, with persistent connections."""

    def __init__(self, local: Local) -> None:
        self._local = local
        self._tried = 0
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            cookie_jar=aiohttp.DummyCookieJar(),
            auto_decompress=False,
        )

    @asynccontextmanager
    async def answered(
        self,
        peer: int,
        urls: Sequence[str],
        path: str,
        seconds: float,
        data: bytes | None = None,
        *,
        silence: float | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request (POST if there is ``data``, else GET) and yield a response with status 200 or 404.

        ``seconds`` limits the whole exchange, including reading the body inside the block. ``idle_seconds``
        limits the time without progress. Raises PeerUnavailable, after which the peer's next URL is used; the
        peer may have received the request.
        """
        url = urls[self._tried % len(urls)]
        method = "GET" if data is None else "POST"
        headers = self._local.hello(peer).headers()
        try:
            async with (
                asyncio.timeout(seconds) as whole,
                self._session.request(
                    method,
                    url + path,
                    headers=headers,
                    data=data,
                    allow_redirects=False,
                    ssl=self._local.calling,
                    timeout=aiohttp.ClientTimeout(connect=silence, sock_read=silence),
                ) as response,
            ):
                await self._check(peer, url, response)
                yield response
        except PeerUnavailable:
            self._tried += 1
            raise
        except TimeoutError:
            self._tried += 1
            waited = seconds if silence is None or whole.expired() else silence
            raise PeerUnavailable(f"{url}: no answer within {waited} s") from None
        except (aiohttp.ClientError, asyncio.IncompleteReadError, OSError) as error:
            self._tried += 1
            raise PeerUnavailable(f"{url}: {printable(str(error) or type(error).__name__, 200)}") from error

    async def close(self) -> None:
        """Close the connections."""
        await self._session.close()

    async def _check(self, peer: int, url: str, response: aiohttp.ClientResponse) -> None:
        if response.status == 404:
            return
        if response.status != 200:
            reason = printable((await response.content.read(200)).decode("ascii", "replace"), 200)
            raise PeerUnavailable(f"{url} answered {response.status}: {reason}")
        try:
            hello = read_hello(response.headers)
            check_hello(hello, self._local.cluster_id, self._local.member_id)
        except Refused as refused:
            raise PeerUnavailable(f"{url}: {refused.reason}") from refused
        if hello.source != peer:
            raise PeerUnavailable(f"{url} is member {hello.source:x}, not {peer:x}")

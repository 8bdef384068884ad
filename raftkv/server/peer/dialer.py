"""HTTP client for peer URLs, over TCP or a unix socket."""

import asyncio
import ssl
from typing import Any

import aiohttp
from aiohttp.client_exceptions import UnixClientConnectorError
from aiohttp.client_proto import ResponseHandler

from raftkv.server.runtime.gc import forget_frames
from raftkv.text.urls import UNIX_HOST, unix_path, uses_tls


class Dialer:
    """Sends requests to peers. With ``force_close``, no connection is used twice."""

    def __init__(self, *, force_close: bool = False) -> None:
        self._tcp = _session(aiohttp.TCPConnector(limit=0, force_close=force_close))
        self._unix = _session(_UnixConnector(limit=0, force_close=force_close))

    async def request(self, method: str, url: str, path: str, **options: Any) -> aiohttp.ClientResponse:
        """Request ``path`` from the peer at ``url``, with aiohttp's ``options`` and errors.

        The caller must release the response.
        """
        session = self._tcp
        if socket_file := unix_path(url):
            session = self._unix
            url = f"{'https' if uses_tls(url) else 'http'}://{socket_file.encode().hex()}.unix"
        try:
            return await session.request(method, url + path, allow_redirects=False, **options)
        except (aiohttp.ClientError, OSError, asyncio.CancelledError) as error:
            forget_frames(error)  # aiohttp keeps a failure to connect in a variable, which makes a cycle
            raise

    async def aclose(self) -> None:
        """Close all connections."""
        try:
            await self._tcp.close()
        finally:
            await self._unix.close()


def _session(connector: aiohttp.BaseConnector) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(
        connector=connector,
        timeout=aiohttp.ClientTimeout(total=None),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        skip_auto_headers=("Accept-Encoding",),
    )


class _UnixConnector(aiohttp.BaseConnector):
    """Connector for the socket whose path is in the host name, in hexadecimal.

    aiohttp's own ``UnixConnector`` serves a single path, and has no TLS.
    """

    async def _create_connection(
        self,
        req: aiohttp.ClientRequest,
        traces: object,
        timeout: object,  # noqa: ASYNC109 - aiohttp's signature; its caller applies the timeout
    ) -> ResponseHandler:
        loop = asyncio.get_running_loop()
        path = bytes.fromhex((req.url.raw_host or "").removesuffix(".unix")).decode()
        tls: dict[str, Any] = {}
        if req.is_ssl():
            context = req.ssl if isinstance(req.ssl, ssl.SSLContext) else ssl.create_default_context()
            tls = {"ssl": context, "server_hostname": UNIX_HOST}
        try:
            _, protocol = await loop.create_unix_connection(lambda: ResponseHandler(loop), path, **tls)
        except NotImplementedError:
            raise aiohttp.ClientConnectionError("this system has no unix sockets") from None
        except OSError as error:
            raise UnixClientConnectorError(path, req.connection_key, error) from error
        return protocol

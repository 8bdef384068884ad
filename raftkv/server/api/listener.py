"""The client listener, which serves HTTP/1.1, HTTP/2 and gRPC on the same port.

Each connection starts as a ``ProtocolDetector``, which reads until it can identify the protocol. It then
becomes an ``HttpConnection`` or an ``Http2Connection``. The listener limits the number of connections, the
size of request headers, and the time that a client may take to send them.
"""

import asyncio
import os
import resource
from collections.abc import Callable, Sequence
from contextlib import suppress
from socket import socket
from ssl import SSLContext
from typing import cast
from urllib.parse import urlsplit

from aiohttp import web

from raftkv.errors import ConfigError, NodeStopped
from raftkv.server.api.grpc.calls import is_grpc
from raftkv.server.api.grpc.connection import Http2Connection, StreamQuota
from raftkv.server.api.grpc.frames import PREFACE
from raftkv.server.api.grpc.headers import Headers
from raftkv.server.api.grpc.http2 import BudgetOf, Handler, Http2Requests, small_budget
from raftkv.server.api.grpc.stream import StartCall
from raftkv.server.api.http.connection import HttpConnection
from raftkv.server.api.http.fast_path import FastPathConnection, HeaderCache
from raftkv.server.api.limits import DEFAULT, ConnectionLimits
from raftkv.server.api.status import status_of
from raftkv.tls.acceptor import HANDSHAKE_SECONDS, TlsAcceptor, stop_accepting
from raftkv.tls.x509 import common_name

SWEEP_SECONDS = 1.0
STOP_SECONDS = 1.0
FLUSH_SECONDS = 0.1
"""Time for the last frames of an HTTP/2 connection to leave before it is aborted."""

BACKLOG = 1024

ACCEPTS_PER_ITERATION = 16
"""Connections accepted per loop iteration.

A uvloop server accepts only one, so each socket gets this many servers. Otherwise the last client of a burst
would wait one iteration for each client before it, and some iterations are long.
"""

HTTP_PORT = 80

RESERVED_FILES = 512
"""File descriptors that clients can never take, because a member exits if it cannot open its WAL.

They cover the WAL, the metrics listener, the peer listener (where unknown peers may hold 256) and all other
files.
"""


def connection_limit() -> int:
    """Return the number of client connections that the file descriptor limit allows."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(16, min(soft, 65_536) - RESERVED_FILES)


class ProtocolDetector(asyncio.Protocol):
    """A new connection whose protocol is not known yet."""

    def __init__(self, port: "ClientListener", now: float) -> None:
        self._listener = port
        self._data = b""
        self.opened = now
        self.transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, or abort it if there are too many."""
        # no isinstance: uvloop's transports do not derive from asyncio's
        self.transport = cast("asyncio.Transport", transport)
        if not self._listener.admit(self):
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Unregister the connection."""
        self._listener.forget(self)

    def data_received(self, data: bytes) -> None:
        """Buffer data until it identifies the protocol, then hand the connection over."""
        self._data += data
        if len(self._data) < len(PREFACE) and PREFACE.startswith(self._data):
            return
        self._listener.forget(self)
        assert self.transport is not None
        if self._data.startswith(PREFACE):
            self._listener.serve_http2(self.transport, self._data)
        else:
            self._listener.serve_http(self.transport, self._data)


class ClientListener:
    """Listens on the client URLs, and passes each HTTP request to ``handler``."""

    def __init__(
        self,
        handler: Handler,
        heads: HeaderCache | None = None,
        *,
        limits: ConnectionLimits = DEFAULT,
        calls: Callable[..., StartCall] | None = None,
        budget_of: BudgetOf | None = None,
        on_stop: Callable[[], None] = lambda: None,
    ) -> None:
        """Create a listener; ``start`` binds it.

        ``heads`` enables the HTTP/1.1 fast path. ``calls`` takes a gRPC call's headers and, as ``name``, the
        client certificate's common name; without it gRPC requests go to ``handler`` too. ``budget_of`` limits
        unread HTTP/2 request bodies. ``stop`` calls ``on_stop`` to end requests that would never finish.
        """
        self._handler = handler
        self._heads = heads
        self._limits = limits
        limit = connection_limit()  # more connections could leave no file descriptor for the WAL
        self._max_connections = min(limits.connections or limit, limit)
        self._handshake_seconds = min(limits.header_seconds, HANDSHAKE_SECONDS)
        self._servers: list[asyncio.Server] = []
        self._undecided: dict[ProtocolDetector, None] = {}
        self._http: web.Server | None = None
        self._calls = calls
        self._budget_of = budget_of or small_budget()
        self._on_stop = on_stop
        self._http2: dict[Http2Connection, None] = {}
        self._quota = StreamQuota(limits.calls)
        self._sweeper: asyncio.Task[None] | None = None
        self._acceptors: list[TlsAcceptor[ProtocolDetector]] = []

    def forget_heads(self) -> None:
        """Turn off the fast path for future connections."""
        self._heads = None

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """The bound addresses, as (host, port)."""
        bound = (one.getsockname()[:2] for server in self._servers for one in server.sockets)
        return list(dict.fromkeys(bound))

    @property
    def connections(self) -> int:
        """The number of open client connections."""
        http = len(self._http.connections) if self._http is not None else 0
        return len(self._undecided) + http + len(self._http2)

    async def start(
        self,
        urls: Sequence[str],
        flag: str = "listen-client-urls",
        *,
        tls: Callable[[], SSLContext] | None = None,
    ) -> None:
        """Listen on ``urls`` (``http://HOST:PORT``, or ``https`` with ``tls``).

        ``tls`` is called for every connection, so that renewed certificates take effect. Raises ConfigError,
        naming ``flag``, if a URL cannot be bound.
        """
        self._http = web.Server(self._serve, handler_cancellation=True)
        for url in urls:
            try:
                await self._listen(url, tls)
            except OSError as error:
                await self.stop()
                raise ConfigError(f"--{flag} {url}: {error.strerror or error}") from error
        self._sweeper = asyncio.create_task(self._sweep(), name="client-port-sweeper")

    async def _listen(self, url: str, tls: Callable[[], SSLContext] | None) -> None:
        loop = asyncio.get_running_loop()
        parts = urlsplit(url)
        accept: Callable[[], asyncio.Protocol] = self._new_detector
        if parts.scheme == "https" and tls is not None:
            accept = TlsAcceptor(tls, self._admit_before_tls, self._handshake_failed, self._handshake_seconds)
            self._acceptors.append(accept)
        port = HTTP_PORT if parts.port is None else parts.port
        server = await loop.create_server(accept, parts.hostname, port, backlog=BACKLOG)
        self._servers.append(server)
        for one in server.sockets * (ACCEPTS_PER_ITERATION - 1):
            same = socket(fileno=os.dup(one.fileno()))
            self._servers.append(await loop.create_server(accept, sock=same, backlog=BACKLOG))

    async def stop(self, seconds: float = STOP_SECONDS) -> None:
        """Stop accepting, give requests in flight up to ``seconds`` to finish, then close all connections."""
        await stop_accepting(self._servers)
        if self._sweeper is not None:
            self._sweeper.cancel()
            with suppress(asyncio.CancelledError):
                await self._sweeper
        for acceptor in self._acceptors:
            await acceptor.end()
        for waiting in list(self._undecided):
            if waiting.transport is not None:
                waiting.transport.abort()
        for connection in list(self._http2):
            connection.drain()
        self._on_stop()
        if self._http is not None:
            self._http.pre_shutdown()
            await asyncio.gather(self._http.shutdown(seconds), self._end_http2(seconds))
        for server in self._servers:
            await server.wait_closed()
        self._servers.clear()

    async def _end_http2(self, seconds: float) -> None:
        """Wait up to ``seconds`` for HTTP/2 calls to finish, then end the remaining ones."""
        await self._wait_http2_closed(seconds)
        for connection in list(self._http2):
            connection.interrupt(status_of(NodeStopped()))
        await self._wait_http2_closed(FLUSH_SECONDS)
        for connection in list(self._http2):
            connection.abort()
            await connection.closed.wait()

    async def _wait_http2_closed(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self._http2:
                    await next(iter(self._http2)).closed.wait()

    # ---------------------------------------------------------------- new connections

    def admit(self, connection: ProtocolDetector) -> bool:
        """Register a new connection, or return False if there are too many."""
        if connection not in self._undecided and self.connections >= self._max_connections:
            self._limits.on_reject("max-connections")
            return False
        self._undecided[connection] = None
        return True

    def forget(self, connection: ProtocolDetector) -> None:
        """Unregister a connection that has closed or whose protocol is now known."""
        self._undecided.pop(connection, None)

    def _new_detector(self) -> ProtocolDetector:
        return ProtocolDetector(self, asyncio.get_running_loop().time())

    def _admit_before_tls(self) -> ProtocolDetector | None:
        """Register a connection before its TLS handshake and return it, or None if there are too many."""
        connection = self._new_detector()
        return connection if self.admit(connection) else None

    def _handshake_failed(self, connection: ProtocolDetector) -> None:
        """Unregister a connection whose TLS handshake failed or timed out."""
        if asyncio.get_running_loop().time() - connection.opened >= self._handshake_seconds:
            self._limits.on_reject("max-header-seconds")
        self.forget(connection)

    def serve_http(self, transport: asyncio.Transport, data: bytes) -> None:
        """Serve a connection as HTTP/1.1, starting with ``data``, which has already been received."""
        assert self._http is not None
        loop = asyncio.get_running_loop()
        if self._heads is None:
            connection = HttpConnection(self._http, loop, self._limits)
        else:
            connection = FastPathConnection(self._http, loop, self._limits, self._heads)
        transport.set_protocol(connection)
        connection.connection_made(transport)
        connection.data_received(data)

    def serve_http2(self, transport: asyncio.Transport, data: bytes) -> None:
        """Serve a connection as HTTP/2, starting with ``data``, which has already been received."""
        loop = asyncio.get_running_loop()
        certificate = transport.get_extra_info("peercert")
        name = common_name(certificate) if certificate else None
        requests = Http2Requests(self._handler, self._limits, self._budget_of)

        def begin(headers: Headers) -> StartCall:
            if self._calls is not None and is_grpc(headers):
                return self._calls(headers, name=name)
            return requests.begin(headers)

        connection = Http2Connection(
            begin, lambda gone: self._http2.pop(gone, None), loop.time, self._limits, self._quota
        )
        self._http2[connection] = None
        transport.set_protocol(connection)
        connection.connection_made(transport)
        connection.data_received(data)

    # ---------------------------------------------------------------- requests and timeouts

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Run the handler for an HTTP/1.1 request that aiohttp has parsed."""
        connection = request.protocol
        assert isinstance(connection, HttpConnection)
        connection.waiting_since = None
        connection.serving = True
        try:
            return await self._handler(request)
        finally:
            connection.serving = False

    async def _sweep(self) -> None:
        """Close connections that are idle or too slow to send their headers. Runs until cancelled."""
        now = asyncio.get_running_loop().time
        while True:
            await asyncio.sleep(SWEEP_SECONDS)
            for undecided in list(self._undecided):
                if now() - undecided.opened > self._limits.header_seconds and undecided.transport is not None:
                    self._limits.on_reject("max-header-seconds")
                    undecided.transport.abort()
            assert self._http is not None
            for connection in self._http.connections:
                assert isinstance(connection, HttpConnection)
                connection.sweep(now())
            for http2 in list(self._http2):
                http2.sweep()

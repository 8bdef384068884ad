"""The port clients connect to: one for HTTP/1.1, and for HTTP/2 with or without gRPC.

Each connection starts as a ``FirstBytes``, which waits until it can tell the protocol. HTTP/1.1 goes on
as an ``HttpConnection``, HTTP/2 as an ``Http2Connection``. The number of connections, the size of heads,
and the time a request may take to come in are bounded here.
"""

import asyncio
import os
import resource
from collections.abc import Callable, Sequence
from contextlib import suppress
from socket import socket
from ssl import SSLContext
from typing import Any, cast
from urllib.parse import urlsplit

from aiohttp import web

from raftkv.errors import ConfigError, NodeStopped
from raftkv.server.api.grpc.calls import is_grpc
from raftkv.server.api.grpc.connection import Http2Connection, Room
from raftkv.server.api.grpc.frames import PREFACE
from raftkv.server.api.grpc.headers import Headers
from raftkv.server.api.grpc.http2 import BudgetOf, Handler, Http2Requests, one_budget
from raftkv.server.api.grpc.stream import Begin
from raftkv.server.api.http.connection import HttpConnection
from raftkv.server.api.http.fast_path import KnownHeads
from raftkv.server.api.limits import DEFAULT, ConnectionLimits
from raftkv.server.api.status import status_of
from raftkv.tls.acceptor import HANDSHAKE_SECONDS, Handshakes, accept_no_more
from raftkv.tls.x509 import common_name

SWEEP_SECONDS = 1.0
STOP_SECONDS = 1.0
FLUSH_SECONDS = 0.1
"""Time for the last frames of an HTTP/2 connection to leave before it is aborted."""

BACKLOG = 1024

ACCEPTED_PER_TURN = 16
"""How many new connections a turn of the loop takes. A server of uvloop takes one, so there are as many
servers on each socket: else the last of many clients would wait as many turns, and some turns are long."""

HTTP_PORT = 80

RESERVED_FILES = 512
"""Files kept for the log, those who watch, the peer port, where strangers may hold 256, and all else that is
no client. Without one left for its log a member ends."""


def connection_limit() -> int:
    """Return how many client connections this process can take without starving its own files."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(16, min(soft, 65_536) - RESERVED_FILES)


class FirstBytes(asyncio.Protocol):
    """A connection that has not said yet which protocol it speaks."""

    def __init__(self, port: "ClientPort", now: float) -> None:
        self._port = port
        self._data = b""
        self.opened = now
        self.transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the first bytes, unless there are too many connections."""
        # no isinstance: uvloop's transports do not derive from asyncio's
        self.transport = cast("asyncio.Transport", transport)
        if not self._port.admit(self):
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget the connection."""
        self._port.forget(self)

    def data_received(self, data: bytes) -> None:
        """Collect bytes until they tell the protocol, then hand over."""
        self._data += data
        if len(self._data) < len(PREFACE) and PREFACE.startswith(self._data):
            return
        self._port.forget(self)
        assert self.transport is not None
        if self._data.startswith(PREFACE):
            self._port.serve_http2(self.transport, self._data)
        else:
            self._port.serve_http(self.transport, self._data)


class ClientPort:
    """Listens on the client URLs and hands each request to ``handler``."""

    def __init__(
        self,
        handler: Handler,
        heads: KnownHeads | None = None,
        *,
        limits: ConnectionLimits = DEFAULT,
        calls: Callable[..., Begin] | None = None,
        budget_of: BudgetOf | None = None,
        on_stop: Callable[[], None] = lambda: None,
    ) -> None:
        """``heads`` has the requests that need not go through aiohttp's server; without it all do.

        ``calls`` takes the headers of a gRPC call, and as ``name`` whose certificate was shown, if any;
        without it those go to ``handler`` too. ``budget_of`` bounds unread request bodies over HTTP/2.
        ``on_stop`` is called by ``stop``, to end the requests that would never finish.
        """
        self._handler = handler
        self._heads = heads
        self._limits = limits
        most = connection_limit()  # more would leave the log without files, and end this member
        self._max_connections = min(limits.connections or most, most)
        self._handshake_seconds = min(limits.head_seconds, HANDSHAKE_SECONDS)
        self._servers: list[asyncio.Server] = []
        self._undecided: dict[FirstBytes, None] = {}
        self._http: web.Server | None = None
        self._calls = calls
        self._budget_of = budget_of or one_budget()
        self._on_stop = on_stop
        self._http2: dict[Http2Connection, None] = {}
        self._room = Room(limits.calls)
        self._sweeper: asyncio.Task[None] | None = None
        self._handshakes: list[Handshakes[FirstBytes]] = []

    def forget_heads(self) -> None:
        """Let aiohttp's server answer everything on connections to come."""
        self._heads = None

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """The addresses bound, as (host, port)."""
        bound = (one.getsockname()[:2] for server in self._servers for one in server.sockets)
        return list(dict.fromkeys(bound))

    @property
    def connections(self) -> int:
        """How many clients are connected."""
        http = len(self._http.connections) if self._http is not None else 0
        return len(self._undecided) + http + len(self._http2)

    async def start(
        self,
        urls: Sequence[str],
        flag: str = "listen-client-urls",
        *,
        tls: Callable[[], SSLContext] | None = None,
    ) -> None:
        """Listen on ``urls`` (``http://HOST:PORT``, with ``tls`` also ``https``), which ``flag`` gave.

        ``tls`` is asked for what each connection needs: certificates may be renewed.
        Raises ConfigError if one can't be bound.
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
        accept: Callable[[], asyncio.Protocol] = self._first_bytes
        if parts.scheme == "https" and tls is not None:
            accept = Handshakes(tls, self._admitted, self._unsafe, self._handshake_seconds)
            self._handshakes.append(accept)
        port = HTTP_PORT if parts.port is None else parts.port
        server = await loop.create_server(accept, parts.hostname, port, backlog=BACKLOG)
        self._servers.append(server)
        for one in server.sockets * (ACCEPTED_PER_TURN - 1):
            same = socket(fileno=os.dup(one.fileno()))
            self._servers.append(await loop.create_server(accept, sock=same, backlog=BACKLOG))

    async def stop(self, seconds: float = STOP_SECONDS) -> None:
        """Accept no more, let requests under way finish for up to ``seconds``, then close everything."""
        await accept_no_more(self._servers)
        if self._sweeper is not None:
            self._sweeper.cancel()
            with suppress(asyncio.CancelledError):
                await self._sweeper
        for handshakes in self._handshakes:
            await handshakes.end()
        for waiting in list(self._undecided):
            if waiting.transport is not None:
                waiting.transport.abort()
        for connection in list(self._http2):
            connection.leave()
        self._on_stop()
        if self._http is not None:
            self._http.pre_shutdown()
            await asyncio.gather(self._http.shutdown(seconds), self._end_http2(seconds))
        for server in self._servers:
            await server.wait_closed()
        self._servers.clear()

    async def _end_http2(self, seconds: float) -> None:
        """Wait until all calls over HTTP/2 are answered, and end those that are not in time."""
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

    # ---------------------------------------------------------------- for FirstBytes

    def admit(self, connection: FirstBytes) -> bool:
        """Count a new connection in, or return False if there are too many."""
        if connection not in self._undecided and self.connections >= self._max_connections:
            self._limits.refuse("max-connections")
            return False
        self._undecided[connection] = None
        return True

    def forget(self, connection: FirstBytes) -> None:
        """Count a connection out that is closed or has told its protocol."""
        self._undecided.pop(connection, None)

    def _first_bytes(self) -> FirstBytes:
        return FirstBytes(self, asyncio.get_running_loop().time())

    def _admitted(self) -> FirstBytes | None:
        """Return a connection that is counted before it has shaken hands, None if there are too many."""
        connection = self._first_bytes()
        return connection if self.admit(connection) else None

    def _unsafe(self, connection: FirstBytes) -> None:
        """Count a connection out that has not shaken hands."""
        if asyncio.get_running_loop().time() - connection.opened >= self._handshake_seconds:
            self._limits.refuse("max-header-seconds")
        self.forget(connection)

    def serve_http(self, transport: asyncio.Transport, data: bytes) -> None:
        """Let a connection go on as HTTP/1.1; ``data`` has come in already."""
        assert self._http is not None
        connection = HttpConnection(self._http, asyncio.get_running_loop(), self._heads, self._limits)
        transport.set_protocol(connection)
        connection.connection_made(transport)
        connection.data_received(data)

    def serve_http2(self, transport: asyncio.Transport, data: bytes) -> None:
        """Let a connection go on as HTTP/2; ``data`` has come in already."""
        loop = asyncio.get_running_loop()
        certificate = transport.get_extra_info("peercert")
        name = common_name(certificate) if certificate else None
        requests = Http2Requests(self._handler, self._limits, self._budget_of)

        def begin(headers: Headers) -> Begin:
            if self._calls is not None and is_grpc(headers):
                return self._calls(headers, name=name)
            return requests.begin(headers)

        connection = Http2Connection(
            begin, lambda gone: self._http2.pop(gone, None), loop.time, self._limits, self._room
        )
        self._http2[connection] = None
        transport.set_protocol(connection)
        connection.connection_made(transport)
        connection.data_received(data)

    # ----------------------------------------------------------------

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        connection: Any = request.protocol
        connection.waiting_since = None
        connection.serving = True
        try:
            return await self._handler(request)
        finally:
            connection.serving = False

    async def _sweep(self) -> None:
        """Close what takes too long to say what it wants."""
        now = asyncio.get_running_loop().time
        while True:
            await asyncio.sleep(SWEEP_SECONDS)
            for undecided in list(self._undecided):
                if now() - undecided.opened > self._limits.head_seconds and undecided.transport is not None:
                    self._limits.refuse("max-header-seconds")
                    undecided.transport.abort()
            assert self._http is not None
            for connection in self._http.connections:
                assert isinstance(connection, HttpConnection)
                connection.sweep(now())
            for http2 in list(self._http2):
                http2.sweep()

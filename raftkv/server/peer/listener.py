"""Connection limits and idle timeouts of the peer port."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from aiohttp import web

from raftkv.raft import NO_NODE
from raftkv.server.runtime.gc import forget_cancellation
from raftkv.server.runtime.sockets import reserved_files
from raftkv.trace import Emit, PeerRefused, discard

KEEP_ALIVE_SECONDS: Final = 10.0
LINGERING_SECONDS: Final = 1.0

WARNING_SECONDS: Final = 60.0
"""Minimum interval between two warnings that the port is full."""

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


def connection_limit() -> int:
    """Return the number of connections beyond which further ones are aborted: at most 256."""
    return reserved_files() // 2


class Listener(web.Server):
    """aiohttp's server, with a connection limit and a timeout for the headers of the first request."""

    def __init__(self, handler: Handler, first_request_seconds: float, emit: Emit = discard) -> None:
        super().__init__(
            self._reporting_errors(handler),
            access_log=None,
            auto_decompress=False,
            handler_cancellation=True,
            keepalive_timeout=KEEP_ALIVE_SECONDS,
            lingering_time=LINGERING_SECONDS,
            logger=_quiet_logger(),
        )
        self._first_request_seconds = first_request_seconds
        self._max_connections = connection_limit()
        self._emit = emit
        self._next_warning = 0.0
        self._timeouts: dict[web.RequestHandler, asyncio.TimerHandle] = {}
        self._in_tls_handshake: dict[web.RequestHandler, None] = {}

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        """Accept a connection, or abort it if there are too many."""
        self._in_tls_handshake.pop(handler, None)
        super().connection_made(handler, transport)
        if len(self.connections) > self._max_connections:
            self._warn_that_full()
            transport.abort()
        else:
            later = asyncio.get_running_loop().call_later
            self._timeouts[handler] = later(self._first_request_seconds, transport.abort)

    def begin(self) -> web.RequestHandler | None:
        """Reserve a handler for a TLS handshake; None if there are too many connections."""
        if len(self.connections) + len(self._in_tls_handshake) >= self._max_connections:
            self._warn_that_full()
            return None
        handler = self()
        self._in_tls_handshake[handler] = None
        return handler

    def forget(self, handler: web.RequestHandler) -> None:
        """Release the reservation of a TLS handshake that has failed."""
        if handler in self._in_tls_handshake:
            del self._in_tls_handshake[handler]
            handler.connection_lost(None)  # until then, it is in a cycle with its parser

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        """Cancel the timeout of a closed connection."""
        self._cancel_timeout(handler)
        super().connection_lost(handler, exc)

    def _warn_that_full(self) -> None:
        if (now := asyncio.get_running_loop().time()) >= self._next_warning:
            self._next_warning = now + WARNING_SECONDS
            self._emit(
                PeerRefused(NO_NODE, f"the peer port is full, with {self._max_connections} connections")
            )

    def _cancel_timeout(self, handler: web.RequestHandler) -> None:
        if (timer := self._timeouts.pop(handler, None)) is not None:
            timer.cancel()

    def _reporting_errors(self, handler: Handler) -> Handler:
        """Wrap a handler so that an internal error reaches the event loop's exception handler."""

        async def reporting(request: web.BaseRequest) -> web.StreamResponse:
            if request.protocol in self._timeouts:  # the first request; its task serves the whole connection
                request.task.add_done_callback(forget_cancellation)
            self._cancel_timeout(request.protocol)
            try:
                return await handler(request)
            except OSError:  # the connection closed while the response was being written
                raise
            except Exception as error:
                context = {"message": "a request to the peer port failed", "exception": error}
                asyncio.get_running_loop().call_exception_handler(context)
                raise

        return reporting


def _quiet_logger() -> logging.Logger:
    """Return a logger that keeps aiohttp from printing a traceback for each malformed request."""
    return logging.Logger("raftkv.server.peer.http", logging.CRITICAL)  # outside the application's hierarchy

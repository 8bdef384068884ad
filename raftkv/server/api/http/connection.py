"""A client's HTTP/1.1 connection: aiohttp's request handler, with the limits that aiohttp lacks.

aiohttp parses each request and passes it to the listener's handler. This module limits the total size of a
request's head (its request line and headers) and the time to receive it, the requests that are pipelined, and
the time for which a response may stay unread. It also paces the reading of large bodies, so that they do not
starve other clients.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Any, Protocol, cast

from aiohttp import StreamReader, web
from aiohttp.http_exceptions import LineTooLong

from raftkv.server.api.http import replies
from raftkv.server.api.limits import ConnectionLimits
from raftkv.server.runtime.gc import forget_cancellation, forget_frames

IDLE_SECONDS = 3600.0
"""A connection without requests is closed after this long."""

LINGER_SECONDS = 5.0
"""How long the rest of a body is discarded after an early response, before the connection is closed."""

UNPACED_BYTES = 256 * 1024
"""Bytes of a request that are read at full speed.

This covers an oversized head too: if it were left unread, its client would never see the error response.
"""

PACED_CHUNK_BYTES = 32 * 1024
"""Beyond ``UNPACED_BYTES``, reading pauses after each chunk of at least this size until a time slice."""

MAX_PIPELINED_BYTES = 1024 * 1024
"""Bytes of further requests that are read while one is served. Beyond this, reading waits for its end."""

END_OF_HEAD = b"\r\n\r\n"
INVALID_HEAD = b"\0\r\n\r\n"
"""Makes aiohttp's parser reject a head, at whatever position it is inserted."""

_log = logging.getLogger("raftkv.api")


class RequestHead(Protocol):
    """The path and headers of a request, which decide its route and whether it is allowed."""

    @property
    def raw_path(self) -> str:
        """The request target as the client sent it."""

    @property
    def headers(self) -> Mapping[str, str]:
        """The headers, with case-insensitive names."""


class HttpConnection(web.RequestHandler):
    """An HTTP/1.1 connection on which aiohttp serves every request.

    ``waiting_since`` is the time at which an incomplete head began to arrive. The listener clears it, and
    sets ``serving`` to the request's body, while it runs the handler. The handler of a WebSocket may set
    ``on_data``, which gets the size of all data that arrives.
    """

    def __init__(
        self, manager: web.Server, loop: asyncio.AbstractEventLoop, limits: ConnectionLimits
    ) -> None:
        super().__init__(
            manager,
            loop=loop,
            keepalive_timeout=IDLE_SECONDS,
            access_log=None,  # type: ignore[arg-type]  # None is how aiohttp's own server turns it off
            logger=_log,
            max_line_size=limits.header_bytes,
            max_field_size=limits.header_bytes,
            lingering_time=LINGER_SECONDS,
            auto_decompress=False,
        )
        self.limits = limits
        self.now = loop.time
        self.waiting_since: float | None = None
        self.serving: StreamReader | None = None
        self.on_data: Callable[[int], None] | None = None
        self._is_websocket = False
        self._pipelined_bytes = 0
        self._output: asyncio.Transport | None = None  # aiohttp forgets its transport when it starts to close
        self._unsent = (0, 0.0)  # the size of the write buffer, and since when it has had that size
        self._pending_bytes = 0  # passed to aiohttp since it was last known to be idle
        self._head = b""  # the head at the start of those bytes
        self._head_size: int | None = 0  # bytes of the current head so far; None once it has ended
        self._head_tail = b""  # its last bytes, since END_OF_HEAD may span two chunks
        self._unread: StreamReader | None = None  # a body that was still arriving when it was answered
        self._is_paced = False  # reading is paused until the next time slice

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start to serve requests."""
        if transport.get_extra_info("sslcontext") is None:  # the buffer of TLS does not show the progress
            self._output = cast("asyncio.Transport", transport)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Drop an unread body, which refers to this connection."""
        self._unread = None
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Check the head's size, pass the data to aiohttp's parser, and pace a large body."""
        if self.on_data is not None:
            self.on_data(len(data))
        elif self.serving is not None and self.serving.is_eof() and not self._is_websocket:
            self._pipelined_bytes += len(data)
            if self._pipelined_bytes > MAX_PIPELINED_BYTES:
                self._pause()
        is_body = self.serving is not None or (self._unread is not None and not self._unread.is_eof())
        if data and not is_body:  # aiohttp calls this without data to resume parsing
            if self._is_head_too_long(data):
                self.limits.on_reject("max-header-bytes")
                data = INVALID_HEAD
            if self.waiting_since is None:
                self.waiting_since = self.now()
        if not self._pending_bytes:
            self._head = data[: data.find(END_OF_HEAD) + len(END_OF_HEAD)]
        self._pending_bytes += len(data)
        begin = self.now()
        super().data_received(data)
        scheduler = self.limits.scheduler
        if self._pending_bytes > UNPACED_BYTES and len(data) >= PACED_CHUNK_BYTES and scheduler is not None:
            self._is_paced = True
            self._pause()
            scheduler.charge(self.now() - begin)
            scheduler.turn().add_done_callback(self._end_pause)

    def set_parser(self, *args: Any, **kwargs: Any) -> None:
        """Note that aiohttp turns the connection into a WebSocket."""
        self._is_websocket = True
        super().set_parser(*args, **kwargs)  # the arguments differ between aiohttp versions

    def sweep(self, now: float) -> None:
        """Abort the connection if its client is too slow to send a head, or to read. Called once a second."""
        if self.waiting_since is not None and now - self.waiting_since > self.limits.header_seconds:
            self.limits.on_reject("max-header-seconds")
            self._abort()
        elif self._output is not None and self._is_response_unread(self._output, now):
            self.limits.on_reject("max-write-seconds")
            self._output.abort()

    def _is_response_unread(self, output: asyncio.Transport, now: float) -> bool:
        """Return whether the rest of a response has been stuck too long. A handler times its own writes."""
        size = output.get_write_buffer_size() if self.serving is None else 0
        if size != self._unsent[0]:
            self._unsent = size, now
        return size > 0 and now - self._unsent[1] > self.limits.write_seconds

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send a response, and reset ``_pending_bytes`` if aiohttp holds nothing of a further request."""
        self._unread = None if request.content.is_eof() or self.transport is None else request.content
        if self._unread is not None:  # aiohttp waits for the rest, and is cancelled if the client leaves
            request.task.remove_done_callback(forget_cancellation)  # the task serves the whole connection
            request.task.add_done_callback(forget_cancellation)
        pipelined_bytes, self._pipelined_bytes = self._pipelined_bytes, 0
        if pipelined_bytes > MAX_PIPELINED_BYTES:
            self._end_pause(None)
        finished = await super().finish_response(request, resp, start_time)
        line = f"{request.method} {request.raw_path} HTTP/1.1\r\n".encode("utf-8", "surrogateescape")
        is_complete = request.content.is_eof() and self._head.startswith(line)
        size = len(self._head) + (request.content_length or 0) if is_complete and resp.keep_alive else None
        if self._pending_bytes == size:
            self._pending_bytes = 0
        return finished

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer malformed HTTP with one line of text. The base class logs and answers internal errors."""
        if isinstance(exc, LineTooLong):
            self.limits.on_reject("max-header-bytes")
        if status >= 500:
            return super().handle_error(request, status, exc, message)
        forget_frames(exc)
        return replies.bare_error(status, "Bad Request")

    def resume_reading(self, *args: Any, **kwargs: Any) -> None:
        """Resume reading at aiohttp's request, unless the connection is waiting for a time slice."""
        super().resume_reading(*args, **kwargs)  # the arguments differ between aiohttp versions
        if self._is_paced:
            self._pause()

    def _is_head_too_long(self, data: bytes) -> bool:
        """Return whether ``data`` takes the current head over the limit; aiohttp limits only its lines."""
        if self.waiting_since is None:
            self._head_size, self._head_tail = 0, b""
        if self._head_size is None:
            return False
        end = data.find(END_OF_HEAD)
        size = self._head_size + (len(data) if end < 0 else end)
        is_complete = end >= 0 or END_OF_HEAD in self._head_tail + data[: len(END_OF_HEAD)]
        is_too_long = size > self.limits.header_bytes
        self._head_size = None if is_complete or is_too_long else size
        self._head_tail = (self._head_tail + data[-len(END_OF_HEAD) :])[-len(END_OF_HEAD) :]
        return is_too_long

    def _end_pause(self, _: object) -> None:
        """Resume reading, unless too much is pipelined, or aiohttp has paused it too."""
        self._is_paced = False
        is_paused = getattr(self, "_reading_paused", False) or getattr(self, "_buffer_paused", False)
        if self.transport is not None and not is_paused and self._pipelined_bytes <= MAX_PIPELINED_BYTES:
            self.transport.resume_reading()

    def _pause(self) -> None:
        if self.transport is not None:
            self.transport.pause_reading()

    def _abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()

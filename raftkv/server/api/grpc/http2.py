"""Requests over HTTP/2 that are not gRPC: an adapter from one stream to the handler that serves HTTP/1.1.

aiohttp has no HTTP/2, but its requests and responses only need a protocol, a body to read and a writer.
This module supplies the three, so routing, authorization, CORS and the host check exist once.
"""

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import Any, Final, cast

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import HttpVersion, RawRequestMessage
from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

from raftkv.errors import TooManyRequests
from raftkv.server.api.decoding import FREE_BYTES, BodyBudget
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import ErrorCode
from raftkv.server.api.grpc.headers import Headers
from raftkv.server.api.grpc.stream import DiscardReceiver, Receiver, StartCall, Stream
from raftkv.server.api.http import replies
from raftkv.server.api.limits import ConnectionLimits
from raftkv.server.api.status import Status
from raftkv.server.api.stream_scope import ClientGone
from raftkv.server.runtime.gc import forget_cancellation, forget_frames

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

BudgetOf = Callable[[str, str], BodyBudget]
"""Returns the budget for a request's unread body, given its method and raw path."""

Slot = Callable[[], AbstractAsyncContextManager[None]]

HTTP_2: Final = HttpVersion(2, 0)

MAX_FIELDS: Final = 128
"""Headers of one request, as over HTTP/1.1; with more the stream is reset."""

MAX_ENDPOINT_REQUESTS: Final = 16
"""Concurrent requests outside ``/v3/`` on one connection; more wait.

They need no token, and each ``/metrics`` costs CPU time and holds its text until the client reads it.
"""

LINGER_SECONDS: Final = 1.0
"""How long the rest of a request is discarded after an early response, before the stream is reset.

curl 7.88 loses a response if the reset follows it immediately.
"""

UNREAD_BYTES: Final = 1 << 20
"""Size of the budget from ``small_budget``; a body that does not fit is discarded."""

PSEUDO_HEADERS: Final = frozenset({":method", ":scheme", ":authority", ":path"})
CONNECTION_HEADERS: Final = frozenset(
    {"connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"}
)
"""Not allowed in HTTP/2 (RFC 9113 §8.2.2)."""

_NAME: Final = re.compile(r"[-!#$%&'*+.^_`|~0-9a-z]+")
_METHOD: Final = re.compile(_NAME.pattern, re.IGNORECASE | re.ASCII)
_PATH: Final = re.compile(r"/[^\0- \x7f]*|\*")
_LENGTH: Final = re.compile(r"[0-9]{1,18}")
_CONTROL: Final = re.compile(r"[\0-\x08\n-\x1f\x7f]")

_log = logging.getLogger("raftkv.api")


def small_budget() -> BudgetOf:
    """Return a single small budget for all requests, for a listener whose handler reads no bodies."""
    budget = BodyBudget(UNREAD_BYTES)
    return lambda method, path: budget


class Http2Requests:
    """Starts the requests of one connection."""

    def __init__(self, handler: Handler, limits: ConnectionLimits, budget_of: BudgetOf) -> None:
        self._handler = handler
        self._limits = limits
        self._budget_of = budget_of
        self._endpoint_slots = asyncio.Semaphore(MAX_ENDPOINT_REQUESTS)
        self._starting = asyncio.Lock()

    def begin(self, headers: Headers) -> StartCall:
        """Return a function that starts a request with these headers on a stream, any number of times."""
        if not (_has_valid_fields(headers) and _has_valid_target(headers)):
            return _reset_malformed
        message = _message_of(headers)
        is_endpoint = not message.path.startswith(("/v3/", "/v3beta/"))
        budget = self._budget_of(message.method, message.path)
        slot = self._endpoint_slot if is_endpoint else nullcontext
        return partial(Exchange, self._handler, self._limits, message, budget, slot=slot)

    @asynccontextmanager
    async def _endpoint_slot(self) -> AsyncIterator[None]:
        """Hold one of the ``MAX_ENDPOINT_REQUESTS`` slots. One request starts per loop iteration."""
        async with self._endpoint_slots:
            async with self._starting:
                await asyncio.sleep(0)
            yield


def _has_valid_fields(headers: Headers) -> bool:
    """Check the names and values of a request's headers against RFC 9113 §8.2."""
    if len(headers.fields) > MAX_FIELDS or any(_CONTROL.search(value) for _, value in headers.fields):
        return False
    names = [name for name, _ in headers.fields]
    pseudo = len(PSEUDO_HEADERS.intersection(names))  # each occurs once, before all other headers
    if not all(_NAME.fullmatch(name) and name not in CONNECTION_HEADERS for name in names[pseudo:]):
        return False
    if names.count("host") > 1 or names.count("content-length") > 1:
        return False
    has_valid_length = _LENGTH.fullmatch(headers.get("content-length", "0")) is not None
    return has_valid_length and headers.get("te", "trailers") == "trailers"


def _has_valid_target(headers: Headers) -> bool:
    """Check that a request has a method, a path, a scheme and exactly one host (RFC 9113 §8.3.1)."""
    method, path, scheme = (headers.get(name, "") for name in (":method", ":path", ":scheme"))
    hosts = {headers[name].lower() for name in (":authority", "host") if name in headers}
    return bool(_METHOD.fullmatch(method) and _PATH.fullmatch(path) and scheme) and len(hosts) == 1


def _reset_malformed(stream: Stream) -> Receiver:
    stream.reset(ErrorCode.PROTOCOL_ERROR)
    return DiscardReceiver()


def _message_of(headers: Headers) -> RawRequestMessage:
    """Return the request as aiohttp's parser would give it; ``:authority`` becomes ``Host``."""
    fields = CIMultiDict((name, value) for name, value in headers.fields if name not in PSEUDO_HEADERS)
    fields.setdefault("Host", headers.get(":authority", ""))
    path, _, query = headers[":path"].partition("?")
    return RawRequestMessage(
        method=headers[":method"],
        path=headers[":path"],
        version=HTTP_2,
        headers=CIMultiDictProxy(fields),
        raw_headers=(),
        should_close=False,
        compression=None,
        upgrade=False,
        chunked=False,
        url=URL.build(path=path, query_string=query, encoded=True),
    )


class Body:
    """A request body with the methods of aiohttp's ``StreamReader`` that the ``body`` module uses.

    The client's window opens only as the handler reads. Unread bytes count against ``budget``.
    """

    def __init__(self, stream: Stream, budget: BodyBudget) -> None:
        self._stream = stream
        self._budget = budget
        self._unread = bytearray()
        self._counted = 0
        self._error: TooManyRequests | None = None
        self._changed = asyncio.Event()

    def feed(self, data: bytes) -> None:
        """Add bytes, or none at the end of the body, and wake the reader."""
        if self._error is None:
            self._unread += data
            more = max(0, len(self._unread) - FREE_BYTES) - self._counted
            try:
                if more:
                    self._budget.reserve(more)
                    self._counted += more
            except TooManyRequests as error:
                self._error = error
                self.release()
        self._changed.set()

    def release(self) -> None:
        """Drop the unread bytes and return them to the budget."""
        self._unread.clear()
        self._budget.held -= self._counted
        self._counted = 0

    def is_eof(self) -> bool:
        """Return whether the client has sent the whole body."""
        return self._stream.is_ended

    def exception(self) -> BaseException | None:
        """Return the error that reading will raise, if any."""
        return self._error

    def read_nowait(self) -> bytes:
        """Return the unread bytes. Raises TooManyRequests if some did not fit into the budget."""
        if self._error is not None:
            raise self._error
        data = bytes(self._unread)
        self.release()
        self._stream.consumed(len(data))
        return data

    async def readany(self) -> bytes:
        """Wait for more bytes and return them; empty at the end of the body."""
        while not (data := self.read_nowait()) and not self.is_eof():
            self._changed.clear()
            await self._changed.wait()
        return data


class ResponseWriter(AbstractStreamWriter):
    """Writes one of aiohttp's responses as HEADERS and DATA frames."""

    def __init__(self, stream: Stream, write_seconds: float) -> None:
        self._stream = stream
        self._write_seconds = write_seconds
        self._is_intact = True
        self.is_complete = False

    def reset(self, code: ErrorCode) -> None:
        """End the stream, with ``code`` unless the response is complete. Later writes raise."""
        self._is_intact = False
        if self.is_complete:
            self._stream.release()
        else:
            self._stream.reset(code)

    async def write_headers(self, status_line: str, headers: Mapping[str, str]) -> None:
        """Send the status and the headers."""
        self._check_intact()
        fields = [
            (":status", status_line.split()[1]),
            *((name.lower(), value) for name, value in headers.items()),
        ]
        self._stream.begin(
            b"".join(frames.header(*field) for field in fields if field[0] not in CONNECTION_HEADERS)
        )

    async def write(self, chunk: bytes | bytearray | memoryview) -> None:
        """Send a part of the body as flow control allows. The handler sets the timeout."""
        await self._send(bytes(chunk), None)

    async def write_eof(self, chunk: bytes = b"") -> None:
        """Send the rest of the body and end the stream. Raises ClientGone if the client does not read."""
        await self._send(chunk, self._write_seconds)
        self.is_complete = True
        self._stream.finish()

    async def _send(self, data: bytes, seconds: float | None) -> None:
        self._check_intact()
        self._is_intact = False  # stays False if cancelled: nothing may follow half a message
        await self._stream.send((data,), seconds)
        self._is_intact = True

    def _check_intact(self) -> None:
        if not self._is_intact:
            raise ConnectionResetError("the response was interrupted")

    async def drain(self) -> None:
        """Do nothing: ``write`` buffers nothing."""

    def enable_chunking(self) -> None:
        """Do nothing: DATA frames replace chunks."""

    def enable_compression(self, encoding: str = "deflate", strategy: int | None = None) -> None:
        """Fail: no handler compresses its response."""
        raise AssertionError("responses are not compressed")


class StreamTransport:
    """A stream as a handler's ``request.transport``: aborting it leaves the other streams alone."""

    def __init__(self, stream: Stream, writer: ResponseWriter) -> None:
        self.get_extra_info = stream.transport.get_extra_info
        self.abort = partial(writer.reset, ErrorCode.CANCEL)

    def is_closing(self) -> bool:
        """Return False: unlike a socket, a stream that has ended holds no unsent bytes."""
        return False


class Exchange:
    """One request and its response. It is the ``Receiver`` of the stream and the request's ``protocol``."""

    def __init__(
        self,
        handler: Handler,
        limits: ConnectionLimits,
        message: RawRequestMessage,
        budget: BodyBudget,
        stream: Stream,
        *,
        slot: Slot,
    ) -> None:
        """Start the request; it is handled and answered inside ``slot()``."""
        self._stream = stream
        self._body = Body(stream, budget)
        self._writer = ResponseWriter(stream, limits.write_seconds)
        length = message.headers.get("Content-Length")
        self._missing = None if length is None else int(length)
        self.limits = limits
        self.transport = StreamTransport(stream, self._writer)
        self.ssl_context = self.transport.get_extra_info("sslcontext")
        self.peername = self.transport.get_extra_info("peername")
        self.sockname = self.transport.get_extra_info("sockname")
        self._task = asyncio.get_running_loop().create_task(self._run(handler, message, slot))
        self._task.add_done_callback(self._clean_up)

    def data_received(self, data: bytes) -> None:
        if self._missing is not None:
            self._missing -= len(data)
            if self._missing < 0:
                self._abort(ErrorCode.PROTOCOL_ERROR)  # the body contradicts Content-Length (§8.1.1)
                return
        self._body.feed(data)

    def ended(self) -> None:
        if self._missing:
            self._abort(ErrorCode.PROTOCOL_ERROR)
        else:
            self._body.feed(b"")

    def lost(self) -> None:
        self._abort(ErrorCode.CANCEL)

    def interrupt(self, status: Status) -> None:
        self._abort(ErrorCode.CANCEL)

    def _abort(self, code: ErrorCode) -> None:
        self._writer.reset(code)
        self._task.cancel()

    def _clean_up(self, task: asyncio.Task[None]) -> None:
        forget_cancellation(task)
        self._body.release()
        forget_frames(self._body.exception())
        self._writer.reset(ErrorCode.INTERNAL_ERROR)  # does nothing to a stream that has ended

    async def _run(self, handler: Handler, message: RawRequestMessage, slot: Slot) -> None:
        body, protocol = cast("Any", self._body), cast("Any", self)
        request = web.BaseRequest(message, body, protocol, self._writer, self._task, self._task.get_loop())
        async with slot():
            await self._respond(handler, request)
        if self._writer.is_complete and not self._body.is_eof():
            with suppress(TimeoutError, TooManyRequests):
                async with asyncio.timeout(LINGER_SECONDS):
                    while await self._body.readany():
                        pass

    async def _respond(self, handler: Handler, request: web.BaseRequest) -> None:
        try:
            response = await self._handle(handler, request)
            if response is not None:
                await response.prepare(request)
                await response.write_eof()
        except ClientGone, ConnectionError:
            self._writer.reset(ErrorCode.CANCEL)

    async def _handle(self, handler: Handler, request: web.BaseRequest) -> web.StreamResponse | None:
        """Return the handler's response. After an internal error return a 500, or None if it is too late."""
        try:
            return await handler(request)
        except ClientGone, ConnectionError:
            raise
        except Exception:  # noqa: BLE001 - as aiohttp's server: log it and serve the other requests
            _log.exception("Error handling request")
            return None if self._stream.headers_sent else replies.bare_error(500, "Internal Server Error")

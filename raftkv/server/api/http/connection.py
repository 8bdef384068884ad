"""One client's connection, once it speaks HTTP/1.1.

A request whose head is known (``raftkv.server.api.http.fast_path``) is answered here; everything else is left to
aiohttp's server, of which this is a part. The two take turns: only while one has nothing to do, and nothing
of a request in its hands, the other gets what comes in. So answers leave in the order of the requests.
"""

import asyncio
import logging
from itertools import chain
from typing import Any

from aiohttp import StreamReader, web
from aiohttp.http import StreamWriter
from aiohttp.http_exceptions import LineTooLong

from raftkv.server.api.http import replies, streams
from raftkv.server.api.http.fast_path import MAX_HEAD_BYTES, CachedRequest, HeaderCache
from raftkv.server.api.http.gateway import Answer, KnownCall
from raftkv.server.api.limits import ConnectionLimits

IDLE_SECONDS = 3600.0
LINGER_SECONDS = 5.0

UNPACED_BYTES = 256 * 1024
"""So much of a request is read as it comes: a head that is refused, too, or its client never sees why."""

END_OF_HEAD = b"\r\n\r\n"
INVALID_HEAD = b"\0\r\n\r\n"
"""Makes a head one that aiohttp's server refuses, wherever it stands there."""

PACED_CHUNK_BYTES = 32 * 1024
"""With more of it, each piece that is so long has to wait for a turn."""

_log = logging.getLogger("raftkv.api")


class HttpConnection(web.RequestHandler):
    """An HTTP/1.1 connection; ``waiting_since`` is when an unfinished request began to come in."""

    def __init__(
        self,
        manager: web.Server,
        loop: asyncio.AbstractEventLoop,
        heads: HeaderCache | None,
        limits: ConnectionLimits,
    ) -> None:
        """Without ``heads`` aiohttp's server answers everything."""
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
        self._heads = heads
        self.limits = limits
        self.now = loop.time
        self.waiting_since: float | None = None
        self._idle_since: float | None = None  # while aiohttp's own timer is off
        self.serving = False
        self._call: asyncio.Task[None] | None = None
        self._held = b""  # came in, and belongs to nobody yet
        self._given = 0  # bytes of requests that aiohttp's server has in its hands
        self._head = b""  # with what these begin
        self._head_size: int | None = 0  # bytes of a head that goes on, None behind its end
        self._head_end = b""  # the last of them
        self._unread: StreamReader | None = None  # the body of a request that was answered before it came
        self._is_ahead = False  # waits for a turn to read more

    # ---------------------------------------------------------------- what comes in

    def data_received(self, data: bytes) -> None:
        """Take bytes from the client."""
        if self._call is not None:
            self._hold_back(data)
            return
        if self._heads is not None and not self._given:
            held, self._held = self._held, b""
            data = held + data
            begun = self._heads.find(data)
            form = None if begun is None else begun.call.form
            if begun is not None and len(data) >= begun.end:
                if form is None or form.fullmatch(data, begun.start, begun.end):
                    self._begin(begun, data)
                    return
            elif begun is not None and not held and len(data) <= (begun.start if form else MAX_HEAD_BYTES):
                # there are clients that send the body on its own; of a stream any part of it may be a request
                self._held = data
                return
        self._give(data)

    def sweep(self, now: float) -> None:
        """Look, now and then, whether the client takes too long to say what it wants."""
        if self._held and self._call is None:
            held, self._held = self._held, b""
            self._give(held)  # aiohttp's server has the time limits of a body
        late = self.waiting_since is not None and now - self.waiting_since > self.limits.header_seconds
        idle = self._call is None and self._idle_since is not None and now - self._idle_since > IDLE_SECONDS
        if late:
            self.limits.on_reject("max-header-seconds")
        if (late or idle) and self.transport is not None:
            self.transport.abort()

    def _hold_back(self, data: bytes) -> None:
        """Keep what a client sends ahead until the request before is answered, and let no more come."""
        self._held += data
        self._pause()

    def _give(self, data: bytes) -> None:
        """Let aiohttp's server have what came in."""
        is_body = self.serving or (self._unread is not None and not self._unread.is_eof())
        if data and not is_body:  # without any, aiohttp's server goes on with what it has
            if self._is_head_too_long(data):
                self.limits.on_reject("max-header-bytes")
                data = INVALID_HEAD
            if self.waiting_since is None:
                self.waiting_since = self.now()
        self._idle_since = None
        if not self._given:
            self._head = data[: data.find(b"\r\n\r\n") + 4]
        self._given += len(data)
        begin = self.now()
        super().data_received(data)
        scheduler = self.limits.scheduler
        if self._given > UNPACED_BYTES and len(data) >= PACED_CHUNK_BYTES and scheduler is not None:
            self._is_ahead = True
            self._pause()
            scheduler.charge(self.now() - begin)
            scheduler.turn().add_done_callback(self._read_on)

    def _is_head_too_long(self, data: bytes) -> bool:
        """Whether too much has come of a head: aiohttp's server looks at each of its lines alone."""
        if self.waiting_since is None:
            self._head_size, self._head_end = 0, b""
        if self._head_size is None:
            return False
        end = data.find(END_OF_HEAD)
        size = self._head_size + (len(data) if end < 0 else end)
        is_whole = end >= 0 or END_OF_HEAD in self._head_end + data[: len(END_OF_HEAD)]
        is_too_long = size > self.limits.header_bytes
        self._head_size = None if is_whole or is_too_long else size
        self._head_end = (self._head_end + data[-len(END_OF_HEAD) :])[-len(END_OF_HEAD) :]
        return is_too_long

    def _read_on(self, _: object) -> None:
        """Read more, unless aiohttp's server has enough."""
        self._is_ahead = False
        if self.transport is not None and not self._reading_paused:
            self.transport.resume_reading()

    def resume_reading(self, *given: Any, **named: Any) -> None:
        """Let aiohttp's server have more, but not before its turn."""
        super().resume_reading(*given, **named)  # its versions differ in what they take
        if self._is_ahead:
            self._pause()

    def _pause(self) -> None:
        if self.transport is not None:
            self.transport.pause_reading()

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send a response of aiohttp's server, and notice when that has nothing more to do."""
        self._unread = None if request.content.is_eof() else request.content
        finished = await super().finish_response(request, resp, start_time)
        line = f"{request.method} {request.raw_path} HTTP/1.1\r\n".encode("utf-8", "surrogateescape")
        is_whole = request.content.is_eof() and self._head.startswith(line)
        if is_whole and resp.keep_alive and self._given == len(self._head) + (request.content_length or 0):
            self._given = 0
        return finished

    # ---------------------------------------------------------------- calls of known heads

    def _begin(self, begun: CachedRequest, data: bytes) -> None:
        self.keep_alive(val=True)  # ends the timer of aiohttp's server, which knows nothing of this request
        self._held = data[begun.end :]
        self._call = self._loop.create_task(self._answer(begun, data[begun.start : begun.end]))

    async def _answer(self, begun: CachedRequest, body: bytes) -> None:
        is_sent, is_last = False, begun.is_last
        try:
            call: KnownCall = begun.call
            try:
                answer = await call.answer(body)
            except Exception as error:  # noqa: BLE001 - an own bug, told as aiohttp's server tells it
                self.log_exception("Error handling request", exc_info=error)
                answer, is_last = Answer(500, b"500 Internal Server Error"), True
            await self._send(answer, replies.raw_head(answer.status, call.origin, is_last=is_last))
            is_sent = True
        except streams.ClientGone:
            pass
        finally:
            self._call = None
            self._idle_since = self.now()
            if not is_sent and self.transport is not None:
                self.transport.abort()  # no other answer can follow one that was begun, or never came
        if is_last or self._heads is None:
            self.force_close()
        elif self._held:
            held, self._held = self._held, b""
            if self.transport is not None:
                self.transport.resume_reading()
            self._give(held)  # aiohttp's server has the bounds for clients that send ahead

    async def _send(self, answer: Answer, head: bytes) -> None:
        transport = self.transport
        if transport is None:
            raise streams.ClientGone
        if answer.more is None:
            write = replies.raw_line if answer.is_line else replies.raw_message
            transport.write(write(head, answer.body))
            if not self.writing_paused:
                return
        writer = StreamWriter(self, self._loop)
        if answer.more is not None:
            transport.write(replies.raw_stream(head))
            writer.enable_chunking()
            for chunk in chain((answer.body,), answer.more):
                await streams.write_in_time(self.limits, writer.write, chunk)
                await answer.turn()
        await streams.write_in_time(self.limits, lambda _: writer.write_eof(), b"")

    # ---------------------------------------------------------------- the end

    def close(self) -> None:
        """Take no more requests; those under way are answered."""
        self._heads = None
        super().close()

    async def shutdown(self, timeout: float | None = 15.0) -> None:  # noqa: ASYNC109 - aiohttp's signature
        """Let what is under way finish for up to ``timeout`` seconds, then close."""
        if (call := self._call) is not None:
            await asyncio.wait({call}, timeout=timeout)
            call.cancel()
            await asyncio.wait({call})
        await super().shutdown(timeout)

    def connection_lost(self, exc: BaseException | None) -> None:
        """End what the client does not wait for any more."""
        if self._call is not None:
            self._call.cancel()
        super().connection_lost(exc)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer what is not HTTP with one line; what is a bug of ours is logged by the base class."""
        if isinstance(exc, LineTooLong):
            self.limits.on_reject("max-header-bytes")
        if status >= 500:
            return super().handle_error(request, status, exc, message)
        return replies.bare_error(status, "Bad Request")

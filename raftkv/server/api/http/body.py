"""Reading request bodies, within limits on size, memory and time."""

import asyncio
from collections.abc import AsyncGenerator

from aiohttp import StreamReader, web
from aiohttp.http import StreamWriter
from multidict import CIMultiDict

from raftkv.errors import (
    InvalidRequest,
    MessageTooLarge,
)
from raftkv.server.api.decoding import BodyBudget
from raftkv.server.api.http.json_stream import JsonSplitter


class BodyTooSlow(Exception):
    """The client did not send the whole body in time."""


class PartialMessage:
    """Size limit, budget accounting and deadline for the partly received message of a stream.

    ``deadline`` is the event loop time by which the message must be complete, or None if nothing is buffered.
    """

    def __init__(self, limit: int, message_limit: int, budget: BodyBudget) -> None:
        self.deadline: float | None = None
        self.size = 0
        self._limit = limit
        self._message_limit = message_limit
        self._budget = budget
        self._held = 0

    def update(self, size: int) -> None:
        """Record that ``size`` bytes are now buffered. Raises MessageTooLarge or TooManyRequests."""
        if size > self._limit:
            raise MessageTooLarge(size, self._message_limit)
        self.count(size)

    def count(self, size: int) -> None:
        """Like ``update``, for bytes whose number is limited elsewhere. Raises TooManyRequests."""
        self.release()
        self.size = size
        counted = self._budget.counted(size)
        self._budget.reserve(counted)
        self._held = counted
        if not size:
            self.deadline = None
        elif self.deadline is None:
            self.deadline = asyncio.get_running_loop().time() + self._budget.seconds

    def completed(self) -> None:
        """Clear the deadline: a message is complete, and any buffered bytes belong to the next one."""
        self.deadline = None

    def release(self) -> None:
        """Return the reserved bytes to the budget."""
        self._budget.held -= self._held
        self._held = 0


async def read_body(request: web.BaseRequest, limit: int, message_limit: int, budget: BodyBudget) -> bytes:
    """Read and return a whole body of at most ``limit`` bytes.

    Raises MessageTooLarge as soon as more is announced or received; the error reports ``message_limit``, the
    limit on a decoded message. Raises InvalidRequest for a malformed chunk, TooManyRequests if ``budget`` is
    exhausted, and BodyTooSlow after the budget's timeout.
    """
    content = request.content
    if (request.content_length or 0) > limit:
        raise MessageTooLarge(request.content_length or 0, message_limit)
    if content.is_eof() and content.exception() is None:
        body = content.read_nowait()
        if len(body) > limit:
            raise MessageTooLarge(len(body), message_limit)
        return body
    await _send_continue(request)
    try:
        async with asyncio.timeout(budget.seconds):
            return await _read_pieces(content, limit, message_limit, budget)
    except TimeoutError:
        raise BodyTooSlow from None


async def _send_continue(request: web.BaseRequest) -> None:
    """Send ``100 Continue`` if the client is waiting for it."""
    if request.headers.get("Expect", "").lower() != "100-continue":
        return
    if isinstance(request.writer, StreamWriter):
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        # aiohttp refuses to send an error response once any output has been counted
        request.writer.output_size = 0
    else:
        await request.writer.write_headers("HTTP/2.0 100 Continue", CIMultiDict())


async def body_values(
    request: web.BaseRequest, limit: int, message_limit: int, budget: BodyBudget
) -> AsyncGenerator[bytes]:
    """Yield the JSON values of a body as they arrive, until the client ends the body.

    Each value has at most ``limit`` bytes. Bytes left over at the end are yielded as the last value. Raises
    MessageTooLarge, InvalidRequest (a malformed chunk, or a value with too many parts), BodyTooSlow (a value
    is still incomplete after the budget's timeout) or TooManyRequests.
    """
    if not request.content.is_eof():
        await _send_continue(request)
    values, pending = JsonSplitter(), PartialMessage(limit, message_limit, budget)
    try:
        while True:
            while (value := values.next()) is not None:
                yield value
                pending.completed()
            pending.update(values.held)
            piece = await _next_piece(request.content, pending.deadline)
            if not piece:
                break
            values.feed(piece)
        if rest := values.rest():
            yield rest
    finally:
        pending.release()


async def _next_piece(content: StreamReader, deadline: float | None) -> bytes:
    try:
        async with asyncio.timeout_at(deadline):
            return await content.readany()
    except TimeoutError:
        raise BodyTooSlow from None
    except web.RequestPayloadError:
        raise InvalidRequest("malformed chunked encoding") from None


async def _read_pieces(content: StreamReader, limit: int, message_limit: int, budget: BodyBudget) -> bytes:
    pieces: list[bytes] = []
    size = 0
    try:
        while piece := await content.readany():
            if size + len(piece) > limit:
                raise MessageTooLarge(size + len(piece), message_limit)
            budget.reserve(len(piece))
            size += len(piece)
            pieces.append(piece)
    except web.RequestPayloadError:
        raise InvalidRequest("malformed chunked encoding") from None
    finally:
        budget.held -= size
    return b"".join(pieces)

"""Reading a request's body: bounded in bytes and in time."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple, TypeVar

from aiohttp import StreamReader, web
from aiohttp.http import StreamWriter
from multidict import CIMultiDict

from raftkv.errors import InvalidRequest, MessageTooLarge, TooManyCallBytes, TooManyOps, TooManyRequests
from raftkv.server.api.http.json_stream import JsonValues
from raftkv.server.runtime.scheduler import Scheduler

M = TypeVar("M")
HoldingBack = Callable[[], AbstractContextManager[None]]

FREE_BYTES = 4096
"""What each stream may hold whatever others do: room for a usual request. Streams are bounded in number."""


class BodyBudget:
    """How much of unfinished bodies is held in memory now, on all connections together.

    ``free`` bytes of each are not counted. One that is not complete after ``seconds`` ends its request.
    ``error`` is raised for more than the ``limit``.
    """

    def __init__(
        self,
        limit: int,
        free: int = 0,
        seconds: float = 60.0,
        error: type[TooManyRequests] = TooManyCallBytes,
    ) -> None:
        self.limit = limit
        self.seconds = seconds
        self.held = 0
        self._free = free
        self._error = error

    def counted(self, size: int) -> int:
        """Return what counts of ``size`` bytes that are held of one body."""
        return max(0, size - self._free)

    def take(self, size: int) -> None:
        """Take note of ``size`` more bytes; raises TooManyRequests when that is too much."""
        if self.held + size > self.limit:
            raise self._error(f"{self.held} bytes of unfinished requests are held")
        self.held += size


SHORT_BYTES = 64 * 1024
SHORT_PARTS = 100
"""A request with no more than these is decoded at once: it takes a tenth of a millisecond or two."""

WAITING_COST = 4096
"""What a call takes in memory, beside its request, while it waits."""


class Decoding:
    """Decodes requests: short ones at once, of all others one after the other, each in a turn.

    While one waits, its client is in the block of ``holding_back``, so that it can't send more and more.
    """

    def __init__(self, scheduler: Scheduler, budget: BodyBudget, max_parts: int) -> None:
        self._scheduler = scheduler
        self._budget = budget
        self._max_parts = max_parts
        self.was_short = False
        """Whether the request that was read last, just now, was decoded at once."""

    async def read(
        self,
        decode: Callable[[type[M], bytes, int], M],
        cls: type[M],
        data: bytes,
        holding_back: HoldingBack = nullcontext,
    ) -> M:
        """Return what ``decode`` makes of a request. Raises what it raises, and TooManyRequests."""
        if len(data) <= SHORT_BYTES:
            try:
                message = decode(cls, data, SHORT_PARTS)
            except TooManyOps:
                pass  # few bytes, but much work
            else:
                self.was_short = True
                return message
        await self.turn(len(data), holding_back)
        return decode(cls, data, self._max_parts)

    async def turn(self, size: int, holding_back: HoldingBack) -> None:
        """Wait for a turn with a request of ``size`` bytes. Raises TooManyRequests when too much waits."""
        size += WAITING_COST
        self._budget.take(size)
        try:
            with holding_back():
                await self._scheduler.next()
        finally:
            self._budget.held -= size
            self.was_short = False


class Budgets(NamedTuple):
    """What is kept for requests that have not come whole or that nobody took yet.

    A stream may hold requests for as long as its client likes, so it takes nothing of what calls have.
    """

    calls: BodyBudget
    streams: BodyBudget


class BodyTooSlow(Exception):
    """The client did not send the whole body in time."""


class Unfinished:
    """What is held of a value that is not complete: bounded, counted in the budget, and to end in time.

    ``deadline`` is when it must be complete, by the loop's clock; None while nothing is held.
    """

    def __init__(self, limit: int, message_limit: int, budget: BodyBudget) -> None:
        self.deadline: float | None = None
        self._limit = limit
        self._message_limit = message_limit
        self._budget = budget
        self._held = 0

    def note(self, size: int) -> None:
        """Take note that ``size`` bytes are held now. Raises MessageTooLarge, TooManyRequests."""
        if size > self._limit:
            raise MessageTooLarge(size, self._message_limit)
        self.release()
        counted = self._budget.counted(size)
        self._budget.take(counted)
        self._held = counted
        if not size:
            self.deadline = None
        elif self.deadline is None:
            self.deadline = asyncio.get_running_loop().time() + self._budget.seconds

    def completed(self) -> None:
        """Take note that a value is complete: what is held is of the next one."""
        self.deadline = None

    def release(self) -> None:
        """Give back what was taken of the budget."""
        self._budget.held -= self._held
        self._held = 0


async def read_body(request: web.BaseRequest, limit: int, message_limit: int, budget: BodyBudget) -> bytes:
    """Return the whole body, at most ``limit`` bytes.

    Raises MessageTooLarge (against ``message_limit``, the size of a decoded message) as soon as more is
    announced or has come, InvalidRequest for a malformed chunk, TooManyRequests when all unfinished bodies
    together exceed the ``budget``, BodyTooSlow after its seconds.
    """
    content = request.content
    if (request.content_length or 0) > limit:
        raise MessageTooLarge(request.content_length or 0, message_limit)
    if content.is_eof() and content.exception() is None:
        body = content.read_nowait()
        if len(body) > limit:
            raise MessageTooLarge(len(body), message_limit)
        return body
    await _let_go_on(request)
    try:
        async with asyncio.timeout(budget.seconds):
            return await _read_pieces(content, limit, message_limit, budget)
    except TimeoutError:
        raise BodyTooSlow from None


async def _let_go_on(request: web.BaseRequest) -> None:
    """Tell a client that asks for it that it may send the body."""
    if request.headers.get("Expect", "").lower() != "100-continue":
        return
    if isinstance(request.writer, StreamWriter):
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        # what counts as written output would stop an error reply later
        request.writer.output_size = 0
    else:
        await request.writer.write_headers("HTTP/2.0 100 Continue", CIMultiDict())


async def body_values(
    request: web.BaseRequest, limit: int, message_limit: int, budget: BodyBudget
) -> AsyncGenerator[bytes, None]:
    """Yield the JSON values of a body as they come, for as long as the client keeps it open.

    Each is at most ``limit`` bytes. What is left at the end of the body is the last one. Raises
    MessageTooLarge, InvalidRequest (a malformed chunk, or a value of too many parts), BodyTooSlow (a value
    that was begun is not complete after the seconds of the ``budget``), TooManyRequests.
    """
    if not request.content.is_eof():
        await _let_go_on(request)
    values, unfinished = JsonValues(), Unfinished(limit, message_limit, budget)
    try:
        while True:
            while (value := values.next()) is not None:
                yield value
                unfinished.completed()
            unfinished.note(values.held)
            piece = await _next_piece(request.content, unfinished.deadline)
            if not piece:
                break
            values.feed(piece)
        if rest := values.rest():
            yield rest
    finally:
        unfinished.release()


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
            budget.take(len(piece))
            size += len(piece)
            pieces.append(piece)
    except web.RequestPayloadError:
        raise InvalidRequest("malformed chunked encoding") from None
    finally:
        budget.held -= size
    return b"".join(pieces)

"""Streams that survive a lost connection by resuming on another member."""

import asyncio
import math
from collections import deque
from contextlib import suppress
from typing import Any, Generic, Protocol, Self, TypeVar

from raftkv.client.arguments import duration
from raftkv.client.errors import NoAnswer
from raftkv.client.http import Http, Silent, Stream
from raftkv.client.retry import MAX_BACKOFF_SECONDS, Call
from raftkv.errors import RaftKvError

M_contra = TypeVar("M_contra", contravariant=True)
M = TypeVar("M")
T = TypeVar("T")

START_SECONDS = 10.0
"""Seconds that a member has to confirm a new stream; then the next member is tried."""

SILENCE_SECONDS = 60.0
"""Seconds without a response after which the member is checked, since a dead member is silent too."""

MAX_SILENCES = 12
"""Consecutive silent periods after which the stream is reopened even if the member is healthy.

Members send progress notifications every 10 to 11 minutes by default. A stream that is reopened more often
would never get one, and a watch of idle keys would fall behind compaction.
"""


class Source(Protocol[M_contra, T]):
    """The request and position of a stream: the part of a subscription that does no I/O."""

    @property
    def started(self) -> bool:
        """Whether the member has confirmed the current stream, so that silence means no events."""

    def request(self) -> Any:
        """Return the request that opens a stream where the last one ended."""

    def take(self, reply: M_contra) -> list[T]:
        """Return the items in a response. Raises a client error if the response ends the stream."""


class Subscription(Generic[M, T]):
    """An asynchronous iterator over the items of a stream, for one task.

    With ``async with``, the stream is established before the block starts and closed when it ends. Otherwise
    it opens on the first read, and ends with ``close``, with the client, or on garbage collection.

    If the connection or its member is lost, the stream resumes on the next member, however long that takes.
    Only the first connection is subject to the client's timeout. Permanent errors are raised.
    """

    def __init__(self, http: Http, path: str, reply: type[M], source: Source[M, T]) -> None:
        self._http = http
        self._path = path
        self._reply = reply
        self._source = source
        self._stream: Stream[M] | None = None
        self._items: deque[T] = deque()
        self._call: Call | None = None
        self._established = False
        self._opened_at = 0.0
        self._closed = False
        self._filling: asyncio.Task[None] | None = None
        self._opening: asyncio.Timeout | None = None

    async def __aenter__(self) -> Self:
        await self._first_call()
        while not self._established and not self._closed:
            await self._advance()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self._drop()  # after a break from the loop; aiohttp would warn about the open connection

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if (filling := self._filling) is not None:
            await asyncio.wait({filling})
            self._filling = None
            filling.result()
        await self._fill()
        if not self._items:
            raise StopAsyncIteration
        return self._items.popleft()

    async def next(self, timeout: float | None = None) -> T:  # noqa: ASYNC109 - as in the blocking client
        """Return the next item, or raise TimeoutError after ``timeout`` seconds.

        The read continues in the background, so that polling with a short timeout cannot prevent a reconnect.
        """
        seconds = None if timeout is None else duration("timeout", timeout)
        if seconds is not None and not self._items:
            if self._filling is None:
                self._filling = asyncio.create_task(self._fill())
                # Mark an error as retrieved: the next read raises it, but there may be none.
                self._filling.add_done_callback(lambda task: task.cancelled() or task.exception())
            done, _ = await asyncio.wait({self._filling}, timeout=seconds)
            if not done:
                raise TimeoutError("nothing arrived in time")
        return await anext(self)

    def unread(self, item: T) -> None:
        """Put an item back, so that it is returned next."""
        self._items.appendleft(item)

    def close(self) -> None:
        """End the stream. Items that were already received can still be read."""
        self._closed = True
        self._drop()
        if self._opening is not None and not self._opening.expired():
            self._opening.reschedule(0)

    async def _fill(self) -> None:
        """Read until there is an item or the stream has ended."""
        while not self._items and not self._closed and not self._http.closed:
            await self._advance()

    async def _prepare(self) -> None:
        """Do any work that must precede the first stream."""

    async def _first_call(self) -> Call:
        if self._call is None:
            await self._prepare()
            now = asyncio.get_running_loop().time()
            deadline = math.inf if self._established else now + self._http.timeout
            self._call = Call(self._http.endpoints, deadline, repeatable=True)
        return self._call

    async def _advance(self) -> None:
        """Process one response, or make one attempt to reconnect. Raises permanent errors."""
        call, clock = await self._first_call(), asyncio.get_running_loop().time
        try:
            self._items.extend(await self._receive(call))
        except RaftKvError as error:
            self._drop()
            if not self._closed and not self._http.closed:
                await asyncio.sleep(self._wait(call, error))
        else:
            if self._source.started:
                # a stream that ends right after it starts counts as a failure, so that backoff applies
                if not self._established or clock() - self._opened_at >= MAX_BACKOFF_SECONDS:
                    call.reset(math.inf)
                self._established = True

    async def _receive(self, call: Call) -> list[T]:
        if self._stream is None:
            request = self._source.request()
            self._opened_at = asyncio.get_running_loop().time()
            self._stream = await self._open(call, request)
        return self._source.take(await self._next(self._stream, call))

    async def _open(self, call: Call, request: Any) -> Stream[M]:
        """Open a stream. ``close`` interrupts this: without a leader, an observation gets no response."""
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as scope:
                self._opening = scope
                try:
                    stream = await self._http.stream(
                        call.endpoint, self._path, request, self._reply, self._timeout()
                    )
                finally:
                    self._opening = None
            if not self._closed:
                return stream
            stream.close()
        raise NoAnswer("the stream was closed")

    async def _next(self, stream: Stream[M], call: Call) -> M:
        """Wait for the next response, through silent periods as long as the member serves reads."""
        silences = 0
        while True:
            try:
                return await stream.next(self._timeout())
            except Silent:
                silences += 1
                if not self._source.started or silences == MAX_SILENCES:
                    raise
                if not await self._http.serves(call.endpoint):
                    raise

    def _timeout(self) -> float:
        return SILENCE_SECONDS if self._source.started else START_SECONDS

    def _wait(self, call: Call, error: RaftKvError) -> float:
        try:
            return call.after(error, asyncio.get_running_loop().time())
        except RaftKvError:
            self._closed = True
            raise

    def _drop(self) -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream = None

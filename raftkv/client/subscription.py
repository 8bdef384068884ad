"""Streams that survive a lost connection by resuming on another member."""

import asyncio
import math
from collections import deque
from contextlib import closing, suppress
from typing import Self

from raftkv.client import timers
from raftkv.client.arguments import duration
from raftkv.client.errors import Refused
from raftkv.client.http import Http
from raftkv.client.liveness import Wait
from raftkv.client.position import Resumption, Source
from raftkv.errors import RaftKvError
from raftkv.platform import clock
from raftkv.schema.kv import RangeResponse

MAX_UNREAD_ITEMS = 16
"""Once a stream has received this many items ahead of its reader, later responses wait in the socket."""

READ_ITERATIONS = 4
"""Iterations of the event loop in which bytes that wait in a socket reach the receiver, 256 KiB at a time."""

MAX_LATE_READS = 16
"""After its timeout, ``next`` allows this many more reads while each gets bytes. Then it raises."""


class _Receiver[M, T]:
    """A task that opens, reads and resumes a stream, whenever and however often its items are read.

    ``unread`` is that of the ``Subscription``. ``progress`` is set when it has more items, when the stream is
    established, and when the task ends.
    """

    def __init__(
        self, http: Http, source: Source[M, T], unread: deque[tuple[T, bool]], timeout: float
    ) -> None:
        self.resumption = Resumption(source, http.endpoints, clock.now() + timeout)
        self.progress = asyncio.Event()
        self.has_room = asyncio.Event()
        self.wait = Wait(source)  # that of the current connection
        self._http = http
        self._unread = unread
        self.task = http.spawn(self._follow())
        self.task.add_done_callback(lambda _: self.progress.set())

    @property
    def is_full(self) -> bool:
        """Whether the next response has to wait for the reader."""
        return len(self._unread) >= MAX_UNREAD_ITEMS

    async def _follow(self) -> None:
        while True:
            try:
                await self._receive()
            except RaftKvError as error:
                await timers.sleep(self.resumption.after(error, clock.now()))

    async def _receive(self) -> None:
        """Receive on one connection until it fails."""
        http, resumption, now = self._http, self.resumption, clock.now
        endpoint, source = resumption.endpoint, resumption.source
        async with http.monitored(endpoint, source) as wait:
            self.wait = wait
            await self._verify_before_opening()
            request = resumption.request(now())
            self.progress.set()
            stream = await http.stream(
                endpoint, source.path, request, source.reply, resumption.silence(now())
            )
            wait.has_heartbeats = stream.has_heartbeats
            with closing(stream):
                while True:
                    self._take(await stream.next(resumption.silence(now()), wait))
                    while self.is_full:
                        wait.silent_since = math.inf
                        self.has_room.clear()
                        await self.has_room.wait()
                        wait.silent_since = now()

    def _take(self, reply: M) -> None:
        if items := self.resumption.take(reply, clock.now()):
            self._unread.extend([(item, place == 0) for place, item in enumerate(items)])
        self.progress.set()

    async def _verify_before_opening(self) -> None:
        """Run the reads that must precede a stream, such as the one that detects a restored store."""
        source = self.resumption.source
        while (read := source.check()) is not None:
            call = self.resumption.checking(clock.now())
            outcome: RangeResponse | Refused
            try:
                outcome = await self._http.send(call, "/v3/kv/range", read, RangeResponse)
            except Refused as refused:
                outcome = refused
            source.verify(outcome)


class Subscription[M, T]:
    """An asynchronous iterator over the items of a stream.

    With ``async with``, the stream is established before the block starts and closed when it ends. Otherwise
    it opens on the first read, and ends with ``close``, with the client, or on garbage collection.

    If the connection or its member is lost, the stream resumes on the next member, however long that takes.
    Only the first connection is subject to ``timeout``, by default the client's. Permanent errors are raised.
    """

    def __init__(self, http: Http, source: Source[M, T], *, timeout: float | None = None) -> None:
        self._http = http
        self._timeout = timeout
        self._source = source
        self._receiver: _Receiver[M, T] | None = None
        self._unread: deque[tuple[T, bool]] = deque()  # each item, and whether it begins a response
        self._closed = False

    async def __aenter__(self) -> Self:
        try:
            while not self._closed and not (receiver := self._receiving()).resumption.established:
                await self._await_progress(receiver)
        except BaseException:
            self._stop()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self._stop()  # after a break from the loop

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        while (item := self._take_arrived()) is None:
            if self._closed or self._http.closed:
                raise StopAsyncIteration
            self._make_room()
            receiver = self._receiving()
            if not self._unread:  # an eager task may have received something already
                await self._await_progress(receiver)
        self._make_room()
        return item

    async def next(self, timeout: float | None = None) -> T:  # noqa: ASYNC109 - as in the blocking client
        """Return the next item, or raise TimeoutError if none has arrived after ``timeout`` seconds."""
        silent_since = self._silent_since()
        with suppress(TimeoutError):
            async with timers.Timeout(math.inf if timeout is None else duration("timeout", timeout)):
                return await anext(self)
        # The responses for a reader that has fallen behind have arrived, but still wait in the socket.
        for _ in range(MAX_LATE_READS):
            if self._unread:
                return await anext(self)
            if self._silent_since() == silent_since:
                break
            silent_since = self._silent_since()
            for _ in range(READ_ITERATIONS):
                await asyncio.sleep(0)
        raise TimeoutError("nothing arrived in time")

    def unread(self, item: T) -> None:
        """Put an item back, so that it is returned next."""
        self._unread.appendleft((item, False))

    def close(self) -> None:
        """End the stream. The rest of the response that is being read is still returned."""
        self._closed = True
        self._stop()

    def _take_arrived(self) -> T | None:
        """Return the next item if it has arrived, or else None.

        Any thread may call this. It does not wake a receiver that waits for room; ``__anext__`` does.
        """
        try:
            if (self._closed or self._http.closed) and self._unread[0][1]:
                return None
            return self._unread.popleft()[0]
        except IndexError:
            return None

    def _make_room(self) -> None:
        if self._receiver is not None and not self._receiver.is_full:
            self._receiver.has_room.set()

    def _silent_since(self) -> float:
        return math.inf if self._receiver is None else self._receiver.wait.silent_since

    def _receiving(self) -> _Receiver[M, T]:
        if self._receiver is None or self._receiver.task.cancelled():  # the client may have been reopened
            timeout = self._http.timeout if self._timeout is None else self._timeout
            self._receiver = _Receiver(self._http, self._source, self._unread, timeout)
        return self._receiver

    async def _await_progress(self, receiver: _Receiver[M, T]) -> None:
        """Wait for the receiver's next step, or raise the permanent error that has ended it."""
        if receiver.task.done():
            self._closed = True
            receiver.task.result()
        receiver.progress.clear()
        await receiver.progress.wait()

    def _stop(self) -> None:
        if self._receiver is not None and not self._receiver.task.get_loop().is_closed():
            self._receiver.task.cancel()

"""A stream of an HTTP/2 connection: what comes on it has a ``Receiver``, and answers go back on it."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import ErrorCode, Flag, FrameType
from raftkv.server.api.http.streams import ClientGone
from raftkv.server.api.status import Status
from raftkv.server.runtime.scheduler import give_way

STREAM_WINDOW: Final = 256 * 1024
"""Bytes that a client may send on a stream before this member has taken any."""

SENT_AT_ONCE: Final = 64 * 1024
"""Bytes of an answer that leave before others run, however large the client's windows are."""


class Receiver(Protocol):
    """What takes the bytes of one stream."""

    def data_received(self, data: bytes) -> None:
        """Take bytes. Who has done so says ``Stream.taken``, and then more may come."""

    def ended(self) -> None:
        """Take note that the client has sent all it wants to."""

    def lost(self) -> None:
        """End: the client has given the call up, or is gone."""

    def interrupt(self, status: Status) -> None:
        """End the stream at once, with ``status`` if its protocol has one: the connection is closing."""


class Carrier(Protocol):
    """What streams need of the connection that carries them all."""

    transport: asyncio.Transport
    window: int
    first_window: int
    max_frame: int
    is_paused: bool

    def has_room(self, size: int) -> bool:
        """Whether a frame with ``size`` bytes of data can be sent now, as far as all streams go."""

    def send(self, data: bytes) -> None:
        """Send frames."""

    def end(self, stream: "Stream", data: bytes, *, is_reset: bool = False) -> None:
        """Send the last frames of a stream."""

    def hold_back(self, calls: int) -> None:
        """Read nothing while ``calls`` more wait for their turn; below zero, so many have had it."""

    def refuse(self, limit: str) -> None:
        """Count that a call ended at a limit."""


class Stream:
    """One stream of a connection: the way back to the client."""

    __slots__ = (
        "_connection",
        "_owed",
        "_room",
        "_widened",
        "allowance",
        "cost",
        "has_begun",
        "id",
        "is_ended",
        "receiver",
    )

    def __init__(self, connection: Carrier, number: int, cost: int) -> None:
        self.id = number
        self.cost = cost  # for how many calls it counts
        self.allowance = STREAM_WINDOW  # bytes that may come
        self.is_ended = False  # the client sends nothing more
        self.has_begun = False  # headers were sent
        self.receiver: Receiver
        self._connection = connection
        self._owed = 0
        self._widened = 0  # what the client has let come beyond the first window, less what was sent
        self._room: asyncio.Future[None] | None = None

    @property
    def transport(self) -> asyncio.Transport:
        """What the connection runs over."""
        return self._connection.transport

    @property
    def window(self) -> int:
        """Bytes that may be sent; below zero after the client made the first window smaller (§6.9.2)."""
        return self._connection.first_window + self._widened

    def widen(self, size: int) -> None:
        """Let ``size`` more bytes be sent."""
        self._widened += size
        self.wake()

    def taken(self, size: int) -> None:
        """Let as many bytes come as were taken."""
        self._owed += size
        if self._owed >= STREAM_WINDOW // 2 and not self.is_ended:
            self.allowance += self._owed
            self._connection.send(frames.window_update(self.id, self._owed))
            self._owed = 0

    @contextmanager
    def holding_back(self) -> Iterator[None]:
        """Read nothing more from the client, on no stream, until the end of the block."""
        self._connection.hold_back(1)
        try:
            yield
        finally:
            self._connection.hold_back(-1)

    def answer(self, head: bytes, data: bytes, trailers: bytes) -> bool:
        """Send a whole answer at once, and end the stream; False if the client has no room for it now."""
        size = len(data)
        connection = self._connection
        if size > self.window or not connection.has_room(size):
            return False
        connection.window -= size  # that of the stream ends with it
        connection.end(
            self,
            frames.head(len(head), FrameType.HEADERS, Flag.END_HEADERS, self.id)
            + head
            + frames.head(size, FrameType.DATA, 0, self.id)
            + data
            + frames.head(len(trailers), FrameType.HEADERS, Flag.END_HEADERS | Flag.END_STREAM, self.id)
            + trailers,
        )
        return True

    def begin(self, head: bytes) -> None:
        """Send the headers of an answer that comes in parts."""
        self.has_begun = True
        self._connection.send(frames.header_block(self.id, head))

    async def send(
        self,
        pieces: Iterable[bytes],
        patience: float | None = None,
        turn: Callable[[], Awaitable[None]] = give_way,
    ) -> None:
        """Send bytes as the client takes them, and wait for a ``turn`` now and then.

        Raises ClientGone when it takes none for ``patience`` seconds.
        """
        connection = self._connection
        sent = 0
        for piece in pieces:
            position, size = 0, len(piece)
            while position < size:
                room = min(size - position, self.window, connection.window, connection.max_frame)
                if room <= 0 or connection.is_paused:
                    await self._wait_for_room(patience)
                    continue
                self._widened -= room
                connection.window -= room
                data = piece[position : position + room]
                connection.send(frames.frame(FrameType.DATA, 0, self.id, data))
                position += room
                sent += room
                if sent >= SENT_AT_ONCE:
                    sent = 0
                    await turn()  # what was sent leaves, and may pause the connection

    def end(self, trailers: bytes) -> None:
        """End the stream with its last headers."""
        flags = Flag.END_HEADERS | Flag.END_STREAM
        self._connection.end(self, frames.frame(FrameType.HEADERS, flags, self.id, trailers))

    def finish(self) -> None:
        """End the response without trailers. Unless the request has ended too, ``release`` must follow."""
        last = frames.frame(FrameType.DATA, Flag.END_STREAM, self.id)
        if self.is_ended:
            self._connection.end(self, last)
        else:
            self._connection.send(last)

    def release(self) -> None:
        """Forget the stream after ``finish``, and ask a client that is still sending to stop."""
        self._connection.end(self, b"")

    def reset(self, code: ErrorCode) -> None:
        """End the stream without an answer."""
        self._connection.end(self, frames.reset(self.id, code), is_reset=True)

    def wake(self) -> None:
        """Go on sending if this stream has room."""
        if self._room is not None and not self._room.done() and self.window > 0:
            self._room.set_result(None)

    async def _wait_for_room(self, patience: float | None) -> None:
        self._room = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(patience):
                await self._room
        except TimeoutError:
            self._connection.refuse("max-write-seconds")
            raise ClientGone from None


Begin = Callable[[Stream], Receiver]
"""Begins a call on a stream, and says who takes what comes there."""

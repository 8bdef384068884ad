"""One HTTP/2 stream: its flow control, its response frames, and the ``Receiver`` of its data."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Protocol

from raftkv.server.api.call_options import CallOptions
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import ErrorCode, Flag, FrameType
from raftkv.server.api.status import Status
from raftkv.server.api.stream_scope import ClientGone
from raftkv.server.runtime.scheduler import give_way

STREAM_WINDOW: Final = 256 * 1024
"""Receive window of a stream, in bytes. A client that exceeds it loses its connection."""

YIELD_AFTER_BYTES: Final = 64 * 1024
"""Bytes sent before yielding to the event loop, however large the client's windows are."""


class Receiver(Protocol):
    """Consumer of one stream's incoming data."""

    def data_received(self, data: bytes) -> None:
        """Accept data. Call ``Stream.consumed`` once it is processed, which reopens the window."""

    def ended(self) -> None:
        """Handle the end of the client's data."""

    def lost(self) -> None:
        """Cancel the call, because the client reset the stream or disconnected."""

    def interrupt(self, status: Status) -> None:
        """End the stream now, with ``status`` if its protocol has one, because the connection is closing."""


class DiscardReceiver:
    """Receiver that discards everything on a stream that has been answered."""

    def data_received(self, data: bytes) -> None:
        """See ``Receiver``."""

    def ended(self) -> None:
        """See ``Receiver``."""

    def lost(self) -> None:
        """See ``Receiver``."""

    def interrupt(self, status: Status) -> None:
        """See ``Receiver``."""


CLOSED: Final = DiscardReceiver()
"""The receiver of a stream that has closed. Its own receiver refers to the stream, which would be a cycle."""


class StreamConnection(Protocol):
    """The part of ``Http2Connection`` that a stream uses."""

    transport: asyncio.Transport
    window: int
    initial_window: int
    max_frame: int
    is_paused: bool

    def can_send(self, size: int) -> bool:
        """Return whether the connection allows a DATA frame of ``size`` bytes now."""

    def send(self, data: bytes) -> None:
        """Send frames."""

    def send_data(self, stream_id: int, data: memoryview) -> None:
        """Send data in as many DATA frames as it needs."""

    def send_last(self, data: bytes) -> None:
        """Send frames after which their stream has nothing to send for now."""

    def end(self, stream: Stream, data: bytes, *, is_reset: bool = False) -> None:
        """Send a stream's last frames, and close the stream."""

    def add_queued_calls(self, calls: int) -> None:
        """Add ``calls``, which may be negative, to the queued calls. Reading pauses while there are any."""

    def count_rejection(self, limit: str) -> None:
        """Count a rejection by the named limit."""


class Stream:
    """One stream of a connection, through which a call sends its response."""

    __slots__ = (
        "_connection",
        "_unacknowledged",
        "_window_delta",
        "_window_open",
        "cost",
        "headers_sent",
        "id",
        "is_ended",
        "receive_window",
        "receiver",
    )

    def __init__(self, connection: StreamConnection, stream_id: int, cost: int) -> None:
        self.id = stream_id
        self.cost = cost  # units of the stream quota
        self.receive_window = STREAM_WINDOW  # bytes that the client may still send
        self.is_ended = False  # the client has sent END_STREAM
        self.headers_sent = False  # the response headers have been sent
        self.receiver: Receiver
        self._connection = connection
        self._unacknowledged = 0
        self._window_delta = 0  # sum of the client's window updates, minus the bytes sent
        self._window_open: asyncio.Future[None] | None = None

    @property
    def transport(self) -> asyncio.Transport:
        """The connection's transport."""
        return self._connection.transport

    @property
    def window(self) -> int:
        """The send window in bytes. It can be negative after the client lowers the initial size (§6.9.2)."""
        return self._connection.initial_window + self._window_delta

    def grow_window(self, size: int) -> None:
        """Add ``size`` bytes to the send window."""
        self._window_delta += size
        self.wake()

    def consumed(self, size: int) -> None:
        """Return ``size`` processed bytes to the receive window. Window updates are batched."""
        self._unacknowledged += size
        if self._unacknowledged >= STREAM_WINDOW // 2 and not self.is_ended:
            self.receive_window += self._unacknowledged
            self._connection.send(frames.window_update(self.id, self._unacknowledged))
            self._unacknowledged = 0

    @contextmanager
    def reading_paused(self) -> Iterator[None]:
        """Pause reading from the whole connection for the duration of the block."""
        self._connection.add_queued_calls(1)
        try:
            yield
        finally:
            self._connection.add_queued_calls(-1)

    def answer(self, headers: bytes, prefix: bytes, message: bytes, trailers: bytes) -> bool:
        """Send a complete response and end the stream, or return False if flow control does not allow it."""
        size = len(prefix) + len(message)
        connection = self._connection
        if size > self.window or not connection.can_send(size):
            return False
        connection.window -= size  # the stream's own window no longer matters
        connection.end(self, frames.response(self.id, headers, prefix + message, trailers))
        return True

    def begin(self, headers: bytes) -> None:
        """Send the response headers."""
        self.headers_sent = True
        self._connection.send(frames.header_block(self.id, headers))

    def send_now(self, data: bytes) -> bool:
        """Send one DATA frame. Return False if the headers are missing, or flow control does not allow it."""
        size = len(data)
        connection = self._connection
        if not self.headers_sent or size > self.window or not connection.can_send(size):
            return False
        self._window_delta -= size
        connection.window -= size
        connection.send_last(frames.data_frame(self.id, data))
        return True

    async def send(
        self,
        pieces: Iterable[bytes],
        write_seconds: float | None = None,
        turn: Callable[[], Awaitable[None]] = give_way,
    ) -> None:
        """Send data as flow control allows, awaiting ``turn()`` after every ``YIELD_AFTER_BYTES``.

        Raises ClientGone if the client reads nothing for ``write_seconds``.
        """
        connection = self._connection
        sent = 0
        for piece in pieces:
            rest = memoryview(piece)
            while rest:
                count = min(len(rest), self.window, connection.window, YIELD_AFTER_BYTES - sent)
                if count <= 0 or connection.is_paused:
                    await self._wait_for_window(write_seconds)
                    continue
                self._window_delta -= count
                connection.window -= count
                connection.send_data(self.id, rest[:count])
                rest = rest[count:]
                sent += count
                if sent >= YIELD_AFTER_BYTES:
                    sent = 0
                    await turn()  # flushes the frames, which may pause the connection

    def end(self, trailers: bytes) -> None:
        """End the stream with trailers."""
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
        """End the stream with RST_STREAM."""
        self._connection.end(self, frames.reset(self.id, code), is_reset=True)

    def lose(self) -> None:
        """Cancel the call, because the client has reset the stream or disconnected."""
        receiver, self.receiver = self.receiver, CLOSED
        receiver.lost()

    def wake(self) -> None:
        """Wake a blocked ``send`` if the stream's window is open."""
        if self._window_open is not None and not self._window_open.done() and self.window > 0:
            self._window_open.set_result(None)

    async def _wait_for_window(self, write_seconds: float | None) -> None:
        self._window_open = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(write_seconds):
                await self._window_open
        except TimeoutError:
            self._connection.count_rejection("max-write-seconds")
            raise ClientGone from None


StartCall = Callable[[Stream], Receiver]
"""Starts a call on a stream, and returns the receiver of the stream's data."""


@dataclass(slots=True)
class PreparedCall:
    """A ``StartCall`` for a gRPC method, whose options can be replaced."""

    start: Callable[[CallOptions, Stream], Receiver]
    options: CallOptions

    def __call__(self, stream: Stream) -> Receiver:
        """Start the call."""
        return self.start(self.options, stream)

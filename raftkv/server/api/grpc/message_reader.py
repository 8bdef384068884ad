"""Splitting of a stream's data into length-prefixed gRPC messages ("gRPC over HTTP2", Requests)."""

import asyncio
import struct
import zlib
from collections import deque
from typing import Final

from raftkv.errors import MessageTooLarge, MessageTooSlow, RaftKvError
from raftkv.server.api.decoding import BodyBudget
from raftkv.server.api.grpc.stream import Stream
from raftkv.server.api.status import EXHAUSTED_CODE, INTERNAL_CODE, CallFailed

PREFIX_BYTES: Final = 5
MAX_QUEUED_BYTES: Final = 64 * 1024
"""Bytes of unread messages. Beyond this the stream's window stays closed, so the client has to wait."""

MESSAGE_OVERHEAD_BYTES: Final = 64
"""Memory charged per message in addition to its length, so that empty messages count too."""

IDENTITY, GZIP = "identity", "gzip"
ENCODINGS: Final = ("", IDENTITY, GZIP)
"""Request encodings accepted, as in etcd. Responses are never compressed, which every client accepts."""

GZIP_WBITS: Final = 16 + zlib.MAX_WBITS
"""The ``wbits`` value that selects zlib's gzip format."""


_PREFIX: Final = struct.Struct("!BI")  # whether the message is compressed, and its size


def prefix(size: int) -> bytes:
    """Return the prefix of an uncompressed message of ``size`` bytes."""
    return _PREFIX.pack(0, size)


def is_single_message(data: bytes) -> bool:
    """Return whether ``data`` is exactly one uncompressed message."""
    size = len(data) - PREFIX_BYTES
    return size >= 0 and _PREFIX.unpack_from(data) == (0, size)


def decompress(data: bytes, limit: int) -> bytes:
    """Decompress a gzip message. Raises CallFailed if it is corrupt or expands beyond ``limit`` bytes."""
    decompressor = zlib.decompressobj(GZIP_WBITS)
    try:
        found = decompressor.decompress(data, limit + 1)
    except zlib.error as error:
        raise CallFailed(f"grpc: failed to decompress the received message {error}", INTERNAL_CODE) from None
    if not decompressor.eof and len(found) <= limit:
        raise CallFailed("grpc: failed to decompress the received message unexpected EOF", INTERNAL_CODE)
    if len(found) > limit:
        text = f"grpc: received message after decompression larger than max ({len(found)} vs. {limit})"
        raise CallFailed(text, EXHAUSTED_CODE)
    return found


class Compressed(bytes):
    """A message that is still compressed, and may expand a thousandfold when it is decoded."""


class MessageReader:
    """Reassembles and queues the messages of one stream. Each has at most ``limit`` bytes."""

    def __init__(self, stream: Stream, *, limit: int, budget: BodyBudget, encoding: str) -> None:
        self._stream = stream
        self._loop = asyncio.get_running_loop()
        self._limit = limit
        self._budget = budget
        self._encoding = encoding
        self._partial = bytearray()
        self._queue: deque[bytes] = deque()
        self._queued = self._unacknowledged = self._held = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_over = False
        self._error: RaftKvError | None = None
        self._waiting: asyncio.Future[None] | None = None

    def data_received(self, data: bytes) -> None:
        """Add the payload of a DATA frame."""
        if self._error is not None:
            return
        self._unacknowledged += len(data)
        messages = len(self._queue)
        try:
            if self._partial:
                self._partial += data
                del self._partial[: self._split(self._partial)]
            elif (taken := self._split(data)) < len(data):
                self._partial += data[taken:]
            self._charge(len(self._partial) + self._queued)
            if self._timer is not None and len(self._queue) > messages:
                self._stop_timer()  # the timed message is complete
            if self._partial:
                self._start_timer()
        except RaftKvError as error:
            self._fail(error)
        self._open_window()
        self._wake()

    def _split(self, data: bytes | bytearray) -> int:
        """Queue the complete messages in ``data``, and return the offset of the remainder."""
        position = 0
        while len(data) - position >= PREFIX_BYTES:
            start = position + PREFIX_BYTES
            is_compressed, size = _PREFIX.unpack_from(data, position)
            if size > self._limit:
                raise MessageTooLarge(size, self._limit)
            if start + size > len(data):
                break
            message = bytes(data[start : start + size])
            self._queue.append(self._compressed(message) if is_compressed else message)
            self._queued += size + MESSAGE_OVERHEAD_BYTES
            position = start + size
        return position

    def _compressed(self, message: bytes) -> Compressed:
        if self._encoding != GZIP:
            raise CallFailed("grpc: compressed flag set with identity or empty encoding", INTERNAL_CODE)
        return Compressed(message)

    def _charge(self, size: int) -> None:
        """Charge ``size`` buffered bytes to the shared budget, replacing the previous charge."""
        size = self._budget.counted(size)
        if size == self._held:
            return
        self._budget.held -= self._held
        self._held = 0
        self._budget.reserve(size)
        self._held = size

    def _start_timer(self) -> None:
        """Time an incomplete message, which occupies the shared budget, unless the window is kept closed."""
        if self._timer is None and self._queued < MAX_QUEUED_BYTES:
            self._timer = self._loop.call_later(self._budget.seconds, self._on_timeout)

    def _on_timeout(self) -> None:
        """Fail the call because the client took too long to finish a message."""
        self._fail(MessageTooSlow())
        self._charge(self._queued)
        self._stream.receiver.ended()  # a unary call is not in ``wait``, so it needs this to see the error

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fail(self, error: RaftKvError) -> None:
        """Stop accepting data. ``next`` raises ``error`` once the queued messages have been read."""
        self._error = error.with_traceback(None)  # its frames refer to this reader
        self._partial.clear()
        self._stop_timer()
        self._wake()

    def _open_window(self) -> None:
        if self._queued < MAX_QUEUED_BYTES and self._unacknowledged:
            self._stream.consumed(self._unacknowledged)
            self._unacknowledged = 0

    def ended(self) -> None:
        """Record that the client has ended the stream."""
        self._is_over = True
        if self._partial and self._error is None:
            self._fail(CallFailed("unexpected EOF", INTERNAL_CODE))
        self._wake()

    def release(self) -> None:
        """Discard all buffered data, and return its share of the budget."""
        self._budget.held -= self._held
        self._held = 0
        self._queue.clear()
        self._partial.clear()
        self._stop_timer()

    def close(self) -> None:
        """Discard all buffered data, and any that arrives later."""
        self._fail(self._error or CallFailed("the stream has ended"))
        self.release()

    def next(self) -> bytes | None:
        """Return the next message, or None. Once the queue is empty, raise any error that ended the input."""
        if self._queue:
            message = self._queue.popleft()
            self._queued -= len(message) + MESSAGE_OVERHEAD_BYTES
            if self._held:
                self._charge(len(self._partial) + self._queued)
            if self._partial:
                self._start_timer()
            self._open_window()
            return message
        if self._error is not None:
            raise self._error
        return None

    @property
    def is_waiting(self) -> bool:
        """Whether there is no message, no error and no end yet."""
        return not self._queue and self._error is None and not self._is_over

    @property
    def is_over(self) -> bool:
        """Whether the client has ended the stream."""
        return self._is_over

    def wait(self) -> asyncio.Future[None]:
        """Return a future that completes with more data, an error or the end of the stream."""
        self._waiting = self._loop.create_future()
        return self._waiting

    def _wake(self) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(None)

"""The server side of an HTTP/2 connection (RFC 9113), for gRPC calls and other requests.

Incoming data goes straight to its stream's ``Receiver``. Everything that a client can make the member buffer
is bounded: open streams, header blocks, unread data, and replies to control frames.
``docs/decisions/025-http2.md`` explains why no library is used.
"""

import asyncio
from collections.abc import Callable
from typing import Final, cast

from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import (
    CONNECTION,
    DEFAULT_TABLE_SIZE,
    DEFAULT_WINDOW,
    HEAD_BYTES,
    LARGEST_MAX_FRAME,
    MAX_WINDOW,
    PREFACE,
    SMALLEST_MAX_FRAME,
    ErrorCode,
    Flag,
    FrameType,
    Http2Error,
    Setting,
)
from raftkv.server.api.grpc.headers import Headers, RequestHeads
from raftkv.server.api.grpc.keepalive import PingRules
from raftkv.server.api.grpc.stream import STREAM_WINDOW, Begin, Stream
from raftkv.server.api.limits import DEFAULT, ConnectionLimits
from raftkv.server.api.status import Status, unavailable

CONNECTION_WINDOW: Final = 4 << 20
MAX_HEAD_FRAMES: Final = 16
"""Frames per header block; more close the connection. Four full frames hold the largest allowed block."""

MAX_RESETS: Final = 1000
"""Streams that a client may open and reset per second; more close the connection (CVE-2023-44487)."""

MAX_UNREAD_BYTES: Final = 1 << 20
"""Output buffered for a client that does not read. Beyond this, reading from the client is paused."""

FRAMES_AT_ONCE: Final = 200
"""Frames processed before yielding to the event loop: about 100 calls, or a few milliseconds."""

CLOSE_SECONDS: Final = 5.0
FREE_CALLS: Final = 8
"""Calls that every connection may have, however full the quota is. The number of connections is limited."""


class Room:
    """The number of streams that may still be opened, shared by all connections.

    A connection may hold no more streams than remain in the quota, so a greedy one leaves as many for the
    others. A dozen greedy connections can still use it up by taking half of the remainder each, which is why
    every connection is guaranteed ``GUARANTEED_CALLS``.
    """

    __slots__ = ("left",)

    def __init__(self, calls: int) -> None:
        self.left = calls


class Http2Connection(asyncio.Protocol):
    """One client's HTTP/2 connection.

    ``calls`` maps a request's headers to the function that starts its call. ``quota`` is shared with all
    other connections.
    """

    def __init__(
        self,
        calls: Callable[[Headers], Begin],
        lost: Callable[["Http2Connection"], None],
        now: Callable[[], float],
        limits: ConnectionLimits = DEFAULT,
        room: Room | None = None,
    ) -> None:
        self.window = DEFAULT_WINDOW  # connection-level send window, in bytes
        self.first_window = DEFAULT_WINDOW  # initial send window of each stream
        self.max_frame = SMALLEST_MAX_FRAME
        self.is_paused = False
        self.closed = asyncio.Event()
        self._limits = limits
        self._room = room or Room(limits.calls)
        self._cost = 0  # quota used by this connection's streams
        self._lost = lost
        self.transport: asyncio.Transport
        self._loop = asyncio.get_running_loop()
        self._streams: dict[int, Stream] = {}
        self._last_stream = 0
        self._is_waking = False
        self._is_behind = False  # received frames are waiting for the next loop iteration
        self._held_back = 0  # queued calls; reading is paused while there are any
        self._taken = 0
        self._data = b""
        self._preface = PREFACE
        self._has_settings = False
        self._heads = RequestHeads(calls, limits)
        self._block: list[bytes] = []  # fragments of an incomplete header block
        self._block_of = (0, 0)  # that block's stream id and flags
        self._outgoing: list[bytes] = []
        self._table_size = DEFAULT_TABLE_SIZE  # of the client's HPACK decoder, which stays empty
        self._owes_size_update = False
        self._resets = 0
        self._before = 0  # highest stream id at the previous sweep
        self._is_leaving = False
        self._pings = PingRules(now, limits.pings)
        self._takers: dict[int, Callable[[int, int, bytes], None]] = {
            FrameType.DATA: self._take_data,
            FrameType.HEADERS: self._take_headers,
            FrameType.CONTINUATION: self._take_continuation,
            FrameType.SETTINGS: self._take_settings,
            FrameType.WINDOW_UPDATE: self._take_window,
            FrameType.PING: self._take_ping,
            FrameType.RST_STREAM: self._take_reset,
            FrameType.PUSH_PROMISE: self._take_push,
        }

    @property
    def streams(self) -> int:
        """The number of open streams."""
        return len(self._streams)

    def refuse(self, limit: str) -> None:
        """Count a rejection by the named limit."""
        self._limits.refuse(limit)

    # ---------------------------------------------------------------- asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the server's settings and enlarge the connection window."""
        self.transport = cast("asyncio.Transport", transport)
        self.transport.write(
            frames.settings(
                {
                    Setting.MAX_CONCURRENT_STREAMS: self._limits.streams,
                    Setting.INITIAL_WINDOW_SIZE: STREAM_WINDOW,
                    Setting.MAX_HEADER_LIST_SIZE: self._limits.head_bytes,
                }
            )
            + frames.window_update(CONNECTION, CONNECTION_WINDOW - DEFAULT_WINDOW)
        )

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel all calls."""
        streams, self._streams = self._streams, {}
        self._pay(-self._cost)
        for stream in streams.values():
            stream.receiver.lost()
        self._lost(self)
        self.closed.set()

    def pause_writing(self) -> None:
        """Stop sending data until the client has caught up."""
        self.is_paused = True

    def resume_writing(self) -> None:
        """Resume sending data and reading frames."""
        self.is_paused = False
        self.transport.resume_reading()
        self._wake_soon()

    def data_received(self, data: bytes) -> None:
        """Process all complete frames."""
        if self.transport.is_closing():
            return
        self._pings.heard()
        if self._data:
            data = self._data + data
        try:
            self._data = data[self._take_frames(data) :]
        except Http2Error as error:
            self._fail(error)
            return
        # flow control limits DATA only, so error responses and acknowledgements need this backpressure
        is_unread = self.is_paused and self.transport.get_write_buffer_size() > MAX_UNREAD_BYTES
        if is_unread or self._is_behind or self._held_back:
            self.transport.pause_reading()

    def hold_back(self, calls: int) -> None:
        """Add ``calls``, which may be negative, to the queued calls. Reading pauses while there are any."""
        self._held_back += calls
        if self.transport.is_closing():
            return
        if self._held_back:
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()

    def _go_on(self) -> None:
        """Continue with the frames left over from the previous loop iteration."""
        self._is_behind = False
        self.transport.resume_reading()
        self.data_received(b"")

    def _take_frames(self, data: bytes) -> int:
        """Process complete frames, and return the offset of the first unprocessed byte."""
        position, size, taken = 0, len(data), 0
        if self._preface:
            if not data.startswith(self._preface[:size]):
                raise Http2Error(ErrorCode.PROTOCOL_ERROR, "invalid HTTP/2 connection preface")
            if size < len(self._preface):
                return 0
            position, self._preface = len(self._preface), b""
        while size - position >= HEAD_BYTES:
            length, kind, flags, number = frames.read_head(data, position)
            if length > SMALLEST_MAX_FRAME:
                raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"frame of {length} bytes is too large")
            start = position + HEAD_BYTES
            if start + length > size:
                break
            if taken == FRAMES_AT_ONCE:
                if not self._is_behind:
                    self._is_behind = True
                    self._loop.call_soon(self._go_on)
                break
            taken += 1
            position = start + length
            self._take_frame(kind, flags, number, data[start:position])
        return position

    def _take_frame(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self._block and (kind != FrameType.CONTINUATION or number != self._block_of[0]):
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "expected a CONTINUATION frame")
        if not self._has_settings and kind != FrameType.SETTINGS:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "the first frame must be SETTINGS")
        take = self._takers.get(kind)
        if take is not None:  # PRIORITY and GOAWAY need no action; unknown types are ignored (§4.1)
            take(flags, number, payload)

    # ---------------------------------------------------------------- requests

    def _take_headers(self, flags: int, number: int, payload: bytes) -> None:
        if not number % 2:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"client stream id {number} is not odd")
        payload = frames.without_padding(payload, flags)
        if flags & Flag.PRIORITY:
            payload = payload[5:]
        self._take_block(flags, number, payload)

    def _take_continuation(self, flags: int, number: int, payload: bytes) -> None:
        if not self._block:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "CONTINUATION without a preceding HEADERS frame")
        self._take_block(self._block_of[1] | flags & Flag.END_HEADERS, number, payload)

    def _take_block(self, flags: int, number: int, payload: bytes) -> None:
        """Collect a fragment of a header block, and open the stream once the block is complete."""
        if not flags & Flag.END_HEADERS:
            self._block.append(payload)
            self._block_of = number, flags
            if len(self._block) > MAX_HEAD_FRAMES or sum(map(len, self._block)) > self._limits.head_bytes:
                self._limits.refuse("max-header-bytes")
                raise Http2Error(ErrorCode.ENHANCE_YOUR_CALM, "header block is too large")
            return
        block = b"".join((*self._block, payload))
        self._block.clear()
        begin = self._heads.read(block)
        stream = self._streams.get(number)
        if stream is not None:
            if not flags & Flag.END_STREAM or stream.is_ended:
                raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"stream {number} is already open")
            self._end_of(stream)  # request trailers, which gRPC does not use
        elif number > self._last_stream:
            self._open_stream(number, begin, is_ended=bool(flags & Flag.END_STREAM))
        # otherwise the frame was in flight when the stream closed

    def _open_stream(self, number: int, begin: Begin, *, is_ended: bool) -> None:
        self._last_stream = number
        limit = self._reached_limit()
        if limit:
            self._limits.refuse(limit)
        if self._is_leaving or limit:
            self.send(frames.reset(number, ErrorCode.REFUSED_STREAM))
            return
        self._pay(self._heads.cost)
        stream = self._streams[number] = Stream(self, number, self._heads.cost)
        stream.receiver = begin(stream)
        if is_ended:
            self._end_of(stream)

    def _reached_limit(self) -> str:
        """Return the name of the limit that prevents a new stream, or the empty string."""
        if len(self._streams) >= self._limits.streams:
            return "max-concurrent-streams"
        return "max-calls" if self._cost + self._heads.cost > max(self._room.left, FREE_CALLS) else ""

    def _pay(self, cost: int) -> None:
        """Take ``cost`` from the stream quota; a negative cost returns it."""
        self._cost += cost
        self._room.left -= cost

    def _take_data(self, flags: int, number: int, payload: bytes) -> None:
        if number == CONNECTION or number > self._last_stream:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"DATA on idle stream {number}")
        size = len(payload)
        self._taken += size
        if self._taken >= CONNECTION_WINDOW // 2:  # each stream's own window bounds what is buffered
            self.send(frames.window_update(CONNECTION, self._taken))
            self._taken = 0
        stream = self._streams.get(number)
        if stream is None:
            return  # the frame was in flight when the stream closed
        if stream.is_ended:
            raise Http2Error(ErrorCode.STREAM_CLOSED, f"DATA after the end of stream {number}")
        stream.allowance -= size
        if stream.allowance < 0:
            raise Http2Error(
                ErrorCode.FLOW_CONTROL_ERROR, f"stream {number} exceeded its flow-control window"
            )
        data = frames.without_padding(payload, flags)
        if len(data) < size:
            stream.taken(size - len(data))
        if data:
            stream.receiver.data_received(data)
        if flags & Flag.END_STREAM:
            self._end_of(stream)

    def _end_of(self, stream: Stream) -> None:
        stream.is_ended = True
        stream.receiver.ended()

    def _take_reset(self, flags: int, number: int, payload: bytes) -> None:
        frames.read_number(payload, "RST_STREAM")
        if number == CONNECTION or number > self._last_stream:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"RST_STREAM on idle stream {number}")
        stream = self._streams.pop(number, None)
        if stream is None:
            return
        self._pay(-stream.cost)
        stream.receiver.lost()
        self._resets += number > self._before  # only new streams count: old ones may well end together
        if self._resets > MAX_RESETS:
            raise Http2Error(ErrorCode.ENHANCE_YOUR_CALM, "too many streams were opened and reset")

    # ---------------------------------------------------------------- control frames

    def _take_settings(self, flags: int, number: int, payload: bytes) -> None:
        if number != CONNECTION or (flags & Flag.ACK and payload):
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "malformed SETTINGS")
        if flags & Flag.ACK:
            return
        self._has_settings = True
        self._flush()  # header blocks made under the old settings must precede the acknowledgement
        for setting, value in frames.read_settings(payload):
            if setting == Setting.INITIAL_WINDOW_SIZE:
                if value > MAX_WINDOW:
                    raise Http2Error(
                        ErrorCode.FLOW_CONTROL_ERROR, f"initial window size {value} is too large"
                    )
                self.first_window = value
            elif setting == Setting.MAX_FRAME_SIZE:
                if not SMALLEST_MAX_FRAME <= value <= LARGEST_MAX_FRAME:
                    raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"maximum frame size {value} is out of range")
                self.max_frame = value
            elif setting == Setting.HEADER_TABLE_SIZE and value < self._table_size:
                self._table_size, self._owes_size_update = 0, True
        self.transport.write(frames.frame(FrameType.SETTINGS, Flag.ACK, CONNECTION))
        self._wake_soon()

    def _take_window(self, flags: int, number: int, payload: bytes) -> None:
        size = frames.read_number(payload, "WINDOW_UPDATE") & MAX_WINDOW
        if not size:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE with an increment of 0")
        if number == CONNECTION:
            self.window += size
            self._wake_soon()
        elif (stream := self._streams.get(number)) is not None:
            stream.widen(size)
            size = stream.window
        elif number > self._last_stream:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"WINDOW_UPDATE on idle stream {number}")
        if max(self.window, size) > MAX_WINDOW:
            raise Http2Error(ErrorCode.FLOW_CONTROL_ERROR, "flow-control window exceeds 2^31 - 1 bytes")

    def _take_ping(self, flags: int, number: int, payload: bytes) -> None:
        if len(payload) != 8 or number != CONNECTION:
            raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"malformed PING of {len(payload)} bytes")
        if flags & Flag.ACK:
            self._pings.answered()
            return
        self.transport.write(frames.frame(FrameType.PING, Flag.ACK, CONNECTION, payload))
        if self._pings.are_too_many(calls=len(self._streams)):
            raise Http2Error(ErrorCode.ENHANCE_YOUR_CALM, "too_many_pings")

    def _take_push(self, flags: int, number: int, payload: bytes) -> None:
        raise Http2Error(ErrorCode.PROTOCOL_ERROR, "a client must not send PUSH_PROMISE")

    def _wake_soon(self) -> None:
        """Wake all streams once per batch of frames; once per frame would take quadratic time."""
        if not self._is_waking:
            self._is_waking = True
            self._loop.call_soon(self._wake_all)

    def _wake_all(self) -> None:
        self._is_waking = False
        for stream in self._streams.values():
            stream.wake()

    # ---------------------------------------------------------------- sending

    def has_room(self, size: int) -> bool:
        """Return whether the connection allows a DATA frame of ``size`` bytes now."""
        return size <= self.window and size <= self.max_frame and not self.is_paused

    def send(self, data: bytes) -> None:
        """Queue frames. Everything queued in one loop iteration is written together."""
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        self._outgoing.append(self._with_size_update(data) if self._owes_size_update else data)

    def _with_size_update(self, data: bytes) -> bytes:
        """Start the first header block after the client lowered its table with an update (RFC 7541 §4.2)."""
        if not data or frames.read_head(data, 0)[1] != FrameType.HEADERS:
            return data
        self._owes_size_update = False
        return frames.with_size_update(data)

    def end(self, stream: Stream, data: bytes, *, is_reset: bool = False) -> None:
        """Send a stream's last frames, and close the stream."""
        if self._streams.pop(stream.id, None) is None:
            return
        self._pay(-stream.cost)
        if not stream.is_ended and not is_reset:
            data += frames.reset(stream.id, ErrorCode.NO_ERROR)  # asks the client to stop sending (§8.1)
        self._pings.sent()
        if self._streams or self._outgoing or self._owes_size_update:
            self.send(data)
        else:
            self.transport.write(data)  # there is nothing to batch it with
        if self._is_leaving and not self._streams:
            self._close()

    def _flush(self) -> None:
        outgoing, self._outgoing = self._outgoing, []
        if outgoing:
            self.transport.write(b"".join(outgoing))
            self._pings.sent()

    # ---------------------------------------------------------------- keepalive and shutdown

    def sweep(self) -> None:
        """Send a keepalive ping, or drop a client that did not answer one. Called once a second."""
        self._resets, self._before = 0, self._last_stream
        if self._pings.is_dead():
            self.transport.abort()
        elif self._pings.is_due():
            self.transport.write(frames.frame(FrameType.PING, 0, CONNECTION, b"raftkv\0\0"))

    def leave(self) -> None:
        """Send GOAWAY, and close once the open streams have ended."""
        if not self._is_leaving:
            self._is_leaving = True
            self.send(frames.go_away(self._last_stream, ErrorCode.NO_ERROR))
            if not self._streams:
                self._close()

    def abort(self) -> None:
        """Close the connection immediately."""
        self.transport.abort()

    def interrupt(self, status: Status) -> None:
        """End every call with ``status``.

        No call may be open when the connection closes after a GOAWAY: grpc-go 1.38 (etcd's client 3.5.1)
        reports Unknown for it, and the client does not retry that.
        """
        for stream in list(self._streams.values()):
            stream.receiver.interrupt(status)

    def _fail(self, error: Http2Error) -> None:
        self._is_leaving = False  # otherwise ending the last call would close before the GOAWAY below
        self.interrupt(unavailable("raftkv: the connection is closed after an error"))
        self.send(frames.go_away(self._last_stream, error.code, str(error)))
        self._close()

    def _close(self) -> None:
        """Flush and close. A client that does not read is aborted after ``CLOSE_SECONDS``."""
        self._flush()
        self.transport.close()
        self._loop.call_later(CLOSE_SECONDS, self.transport.abort)

"""The server side of an HTTP/2 connection (RFC 9113), for gRPC calls and other requests.

Incoming data goes straight to its stream's ``Receiver``. Everything that a client can make the member buffer
is bounded: open streams, header blocks, unread data, and replies to control frames.

No library is used: grpclib takes several times the CPU time for a call and reads a whole message before its
size can be checked, and grpcio needs its own threads and port. Header decompression is left to hpack, because
it is large and has a history of vulnerabilities.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Final, cast

from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import (
    CONNECTION,
    DEFAULT_MAX_FRAME_BYTES,
    DEFAULT_TABLE_SIZE,
    DEFAULT_WINDOW,
    FRAME_HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    PREFACE,
    ErrorCode,
    Flag,
    FrameType,
    Http2Error,
    Setting,
)
from raftkv.server.api.grpc.headers import HeaderDecoder, Headers
from raftkv.server.api.grpc.keepalive import Keepalive
from raftkv.server.api.grpc.stream import CLOSED, STREAM_WINDOW, StartCall, Stream
from raftkv.server.api.limits import DEFAULT, ConnectionLimits
from raftkv.server.api.status import Status, unavailable

CONNECTION_WINDOW: Final = 4 << 20
MAX_HEADER_FRAMES: Final = 16
"""Frames per header block; more close the connection. Four full frames hold the largest allowed block."""

MAX_RESET_BURST: Final = 10_000
"""New, unanswered streams that a client may reset together; more close the connection (CVE-2023-44487).

After a pause, a member reads all the calls that passed their deadlines meanwhile as one burst.
"""

MAX_RESETS_PER_SECOND: Final = 1000
"""The rate at which a client regains the right to such resets, up to ``MAX_RESET_BURST``."""

MAX_UNREAD_BYTES: Final = 1 << 20
"""Output buffered for a client that does not read. Beyond this, reading from the client is paused."""

FRAMES_PER_ITERATION: Final = 200
"""Frames processed before yielding to the event loop: about 100 calls, or a few milliseconds."""

CLOSE_SECONDS: Final = 5.0
GUARANTEED_CALLS: Final = 8
"""Calls that every connection may have, however full the quota is. The number of connections is limited."""


class StreamQuota:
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
        calls: Callable[[Headers], StartCall],
        lost: Callable[[Http2Connection], None],
        now: Callable[[], float],
        limits: ConnectionLimits = DEFAULT,
        quota: StreamQuota | None = None,
    ) -> None:
        self.window = DEFAULT_WINDOW  # connection-level send window, in bytes
        self.initial_window = DEFAULT_WINDOW  # initial send window of each stream
        self.max_frame = DEFAULT_MAX_FRAME_BYTES
        self.is_paused = False
        self.closed = asyncio.Event()
        self._limits = limits
        self._quota = quota or StreamQuota(limits.calls)
        self._cost = 0  # quota used by this connection's streams
        self._lost = lost
        self.transport: asyncio.Transport
        self._loop = asyncio.get_running_loop()
        self._streams: dict[int, Stream] = {}
        self._last_stream = 0
        self._is_waking = False
        self._has_backlog = False  # received frames are waiting for the next loop iteration
        self._queued_calls = 0  # queued calls; reading is paused while there are any
        self._received_bytes = 0
        self._data = b""
        self._preface = PREFACE
        self._has_settings = False
        self._headers = HeaderDecoder(calls, limits)
        self._block: list[bytes] = []  # fragments of an incomplete header block
        self._block_of = (0, 0)  # that block's stream id and flags
        self._outgoing: list[bytes | memoryview] = []
        self._table_size = DEFAULT_TABLE_SIZE  # of the client's HPACK decoder, which stays empty
        self._owes_size_update = False
        self._resets = 0  # the part of MAX_RESET_BURST that is used up
        self._last_swept_stream = 0  # highest stream id at the previous sweep
        self._is_draining = False
        self._abort_timer: asyncio.TimerHandle | None = None
        self._now = now
        self._headers_began = now()  # when the connection, or the latest incomplete header block, began
        self._keepalive = Keepalive(now, limits.keepalive)
        self._handlers: dict[int, Callable[[int, int, bytes], None]] = {
            FrameType.DATA: self._on_data,
            FrameType.HEADERS: self._on_headers,
            FrameType.CONTINUATION: self._on_continuation,
            FrameType.SETTINGS: self._on_settings,
            FrameType.WINDOW_UPDATE: self._on_window_update,
            FrameType.PING: self._on_ping,
            FrameType.RST_STREAM: self._on_reset,
            FrameType.PUSH_PROMISE: self._on_push_promise,
        }

    @property
    def streams(self) -> int:
        """The number of open streams."""
        return len(self._streams)

    def count_rejection(self, limit: str) -> None:
        """Count a rejection by the named limit."""
        self._limits.on_reject(limit)

    # ---------------------------------------------------------------- asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the server's settings and enlarge the connection window."""
        self.transport = cast("asyncio.Transport", transport)
        self.transport.write(
            frames.settings(
                {
                    Setting.MAX_CONCURRENT_STREAMS: self._limits.streams,
                    Setting.INITIAL_WINDOW_SIZE: STREAM_WINDOW,
                    Setting.MAX_HEADER_LIST_SIZE: self._limits.header_bytes,
                }
            )
            + frames.window_update(CONNECTION, CONNECTION_WINDOW - DEFAULT_WINDOW)
        )

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel all calls."""
        self._handlers.clear()  # they refer to this connection, so only the collector could free it
        if self._abort_timer is not None:
            self._abort_timer.cancel()
        streams, self._streams = self._streams, {}
        self._outgoing.clear()  # uvloop raises on a write to a closed transport
        self._charge(-self._cost)
        for stream in streams.values():
            stream.lose()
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
        self._keepalive.received()
        if self._data:
            data = self._data + data
        try:
            # asyncio reads in the context of the call that last resumed reading, which holds its principal
            self._data = data[Context().run(self._process_frames, data) :]
        except Http2Error as error:
            self._fail(error)
            return
        # flow control limits DATA only, so error responses and acknowledgements need this backpressure
        is_unread = self.is_paused and self.transport.get_write_buffer_size() > MAX_UNREAD_BYTES
        if is_unread or self._has_backlog or self._queued_calls:
            self.transport.pause_reading()

    def add_queued_calls(self, calls: int) -> None:
        """Add ``calls``, which may be negative, to the queued calls. Reading pauses while there are any."""
        self._queued_calls += calls
        if self.transport.is_closing():
            return
        if self._queued_calls:
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()

    def _resume_frames(self) -> None:
        """Continue with the frames left over from the previous loop iteration."""
        self._has_backlog = False
        self.transport.resume_reading()
        self.data_received(b"")

    def _process_frames(self, data: bytes) -> int:
        """Process complete frames, and return the offset of the first unprocessed byte."""
        position, size, taken = self._read_preface(data) if self._preface else 0, len(data), 0
        if self._preface:
            return 0
        while size - position >= FRAME_HEADER_BYTES:
            length, kind, flags, stream_id = frames.read_frame_header(data, position)
            if length > DEFAULT_MAX_FRAME_BYTES:
                raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"frame of {length} bytes is too large")
            start = position + FRAME_HEADER_BYTES
            if start + length > size:
                break
            if taken == FRAMES_PER_ITERATION:
                if not self._has_backlog:
                    self._has_backlog = True
                    self._loop.call_soon(self._resume_frames)
                break
            taken += 1
            position = start + length
            if self._block or not self._has_settings:
                self._check_order(kind, stream_id)
            handle = self._handlers.get(kind)
            if handle is not None:  # PRIORITY and GOAWAY need no action; unknown types are ignored (§4.1)
                handle(flags, stream_id, data[start:position])
        return position

    def _read_preface(self, data: bytes) -> int:
        """Check the connection preface, and return its length once it is complete, else 0."""
        if not data.startswith(self._preface[: len(data)]):
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "invalid HTTP/2 connection preface")
        if len(data) < len(self._preface):
            return 0
        self._preface = b""
        return len(PREFACE)

    def _check_order(self, kind: int, stream_id: int) -> None:
        if self._block and (kind != FrameType.CONTINUATION or stream_id != self._block_of[0]):
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "expected a CONTINUATION frame")
        if not self._has_settings and kind != FrameType.SETTINGS:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "the first frame must be SETTINGS")

    # ---------------------------------------------------------------- requests

    def _on_headers(self, flags: int, stream_id: int, payload: bytes) -> None:
        if not stream_id % 2:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"client stream id {stream_id} is not odd")
        if flags & Flag.PADDED:
            payload = frames.without_padding(payload)
        if flags & Flag.PRIORITY:
            payload = payload[5:]
        if flags & Flag.END_HEADERS and stream_id > self._last_stream:  # the common case
            self._open_stream(flags, stream_id, self._headers.read(payload))
        else:
            self._add_header_fragment(flags, stream_id, payload)

    def _on_continuation(self, flags: int, stream_id: int, payload: bytes) -> None:
        if not self._block:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "CONTINUATION without a preceding HEADERS frame")
        self._add_header_fragment(self._block_of[1] | flags & Flag.END_HEADERS, stream_id, payload)

    def _add_header_fragment(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Collect a fragment of a header block, and open the stream once the block is complete."""
        if not flags & Flag.END_HEADERS:
            if not self._block:
                self._headers_began = self._now()
            self._block.append(payload)
            self._block_of = stream_id, flags
            if len(self._block) > MAX_HEADER_FRAMES or sum(map(len, self._block)) > self._limits.header_bytes:
                self._limits.on_reject("max-header-bytes")
                raise Http2Error(ErrorCode.ENHANCE_YOUR_CALM, "header block is too large")
            return
        if self._block:
            payload = b"".join((*self._block, payload))
            self._block.clear()
        begin = self._headers.read(payload)
        stream = self._streams.get(stream_id)
        if stream is not None:
            if not flags & Flag.END_STREAM or stream.is_ended:
                raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"stream {stream_id} is already open")
            self._end_input(stream)  # request trailers, which gRPC does not use
        elif stream_id > self._last_stream:
            self._open_stream(flags, stream_id, begin)
        # otherwise the frame was in flight when the stream closed

    def _open_stream(self, flags: int, stream_id: int, begin: StartCall) -> None:
        self._last_stream = stream_id
        cost = self._headers.cost
        total = self._cost + cost
        if len(self._streams) >= self._limits.streams:
            self._limits.on_reject("max-concurrent-streams")
        elif total > self._quota.left and total > GUARANTEED_CALLS:
            self._limits.on_reject("max-calls")
        elif not self._is_draining:
            self._charge(cost)
            stream = self._streams[stream_id] = Stream(self, stream_id, cost)
            stream.receiver = begin(stream)
            if flags & Flag.END_STREAM:
                self._end_input(stream)
            return
        self.send(frames.reset(stream_id, ErrorCode.REFUSED_STREAM))

    def _charge(self, cost: int) -> None:
        """Take ``cost`` from the stream quota; a negative cost returns it."""
        self._cost += cost
        self._quota.left -= cost

    def _on_data(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id == CONNECTION or stream_id > self._last_stream:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"DATA on idle stream {stream_id}")
        size = len(payload)
        self._received_bytes += size
        if self._received_bytes >= CONNECTION_WINDOW // 2:  # each stream's own window bounds what is buffered
            self.send(frames.window_update(CONNECTION, self._received_bytes))
            self._received_bytes = 0
        stream = self._streams.get(stream_id)
        if stream is None:
            return  # the frame was in flight when the stream closed
        if stream.is_ended:
            raise Http2Error(ErrorCode.STREAM_CLOSED, f"DATA after the end of stream {stream_id}")
        stream.receive_window -= size
        if stream.receive_window < 0:
            raise Http2Error(
                ErrorCode.FLOW_CONTROL_ERROR, f"stream {stream_id} exceeded its flow-control window"
            )
        if flags & Flag.PADDED:
            payload = frames.without_padding(payload)
            stream.consumed(size - len(payload))
        if payload:
            stream.receiver.data_received(payload)
        if flags & Flag.END_STREAM:
            self._end_input(stream)

    def _end_input(self, stream: Stream) -> None:
        stream.is_ended = True
        stream.receiver.ended()

    def _on_reset(self, flags: int, stream_id: int, payload: bytes) -> None:
        frames.read_number(payload, "RST_STREAM")
        if stream_id == CONNECTION or stream_id > self._last_stream:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"RST_STREAM on idle stream {stream_id}")
        stream = self._streams.pop(stream_id, None)
        if stream is None:
            return
        self._charge(-stream.cost)
        stream.lose()
        # Old streams may well end together, and many clients end a stream by a reset once it is answered.
        if stream_id > self._last_swept_stream and not stream.headers_sent:
            self._resets += 1
        if self._resets > MAX_RESET_BURST:
            raise Http2Error(ErrorCode.ENHANCE_YOUR_CALM, "too many streams were opened and reset")

    # ---------------------------------------------------------------- control frames

    def _on_settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id != CONNECTION or (flags & Flag.ACK and payload):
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
                self.initial_window = value
            elif setting == Setting.MAX_FRAME_SIZE:
                if not DEFAULT_MAX_FRAME_BYTES <= value <= MAX_FRAME_BYTES:
                    raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"maximum frame size {value} is out of range")
                self.max_frame = value
            elif setting == Setting.HEADER_TABLE_SIZE and value < self._table_size:
                self._table_size, self._owes_size_update = 0, True
        self.transport.write(frames.frame(FrameType.SETTINGS, Flag.ACK, CONNECTION))
        self._wake_soon()

    def _on_window_update(self, flags: int, stream_id: int, payload: bytes) -> None:
        size = frames.read_number(payload, "WINDOW_UPDATE") & MAX_WINDOW
        if not size:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE with an increment of 0")
        if stream_id == CONNECTION:
            self.window += size
            self._wake_soon()
        elif (stream := self._streams.get(stream_id)) is not None:
            stream.grow_window(size)
            size = stream.window
        elif stream_id > self._last_stream:
            raise Http2Error(ErrorCode.PROTOCOL_ERROR, f"WINDOW_UPDATE on idle stream {stream_id}")
        if max(self.window, size) > MAX_WINDOW:
            raise Http2Error(ErrorCode.FLOW_CONTROL_ERROR, "flow-control window exceeds 2^31 - 1 bytes")

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        if len(payload) != 8 or stream_id != CONNECTION:
            raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"malformed PING of {len(payload)} bytes")
        if flags & Flag.ACK:
            self._keepalive.acknowledged()
            return
        self.transport.write(frames.frame(FrameType.PING, Flag.ACK, CONNECTION, payload))
        if self._keepalive.are_too_many():
            raise Http2Error(ErrorCode.ENHANCE_YOUR_CALM, "too_many_pings")

    def _on_push_promise(self, flags: int, stream_id: int, payload: bytes) -> None:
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

    def can_send(self, size: int) -> bool:
        """Return whether the connection allows a DATA frame of ``size`` bytes now."""
        return size <= self.window and size <= self.max_frame and not self.is_paused

    def send(self, data: bytes) -> None:
        """Queue frames. Everything queued in one loop iteration is written together."""
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        self._outgoing.append(self._with_size_update(data) if self._owes_size_update else data)

    def send_data(self, stream_id: int, data: memoryview) -> None:
        """Like ``send``, for data that is still to be put into DATA frames. It is copied only once."""
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        for start in range(0, len(data), self.max_frame):
            payload = data[start : start + self.max_frame]
            self._outgoing += (frames.frame_header(len(payload), FrameType.DATA, 0, stream_id), payload)

    def send_last(self, data: bytes) -> None:
        """Like ``send``, but write immediately if no other stream could add frames in this iteration."""
        if len(self._streams) > 1 or self._outgoing:
            self.send(data)
        else:
            self.transport.write(data)
            self._keepalive.sent()

    def _with_size_update(self, data: bytes) -> bytes:
        """Start the first header block after the client lowered its table with an update (RFC 7541 §4.2)."""
        if not data or frames.read_frame_header(data, 0)[1] != FrameType.HEADERS:
            return data
        self._owes_size_update = False
        return frames.with_size_update(data)

    def end(self, stream: Stream, data: bytes, *, is_reset: bool = False) -> None:
        """Send a stream's last frames, and close the stream."""
        if self._streams.pop(stream.id, None) is None:
            return
        stream.receiver = CLOSED
        self._charge(-stream.cost)
        if not stream.is_ended and not is_reset:
            data += frames.reset(stream.id, ErrorCode.NO_ERROR)  # asks the client to stop sending (§8.1)
        self._keepalive.sent()
        if self._streams or self._outgoing or self._owes_size_update:
            self.send(data)
        else:
            self.transport.write(data)  # there is nothing to batch it with
        if self._is_draining and not self._streams:
            self._close()

    def _flush(self) -> None:
        outgoing, self._outgoing = self._outgoing, []
        if outgoing:
            self.transport.write(b"".join(outgoing))
            self._keepalive.sent()

    # ---------------------------------------------------------------- keepalive and shutdown

    def sweep(self) -> None:
        """Send a keepalive ping, or drop a client that is too slow. Called once a second."""
        self._resets = max(0, self._resets - MAX_RESETS_PER_SECOND)
        self._last_swept_stream = self._last_stream
        if self._are_headers_overdue():
            self._limits.on_reject("max-header-seconds")
            self.transport.abort()
        elif self._keepalive.is_dead():
            self.transport.abort()
        elif self._keepalive.is_due():
            self.transport.write(frames.frame(FrameType.PING, 0, CONNECTION, b"raftkv\0\0"))

    def _are_headers_overdue(self) -> bool:
        """Return whether the client's settings, or the rest of a header block, have taken too long."""
        if self._queued_calls or self.is_paused:  # the member may not be reading
            self._headers_began = self._now()
        is_incomplete = bool(self._block) or not self._has_settings
        return is_incomplete and self._now() - self._headers_began > self._limits.header_seconds

    def drain(self) -> None:
        """Send GOAWAY, and close once the open streams have ended."""
        if not self._is_draining:
            self._is_draining = True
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
        self._is_draining = False  # otherwise ending the last call would close before the GOAWAY below
        self.interrupt(unavailable("raftkv: the connection is closed after an error"))
        self.send(frames.go_away(self._last_stream, error.code, str(error)))
        self._close()

    def _close(self) -> None:
        """Flush and close. A client that does not read is aborted after ``CLOSE_SECONDS``."""
        self._flush()
        self.transport.close()
        if self._abort_timer is None:
            self._abort_timer = self._loop.call_later(CLOSE_SECONDS, self.transport.abort)

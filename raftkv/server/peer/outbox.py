"""The bounded send buffer of a peer stream."""

import asyncio
from typing import Final

from raftkv.server.peer.frames import HEADER_BYTES, KEEPALIVE_FRAME, frame_header
from raftkv.server.runtime.metrics import PeerTraffic

DEFAULT_LIMIT_BYTES: Final = 64 * 1024 * 1024


class Outbox:
    """Writes frames to one stream's connection, which buffers them in order, up to a limit in bytes.

    An outbox lasts as long as its stream. Unsent frames are dropped when the stream breaks, because only Raft
    knows whether they are still worth sending.
    """

    def __init__(
        self,
        transport: asyncio.WriteTransport,
        limit_bytes: int = DEFAULT_LIMIT_BYTES,
        traffic: PeerTraffic | None = None,
    ) -> None:
        """``traffic`` counts the bytes written."""
        self._transport = transport
        self._limit_bytes = limit_bytes
        self._traffic = traffic
        self._put_bytes = 0

    @property
    def waiting_bytes(self) -> int:
        """Bytes in the connection's send buffer."""
        return self._transport.get_write_buffer_size()

    @property
    def taken_bytes(self) -> int:
        """Bytes that have left the buffer. If this stops growing while bytes wait, the stream has stalled."""
        return self._put_bytes - self.waiting_bytes

    def put(self, payload: bytes) -> bool:
        """Append a frame. Return False, and write nothing, if the buffer would exceed its limit."""
        if self.waiting_bytes + HEADER_BYTES + len(payload) > self._limit_bytes:
            return False
        self._write(frame_header(len(payload)) + payload)
        return True

    def put_keepalive(self) -> None:
        """Append an empty frame, so that a dead connection is detected on an idle stream."""
        self._write(KEEPALIVE_FRAME)

    def _write(self, frame: bytes) -> None:
        if self._transport.is_closing():
            return  # uvloop would raise here, and a closed peer connection must not stop the member
        self._transport.write(frame)
        self._put_bytes += len(frame)
        if self._traffic is not None:
            self._traffic.sent_bytes += len(frame)

"""What a stream sends: frames on their way into its connection, bounded in bytes."""

import asyncio
from typing import Final

from raftkv.server.peer.frames import HEADER_BYTES, SIGN_OF_LIFE, frame_header
from raftkv.server.runtime.metrics import PeerTraffic

DEFAULT_LIMIT_BYTES: Final = 64 * 1024 * 1024


class Outbox:
    """Writes to one stream's connection, which keeps what the peer does not take yet, in order.

    It lives and dies with its stream. What was not sent when the stream broke is dropped with it: only Raft
    knows whether it still makes sense to send it.
    """

    def __init__(
        self,
        transport: asyncio.WriteTransport,
        limit_bytes: int = DEFAULT_LIMIT_BYTES,
        traffic: PeerTraffic | None = None,
    ) -> None:
        """``traffic`` counts what is put."""
        self._transport = transport
        self._limit_bytes = limit_bytes
        self._traffic = traffic
        self._put_bytes = 0

    @property
    def waiting_bytes(self) -> int:
        """How much the peer did not take yet."""
        return self._transport.get_write_buffer_size()

    @property
    def taken_bytes(self) -> int:
        """How much it took: while this stands still and something waits, the stream stalls."""
        return self._put_bytes - self.waiting_bytes

    def put(self, payload: bytes) -> bool:
        """Append a frame; False, and nothing done, if more would wait than the limit."""
        if self.waiting_bytes + HEADER_BYTES + len(payload) > self._limit_bytes:
            return False
        self._write(frame_header(len(payload)) + payload)
        return True

    def put_sign_of_life(self) -> None:
        """Append an empty frame, so that an idle stream is seen to be alive, or found dead."""
        self._write(SIGN_OF_LIFE)

    def _write(self, frame: bytes) -> None:
        if self._transport.is_closing():
            return  # uvloop's raises, and a member must not end because a peer's connection did
        self._transport.write(frame)
        self._put_bytes += len(frame)
        if self._traffic is not None:
            self._traffic.sent_bytes += len(frame)

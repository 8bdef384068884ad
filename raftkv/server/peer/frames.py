"""Framing of a peer stream: each payload is preceded by its length, as 4 bytes, big-endian.

A frame of length 0 is a keepalive.
"""

from collections.abc import Iterator
from typing import Final

from raftkv.errors import PeerProtocolError

MAX_FRAME_BYTES: Final = 64 * 1024 * 1024
"""Largest payload in bytes; a larger frame ends the stream. A Raft message is rarely over 1 MiB."""

HEADER_BYTES: Final = 4
KEEPALIVE_FRAME: Final = bytes(HEADER_BYTES)


def frame_header(length: int) -> bytes:
    """Return the length prefix for a payload of ``length`` bytes."""
    return length.to_bytes(HEADER_BYTES, "big")


class FrameReader:
    """Splits a byte stream that arrives in pieces of any size into payloads."""

    def __init__(self, max_frame_bytes: int = MAX_FRAME_BYTES) -> None:
        self._max_frame_bytes = max_frame_bytes
        self._rest = bytearray()

    def feed(self, piece: bytes) -> Iterator[bytes]:
        """Yield each payload that ``piece`` completes. The caller must exhaust the iterator.

        Raises PeerProtocolError as soon as a header announces an oversized frame. The stream is unusable
        after that.
        """
        length = len(piece) - HEADER_BYTES
        if not self._rest and 0 < length <= self._max_frame_bytes and piece.startswith(frame_header(length)):
            yield piece[HEADER_BYTES:]  # the common case: exactly one whole frame
            return
        self._rest += piece
        start = 0
        while len(self._rest) >= start + HEADER_BYTES:
            payload_start = start + HEADER_BYTES
            length = int.from_bytes(self._rest[start:payload_start], "big")
            if length > self._max_frame_bytes:
                raise PeerProtocolError(f"a frame of {length} bytes, more than {self._max_frame_bytes}")
            if len(self._rest) < payload_start + length:
                break
            start = payload_start + length
            if length:
                yield bytes(memoryview(self._rest)[payload_start:start])
        del self._rest[:start]

"""The outbox writes frames in order, up to a limit, and never to a closing connection."""

import asyncio
from typing import Any

from raftkv.server.peer.frames import HEADER_BYTES, KEEPALIVE_FRAME, FrameReader
from raftkv.server.peer.outbox import Outbox


class Connection(asyncio.WriteTransport):
    """A fake connection that records its writes and has a settable buffer size."""

    def __init__(self) -> None:
        self.written = b""
        self.waiting = 0
        self.closing = False

    def write(self, data: Any) -> None:
        self.written += data

    def get_write_buffer_size(self) -> int:
        return self.waiting

    def is_closing(self) -> bool:
        return self.closing


def test_frames_are_written_in_order() -> None:
    connection = Connection()
    outbox = Outbox(connection)
    payloads = [b"one", b"two", b"three"]
    assert all(outbox.put(payload) for payload in payloads)
    assert list(FrameReader().feed(connection.written)) == payloads


def test_frame_that_would_exceed_the_limit_is_rejected() -> None:
    connection = Connection()
    outbox = Outbox(connection, limit_bytes=20)
    connection.waiting = 4
    assert outbox.put(bytes(12))
    connection.waiting = 20
    assert not outbox.put(b"")
    assert connection.written == b"\0\0\0\x0c" + bytes(12)


def test_taken_bytes_are_those_that_left_the_buffer() -> None:
    connection = Connection()
    outbox = Outbox(connection)
    outbox.put(bytes(100 - HEADER_BYTES))
    connection.waiting = 70
    assert (outbox.waiting_bytes, outbox.taken_bytes) == (70, 30)


def test_keepalive_is_an_empty_frame() -> None:
    connection = Connection()
    Outbox(connection).put_keepalive()
    assert connection.written == KEEPALIVE_FRAME


def test_nothing_is_written_to_a_connection_that_closes() -> None:
    """Uvloop's transports would raise, and a closed peer connection must not stop the member."""
    connection = Connection()
    outbox = Outbox(connection)
    connection.closing = True
    assert outbox.put(b"abc")
    outbox.put_keepalive()
    assert connection.written == b""

"""What one stream sends: in order, bounded, and never into a connection that closes."""

import asyncio
from typing import Any

from raftkv.server.peer.frames import HEADER_BYTES, KEEPALIVE_FRAME, FrameReader
from raftkv.server.peer.outbox import Outbox


class Connection(asyncio.WriteTransport):
    """What was written, and how much of it the peer did not take yet."""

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


def test_frames_leave_in_order() -> None:
    connection = Connection()
    outbox = Outbox(connection)
    payloads = [b"one", b"two", b"three"]
    assert all(outbox.put(payload) for payload in payloads)
    assert list(FrameReader().feed(connection.written)) == payloads


def test_what_would_exceed_the_limit_is_not_taken() -> None:
    connection = Connection()
    outbox = Outbox(connection, limit_bytes=20)
    connection.waiting = 4
    assert outbox.put(bytes(12))
    connection.waiting = 20
    assert not outbox.put(b"")
    assert connection.written == b"\0\0\0\x0c" + bytes(12)


def test_the_peer_has_taken_what_does_not_wait_any_more() -> None:
    connection = Connection()
    outbox = Outbox(connection)
    outbox.put(bytes(100 - HEADER_BYTES))
    connection.waiting = 70
    assert (outbox.waiting_bytes, outbox.taken_bytes) == (70, 30)


def test_a_sign_of_life_is_an_empty_frame() -> None:
    connection = Connection()
    Outbox(connection).put_keepalive()
    assert connection.written == KEEPALIVE_FRAME


def test_nothing_is_written_to_a_connection_that_closes() -> None:
    """Uvloop's transports raise then, and a member must not end because a peer's connection did."""
    connection = Connection()
    outbox = Outbox(connection)
    connection.closing = True
    assert outbox.put(b"abc")
    outbox.put_keepalive()
    assert connection.written == b""

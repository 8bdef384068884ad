"""A minimal single-file log, without recovery.

A record consists of the payload's length (4 bytes, little-endian), a ``zlib.crc32`` of the length and the
payload (4 bytes), and the payload. Records are contiguous, and each is fsynced before the next is written.
"""

from zlib import crc32

from raftkv.classroom.exercise import NotWritten

HEADER_BYTES = 8


class Damaged(Exception):
    """A record that had been fsynced is corrupt. The server must not start with this log."""


class LogWithoutRecovery:
    """Base class for the student's log."""

    def recover(self, data: bytes) -> int:
        """Return the length of the file's valid prefix. Raises Damaged if the rest is not a torn tail."""
        raise NotWritten("recover")


def record(payload: bytes) -> bytes:
    """Encode a payload as a record."""
    length = len(payload).to_bytes(4, "little")
    return length + crc32(length + payload).to_bytes(4, "little") + payload

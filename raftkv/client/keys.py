"""Conversion of keys and values to bytes, and key ranges."""

from raftkv.client.arguments import wrong_type

Text = bytes | str
"""A key or a value: bytes, or a str that is encoded as UTF-8."""

EVERYTHING = b"\0"
"""The range end that means every key from the start onwards."""


def as_bytes(name: str, text: Text) -> bytes:
    """Return a key or value as bytes. Raises a TypeError that names the argument for other types."""
    if isinstance(text, str):
        return text.encode()
    if isinstance(text, bytes):
        return text
    raise wrong_type(name, "bytes or str", text)


def shown(key: bytes) -> str:
    """Return a key in quotes, for a message."""
    return repr(key.decode(errors="backslashreplace"))


def range_of(start: Text, end: Text | None) -> tuple[bytes, bytes]:
    """Return the bounds of [start, end). An ``end`` of None means no upper bound."""
    return as_bytes("start", start) or b"\0", EVERYTHING if end is None else as_bytes("end", end)


def prefix_of(prefix: Text) -> tuple[bytes, bytes]:
    """Return the bounds of the keys that begin with ``prefix``. An empty prefix matches all keys."""
    start = as_bytes("prefix", prefix)
    stem = start.rstrip(b"\xff")
    end = stem[:-1] + bytes([stem[-1] + 1]) if stem else EVERYTHING
    return start or b"\0", end

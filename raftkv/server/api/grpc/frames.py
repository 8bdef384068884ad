"""The frames of HTTP/2 and what is written in them (RFC 9113 §4, §6, §7), and headers as they are sent."""

from enum import IntEnum
from struct import Struct
from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD_BYTES: Final = 9
CONNECTION: Final = 0
"""The number of the stream that frames about the whole connection name."""

DEFAULT_TABLE_SIZE: Final = 4096
DEFAULT_WINDOW: Final = 65_535
MAX_WINDOW: Final = (1 << 31) - 1
SMALLEST_MAX_FRAME: Final = 16_384
LARGEST_MAX_FRAME: Final = (1 << 24) - 1

_HEAD: Final = Struct(">BHBBL")
_SETTING: Final = Struct(">HL")
_NUMBER: Final = Struct(">L")


class FrameType(IntEnum):
    """What a frame is about (§6)."""

    DATA = 0
    HEADERS = 1
    PRIORITY = 2
    RST_STREAM = 3
    SETTINGS = 4
    PUSH_PROMISE = 5
    PING = 6
    GOAWAY = 7
    WINDOW_UPDATE = 8
    CONTINUATION = 9


class Flag:
    """Flags of frames; ACK has the bit of END_STREAM. Plain numbers: an enum's take a microsecond to join."""

    END_STREAM: Final = 0x1
    ACK: Final = 0x1
    END_HEADERS: Final = 0x4
    PADDED: Final = 0x8
    PRIORITY: Final = 0x20


class Setting(IntEnum):
    """What a SETTINGS frame sets (§6.5.2)."""

    HEADER_TABLE_SIZE = 1
    ENABLE_PUSH = 2
    MAX_CONCURRENT_STREAMS = 3
    INITIAL_WINDOW_SIZE = 4
    MAX_FRAME_SIZE = 5
    MAX_HEADER_LIST_SIZE = 6


class ErrorCode(IntEnum):
    """Why a stream or a connection ends (§7)."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    ENHANCE_YOUR_CALM = 11


class Http2Error(Exception):
    """A peer broke the rules, and its connection ends with a GOAWAY of this ``code`` and text."""

    def __init__(self, code: ErrorCode, text: str) -> None:
        super().__init__(text)
        self.code = code


def read_head(data: bytes, position: int) -> tuple[int, int, int, int]:
    """Return length, type, flags and stream of the frame that begins at ``position``."""
    high, low, kind, flags, stream = _HEAD.unpack_from(data, position)
    return high << 16 | low, kind, flags, stream & MAX_WINDOW


def frame(kind: FrameType, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Return a frame."""
    return head(len(payload), kind, flags, stream) + payload


def head(size: int, kind: int, flags: int, stream: int) -> bytes:
    """Return the head of a frame with a payload of ``size`` bytes."""
    return _HEAD.pack(size >> 16, size & 0xFFFF, kind, flags, stream)


def header_block(stream: int, block: bytes) -> bytes:
    """Return a HEADERS frame, with CONTINUATION frames for a long block; ``with_size_update`` still fits."""
    size = SMALLEST_MAX_FRAME - 1
    if len(block) <= size:
        return frame(FrameType.HEADERS, Flag.END_HEADERS, stream, block)
    first, *middle, last = (block[start : start + size] for start in range(0, len(block), size))
    return (
        frame(FrameType.HEADERS, 0, stream, first)
        + b"".join(frame(FrameType.CONTINUATION, 0, stream, part) for part in middle)
        + frame(FrameType.CONTINUATION, Flag.END_HEADERS, stream, last)
    )


def with_size_update(data: bytes) -> bytes:
    """Make the HEADERS frame at the start of ``data`` set the dynamic table's size to 0 (RFC 7541 §6.3)."""
    length, kind, flags, stream = read_head(data, 0)
    return head(length + 1, kind, flags, stream) + b"\x20" + data[HEAD_BYTES:]


def settings(values: dict[Setting, int]) -> bytes:
    """Return a SETTINGS frame."""
    payload = b"".join(_SETTING.pack(setting, value) for setting, value in values.items())
    return frame(FrameType.SETTINGS, 0, CONNECTION, payload)


def read_settings(payload: bytes) -> list[tuple[int, int]]:
    """Return the settings of a frame, in their order. Raises Http2Error."""
    if len(payload) % _SETTING.size:
        raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"settings of {len(payload)} bytes")
    return list(_SETTING.iter_unpack(payload))


def window_update(stream: int, size: int) -> bytes:
    """Return a frame that lets the peer send ``size`` more bytes."""
    return frame(FrameType.WINDOW_UPDATE, 0, stream, _NUMBER.pack(size))


def reset(stream: int, code: ErrorCode) -> bytes:
    """Return a frame that ends a stream."""
    return frame(FrameType.RST_STREAM, 0, stream, _NUMBER.pack(code))


def go_away(last: int, code: ErrorCode, text: str = "") -> bytes:
    """Return a frame that ends a connection; no stream after ``last`` was or will be looked at."""
    return frame(FrameType.GOAWAY, 0, CONNECTION, _NUMBER.pack(last) + _NUMBER.pack(code) + text.encode())


def read_number(payload: bytes, what: str) -> int:
    """Return the number that is all of a payload. Raises Http2Error."""
    if len(payload) != _NUMBER.size:
        raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"{what} of {len(payload)} bytes")
    number: int = _NUMBER.unpack(payload)[0]
    return number


def without_padding(payload: bytes, flags: int) -> bytes:
    """Return what is in a DATA or HEADERS frame beside its padding (§6.1). Raises Http2Error."""
    if not flags & Flag.PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise Http2Error(ErrorCode.PROTOCOL_ERROR, "more padding than payload")
    return payload[1 : len(payload) - payload[0]]


def header(name: str, value: str) -> bytes:
    """Return a header that the receiver does not remember (RFC 7541 §6.2.2).

    So what is sent never depends on what was sent before, and can be made once for all connections.
    """
    return b"\0" + _text(name) + _text(value)


STATUS_OK: Final = b"\x88"
""":status 200 (RFC 7541, appendix A)."""


def _text(text: str) -> bytes:
    """Return a text with its length before it, not compressed (RFC 7541 §5.1, §5.2)."""
    data = text.encode("utf-8", "replace")
    size = len(data)
    if size < 127:
        return bytes((size,)) + data
    size -= 127
    length = bytearray((127,))
    while size > 127:
        length.append(size & 127 | 128)
        size >>= 7
    length.append(size)
    return bytes(length) + data

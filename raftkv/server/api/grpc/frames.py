"""Encoding and decoding of HTTP/2 frames (RFC 9113 §4, §6, §7), and encoding of header fields."""

from enum import IntEnum
from struct import Struct
from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_HEADER_BYTES: Final = 9
CONNECTION: Final = 0
"""The stream id of frames that apply to the whole connection."""

DEFAULT_TABLE_SIZE: Final = 4096
DEFAULT_WINDOW: Final = 65_535
MAX_WINDOW: Final = (1 << 31) - 1
DEFAULT_MAX_FRAME_BYTES: Final = 16_384
MAX_FRAME_BYTES: Final = (1 << 24) - 1

_FRAME_HEADER: Final = Struct(">LBL")
"""Length (24 bits) and type (8 bits) as one number, then flags and stream id."""

_SETTING: Final = Struct(">HL")
_NUMBER: Final = Struct(">L")


class FrameType(IntEnum):
    """Frame types (§6)."""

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


_DATA, _HEADERS = FrameType.DATA.value, FrameType.HEADERS.value


class Flag:
    """Frame flags; ACK shares its bit with END_STREAM. Plain integers: combining enum flags takes 1 µs."""

    END_STREAM: Final = 0x1
    ACK: Final = 0x1
    END_HEADERS: Final = 0x4
    PADDED: Final = 0x8
    PRIORITY: Final = 0x20


class Setting(IntEnum):
    """Parameters of a SETTINGS frame (§6.5.2)."""

    HEADER_TABLE_SIZE = 1
    ENABLE_PUSH = 2
    MAX_CONCURRENT_STREAMS = 3
    INITIAL_WINDOW_SIZE = 4
    MAX_FRAME_SIZE = 5
    MAX_HEADER_LIST_SIZE = 6


class ErrorCode(IntEnum):
    """Error codes of RST_STREAM and GOAWAY (§7)."""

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
    """A connection error. The connection is closed with a GOAWAY that carries ``code`` and the text."""

    def __init__(self, code: ErrorCode, text: str) -> None:
        super().__init__(text)
        self.code = code


def read_frame_header(data: bytes, position: int) -> tuple[int, int, int, int]:
    """Return the length, type, flags and stream id of the frame at ``position``."""
    first, flags, stream = _FRAME_HEADER.unpack_from(data, position)
    return first >> 8, first & 0xFF, flags, stream & MAX_WINDOW


def frame(kind: FrameType, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Return a frame."""
    return frame_header(len(payload), kind, flags, stream) + payload


def frame_header(size: int, kind: int, flags: int, stream: int) -> bytes:
    """Return the frame header for a payload of ``size`` bytes."""
    return _FRAME_HEADER.pack(size << 8 | kind, flags, stream)


def data_frame(stream: int, data: bytes) -> bytes:
    """Return a DATA frame that does not end its stream."""
    return _FRAME_HEADER.pack(len(data) << 8 | _DATA, 0, stream) + data


def response(stream: int, headers: bytes, data: bytes, trailers: bytes) -> bytes:
    """Return the three frames of a complete response. Each part must fit into one frame."""
    pack = _FRAME_HEADER.pack
    return b"".join(
        (
            pack(len(headers) << 8 | _HEADERS, Flag.END_HEADERS, stream),
            headers,
            pack(len(data) << 8 | _DATA, 0, stream),
            data,
            pack(len(trailers) << 8 | _HEADERS, Flag.END_HEADERS | Flag.END_STREAM, stream),
            trailers,
        )
    )


def header_block(stream: int, block: bytes) -> bytes:
    """Return a HEADERS frame and any CONTINUATION frames, with one byte spare for ``with_size_update``."""
    size = DEFAULT_MAX_FRAME_BYTES - 1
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
    length, kind, flags, stream = read_frame_header(data, 0)
    return frame_header(length + 1, kind, flags, stream) + b"\x20" + data[FRAME_HEADER_BYTES:]


def settings(values: dict[Setting, int]) -> bytes:
    """Return a SETTINGS frame."""
    payload = b"".join(_SETTING.pack(setting, value) for setting, value in values.items())
    return frame(FrameType.SETTINGS, 0, CONNECTION, payload)


def read_settings(payload: bytes) -> list[tuple[int, int]]:
    """Return the (identifier, value) pairs of a SETTINGS payload, in order. Raises Http2Error."""
    if len(payload) % _SETTING.size:
        raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"malformed SETTINGS of {len(payload)} bytes")
    return list(_SETTING.iter_unpack(payload))


def window_update(stream: int, size: int) -> bytes:
    """Return a WINDOW_UPDATE frame that lets the peer send ``size`` more bytes."""
    return frame(FrameType.WINDOW_UPDATE, 0, stream, _NUMBER.pack(size))


def reset(stream: int, code: ErrorCode) -> bytes:
    """Return a RST_STREAM frame."""
    return frame(FrameType.RST_STREAM, 0, stream, _NUMBER.pack(code))


def go_away(last: int, code: ErrorCode, text: str = "") -> bytes:
    """Return a GOAWAY frame. No stream after ``last`` was or will be processed."""
    return frame(FrameType.GOAWAY, 0, CONNECTION, _NUMBER.pack(last) + _NUMBER.pack(code) + text.encode())


def read_number(payload: bytes, what: str) -> int:
    """Decode a payload that consists of one 32-bit integer. Raises Http2Error."""
    if len(payload) != _NUMBER.size:
        raise Http2Error(ErrorCode.FRAME_SIZE_ERROR, f"malformed {what} of {len(payload)} bytes")
    number: int = _NUMBER.unpack(payload)[0]
    return number


def without_padding(payload: bytes) -> bytes:
    """Return the payload of a padded DATA or HEADERS frame without its padding (§6.1). Raises Http2Error."""
    if not payload or payload[0] >= len(payload):
        raise Http2Error(ErrorCode.PROTOCOL_ERROR, "padding is longer than the payload")
    return payload[1 : len(payload) - payload[0]]


def header(name: str, value: str) -> bytes:
    """Encode a header field as a literal without indexing (RFC 7541 §6.2.2).

    The encoding does not depend on earlier headers, so it can be computed once for all connections.
    """
    return b"\0" + _text(name) + _text(value)


STATUS_OK: Final = b"\x88"
"""The indexed header field ``:status: 200`` (RFC 7541, appendix A)."""


def _text(text: str) -> bytes:
    """Encode a length-prefixed string literal without Huffman coding (RFC 7541 §5.1, §5.2)."""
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


def has_request(opening: bytes) -> bool:
    """Return whether the bytes after a client's ``PREFACE`` include the header of a HEADERS frame."""
    start = len(PREFACE)
    while start + FRAME_HEADER_BYTES <= len(opening):
        length_and_type, _, _ = _FRAME_HEADER.unpack_from(opening, start)
        if length_and_type & 0xFF == _HEADERS:
            return True
        start += FRAME_HEADER_BYTES + (length_and_type >> 8)
    return False

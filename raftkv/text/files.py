"""Reader for text files as people save them: common encodings, with or without a BOM, any line ends.

UTF-16 and UTF-32 are recognized by their BOM, or by the zero bytes of an ASCII first character. Everything
else is UTF-8, except that a line which is not valid UTF-8 is Windows-1252. The choice is made line by line,
so it is the same for a stream and for a whole file, and lines appended in another editor are read correctly.

``decode`` reads a whole file and ``LineReader`` a stream.
"""

import codecs
import re
from collections import deque
from collections.abc import Iterator
from typing import IO, Any

CHUNK_BYTES = 64 * 1024

MAX_LINE_BYTES = 256 * 1024 * 1024
"""A longer line is refused. The largest request that a member takes fits, even as escaped JSON."""

CR_PROBE_BYTES = 1024 * 1024
"""A stream that has a CR but no LF in its first this many bytes has CR line ends."""

_WIDE = (  # UTF-32 comes first: its patterns start like those of UTF-16
    (rb"\xff\xfe\0\0|[^\0]\0\0\0", "utf-32-le"),
    (rb"\0\0\xfe\xff|\0\0\0[^\0]", "utf-32-be"),
    (rb"\xff\xfe|[^\0]\0", "utf-16-le"),
    (rb"\xfe\xff|\0[^\0]", "utf-16-be"),
)
_BINARY = (
    (b"PK\x03\x04", "a ZIP archive or an Office document"),
    (b"\xd0\xcf\x11\xe0", "an Office document"),
    (b"\x1f\x8b", "a gzip archive"),
    (b"{\\rtf", "a rich text document"),
)
_UNQUOTED_CR = rb'(?>[^"\r]++|"(?>[^"\\]++|\\.)*+")*+\r'
"""Matches text up to its first CR that is not inside a quoted string."""

_BOM = "\ufeff"


class TextError(ValueError):
    """The input is not text in a supported encoding. ``line`` counts from 1."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(line, reason)
        self.line = line
        self.reason = reason

    def __str__(self) -> str:
        return f"line {self.line}: {self.reason}"


def decode(data: bytes) -> str:
    """Return the text of a file, without its BOM and with LF line ends. Raises TextError."""
    if encoding := _wide_encoding(data):
        try:
            data = data.decode(encoding).encode()
        except UnicodeDecodeError as error:
            raise _wide_error(error, 0) from None
    data = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    if (zero := data.find(b"\0", 0, CHUNK_BYTES)) >= 0:
        raise TextError(data.count(b"\n", 0, zero) + 1, "this is binary data, not text; save it as UTF-8")
    try:
        text = data.decode()
    except UnicodeDecodeError:
        text = "\n".join(_decode_line(line, number) for number, line in enumerate(data.split(b"\n"), 1))
    return text.removeprefix(_BOM).replace(f"\n{_BOM}", "\n")  # concatenated files have a BOM each


class LineReader:
    """Iterator over the lines of a byte stream, without BOMs and line ends. Raises TextError.

    A line is returned as soon as it has arrived, so the stream may be interactive or larger than memory.
    Unlike in ``decode``, a lone CR is data in a stream that has LF line ends: it may be part of a value.

    With ``keep_bytes``, bytes that are not UTF-8 become surrogate escapes instead of Windows-1252.
    ``number`` is the number of the last line returned, and ``first_cp1252`` that of the first line that was
    read as Windows-1252, or 0.
    """

    def __init__(self, stream: IO[bytes], *, keep_bytes: bool = False) -> None:
        self.number = 0
        self.first_cp1252 = 0
        self._stream: Any = stream
        self._keep_bytes = keep_bytes
        self._ready: deque[bytes] = deque()
        self._batches = self._split()

    def __iter__(self) -> "LineReader":
        return self

    def __next__(self) -> str:
        while not self._ready:
            self._ready.extend(next(self._batches))
        self.number += 1
        line = self._ready.popleft().removeprefix(codecs.BOM_UTF8).removesuffix(b"\r")
        try:
            return line.decode("utf-8", "surrogateescape" if self._keep_bytes else "strict")
        except UnicodeDecodeError:
            self.first_cp1252 = self.first_cp1252 or self.number
            return _decode_line(line, self.number)

    def arrived(self) -> Iterator[str]:
        """Yield the lines that can be returned without waiting for the stream."""
        while self._ready:
            yield next(self)

    def _split(self) -> Iterator[list[bytes]]:
        """Yield the lines that each chunk completes."""
        pending, end = bytearray(), b""
        for chunk in self._utf8_chunks():
            pending += chunk
            if not end and b"\n" in chunk:
                end = b"\n"
            elif not end and b"\r" in chunk[:-1] and len(pending) > CR_PROBE_BYTES:
                end = b"\r" if re.match(_UNQUOTED_CR, pending) else b""
            if end and end in chunk:
                if end == b"\r":
                    pending = pending.replace(b"\n", b"\r")
                *lines, rest = bytes(pending).split(end)
                pending = bytearray(rest)
                yield lines
            elif len(pending) > MAX_LINE_BYTES:
                raise TextError(self.number + 1, f"the line is longer than {MAX_LINE_BYTES >> 20} MiB")
        if not end and re.match(_UNQUOTED_CR, pending):
            yield bytes(pending).removesuffix(b"\r").split(b"\r")
        elif pending:
            yield [bytes(pending)]

    def _utf8_chunks(self) -> Iterator[bytes]:
        """Yield the stream as it arrives, with UTF-16 and UTF-32 converted to UTF-8."""
        read = getattr(self._stream, "read1", self._stream.read)
        chunk = b""
        while len(chunk) < 4 and b"\n" not in chunk and (more := read(CHUNK_BYTES)):
            chunk += more
        encoding = _wide_encoding(chunk)
        decoder = codecs.getincrementaldecoder(encoding)() if encoding else None
        try:
            while chunk:
                yield decoder.decode(chunk).encode() if decoder else chunk
                chunk = read(CHUNK_BYTES)
            if decoder:
                decoder.decode(b"", final=True)
        except UnicodeDecodeError as error:
            raise _wide_error(error, self.number) from None


def encoding_of(start: bytes) -> str:
    """Return the Unicode codec for a file with this start. The codec keeps a BOM."""
    return next((encoding for pattern, encoding in _WIDE if re.match(pattern, start)), "utf-8")


def _wide_encoding(start: bytes) -> str:
    """Return the UTF-16 or UTF-32 codec for a file with this start, or "". Raises TextError."""
    for magic, kind in _BINARY:
        if start.startswith(magic):
            raise TextError(1, f"this is {kind}, not plain text; unpack it, or save it as text")
    encoding = encoding_of(start)
    return "" if encoding == "utf-8" else encoding


def _wide_error(error: UnicodeDecodeError, lines_before: int) -> TextError:
    line = lines_before + error.object[: error.start].decode(error.encoding, "replace").count("\n") + 1
    return TextError(line, f"not valid {error.encoding[:6].upper()}: the file is truncated or corrupt")


def _decode_line(line: bytes, number: int) -> str:
    line = line.removeprefix(codecs.BOM_UTF8)
    try:
        return line.decode()
    except UnicodeDecodeError:
        pass
    try:
        return line.decode("cp1252")
    except UnicodeDecodeError as error:
        reason = f"byte 0x{line[error.start]:02X} is neither UTF-8 nor Windows-1252; save the file as UTF-8"
        raise TextError(number, reason) from None

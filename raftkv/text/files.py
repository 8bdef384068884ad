"""Conversion of the bytes of users' files and streams into text.

``decode`` reads a whole file, in the first of a few encodings that fits. ``LineReader`` reads a stream, which
must be Unicode: its first lines are used before the bytes that could reveal a code page have arrived.
"""

import codecs
import json
import locale
import re
from collections import deque
from collections.abc import Callable, Iterator
from functools import cache
from io import BytesIO
from typing import IO, Any

CHUNK_BYTES = 64 * 1024

MAX_LINE_BYTES = 256 * 1024 * 1024
"""A longer line is refused. The largest request that a member takes fits, even as escaped JSON."""

CR_PROBE_BYTES = 1024 * 1024
"""A stream that has a CR but no LF in its first this many bytes has CR line ends."""

_UNQUOTED_CR = rb'(?>[^"\r]++|"(?>[^"\\]++|\\.)*+")*+\r'
"""Matches text up to its first CR that is not inside a quoted string."""

_NOTHING_FITS = "latin-1"
"""Decodes any bytes. As the last candidate, it keeps the library from guessing or replacing characters."""

_EMPTY = (
    b"",
    codecs.BOM_UTF8,
    codecs.BOM_UTF16_LE,
    codecs.BOM_UTF16_BE,
    codecs.BOM_UTF32_LE,
    codecs.BOM_UTF32_BE,
)
"""The files without text. The library would log that it has failed to decode them."""

_BOM = "\ufeff"


class TextError(ValueError):
    """The input is not text in a supported encoding. ``line`` counts from 1; 0 is the whole file."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(line, reason)
        self.line = line
        self.reason = reason

    def __str__(self) -> str:
        return f"line {self.line}: {self.reason}" if self.line else self.reason


@cache  # a command may read a file several times
def warn_once(text: str) -> None:
    """Log a warning, unless it has been given since the last ``warn_once.cache_clear()``."""
    import logging  # without a handler, it prints the line on stderr

    logging.getLogger(__name__).warning("raftkv: %s", text)


def decode(data: bytes, name: str = "", warn: Callable[[str], None] = warn_once) -> str:
    """Return the text of a file, without its BOM and with LF line ends. Raises TextError.

    A BOM decides the encoding. Without one, it is the first that fits of UTF-8, this system's code page, and
    Windows-1252. Since the last two are only a guess, a file that has a ``name`` then gets a warning.
    """
    from bs4 import UnicodeDammit  # slow to import, and most commands read no file

    if data in _EMPTY:
        return ""
    found = UnicodeDammit(data, user_encodings=["utf-8", locale.getencoding(), "cp1252", _NOTHING_FITS])
    text, encoding = _plain(found.unicode_markup or ""), found.original_encoding or _NOTHING_FITS
    if found.detector.sniffed_encoding not in (None, encoding):
        reason = "not in the encoding of the file's byte order mark; retype the line, and save it as UTF-8"
        raise TextError(_first_line_outside_utf_8(data), reason)
    if encoding == _NOTHING_FITS:
        raise TextError(
            _first_line_outside_utf_8(data), "not text in a known encoding; save the file as UTF-8"
        )
    if name and not encoding.startswith("utf"):
        shown = name if name.isprintable() else ascii(name)
        code_page = encoding.replace("cp125", "Windows-125")
        warn(f"{shown} is not Unicode, and was read as {code_page}; if letters are wrong, save it as UTF-8")
    return text


def decode_unicode(data: bytes) -> str:
    """Return the lines of a file that must be Unicode, such as JSON, as one text. Raises TextError."""
    return _plain("\n".join(LineReader(BytesIO(data))))


def decode_name(name: bytes, code_page: str) -> str:
    """Return a file's name, which is in UTF-8 or a code page. Bytes that fit neither become escapes."""
    from bs4 import UnicodeDammit

    if name in _EMPTY:
        return name.decode(errors="backslashreplace")
    found = UnicodeDammit(name, known_definite_encodings=["utf-8", code_page, _NOTHING_FITS])
    return name.decode(code_page if found.original_encoding == code_page else "utf-8", "backslashreplace")


def _first_line_outside_utf_8(data: bytes) -> int:
    lines = enumerate(data.splitlines(), 1)
    return next((number for number, line in lines if line.decode(errors="ignore").encode() != line), 0)


def _plain(text: str) -> str:
    """Return a text without BOMs and with LF line ends. Raises TextError if it is not plain text."""
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if (zero := text.find("\0")) >= 0:
        raise TextError(text.count("\n", 0, zero) + 1, "this is binary data, not text; save it as UTF-8")
    if text.startswith("{\\rtf"):
        raise TextError(0, "this is a rich text document; save it as plain text in UTF-8")
    return text.removeprefix(_BOM).replace(f"\n{_BOM}", "\n")  # concatenated files have a BOM each


class LineReader:
    """Iterator over the lines of a byte stream, without BOMs and line ends. Raises TextError.

    A line is returned as soon as it has arrived, so the stream may be interactive or larger than memory.
    Unlike in ``decode``, a lone CR is data in a stream that has LF line ends: it may be part of a value.

    With ``keep_bytes``, bytes that are not UTF-8 become surrogate escapes instead of an error. ``number`` is
    the number of the last line returned.
    """

    def __init__(self, stream: IO[bytes], *, keep_bytes: bool = False) -> None:
        self.number = 0
        self._stream: Any = stream
        self._keep_bytes = keep_bytes
        self._ready: deque[bytes] = deque()
        self._batches = self._split()

    def __iter__(self) -> LineReader:
        return self

    def __next__(self) -> str:
        while not self._ready:
            self._ready.extend(next(self._batches))
        self.number += 1
        line = self._ready.popleft().removeprefix(codecs.BOM_UTF8).removesuffix(b"\r")
        try:
            return line.decode("utf-8", "surrogateescape" if self._keep_bytes else "strict")
        except UnicodeDecodeError:
            advice = "save the input as UTF-8, or convert it, as with `iconv -f WINDOWS-1252 -t UTF-8`"
            raise TextError(self.number, f"not UTF-8; {advice}") from None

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
        encoding = json.detect_encoding(chunk)
        decoder = None if encoding.startswith("utf-8") else codecs.getincrementaldecoder(encoding)()
        try:
            while chunk:
                yield decoder.decode(chunk).encode() if decoder else chunk
                chunk = read(CHUNK_BYTES)
            if decoder:
                decoder.decode(b"", final=True)
        except UnicodeDecodeError as error:
            raise _damaged(error, self.number) from None


def _damaged(error: UnicodeDecodeError, lines_before: int) -> TextError:
    line = lines_before + error.object[: error.start].decode(error.encoding, "replace").count("\n") + 1
    return TextError(line, f"not valid {error.encoding[:6].upper()}: the file is truncated or corrupt")

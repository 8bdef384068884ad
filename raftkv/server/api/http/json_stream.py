"""Splits a byte stream into JSON values, which may or may not be separated by white space.

The scanner tracks only brackets and strings, and reads each byte once however the stream is chunked.
Validation is left to the decoder, with one exception: the start of an incomplete value is checked for syntax
errors, so that a client waiting for a response learns of its mistake.
"""

import re

from raftkv.errors import InvalidRequest
from raftkv.schema.go_errors import END_OF_STREAM, stream_error

MAX_BRACKETS = 20_000
"""Brackets and strings in one value; more raise InvalidRequest. No streamed request needs that many."""

CHECKED_BYTES = 4096
"""Total bytes of one incomplete value that are checked for syntax errors, over all attempts.

Checking takes up to 4 µs per byte. Errors in a longer value, or in one that arrives byte by byte, are
reported when the value ends.
"""

MAX_BARE_VALUE_BYTES = 1024
"""A longer number or bare word cannot be valid, so it is returned without waiting for its end."""

_SPACE = re.compile(rb"[ \t\r\n]*")
_NEXT = re.compile(rb'[{}\[\]"]')
_IN_STRING = re.compile(rb'[^"\\]*(?:\\.[^"\\]*)*', re.DOTALL)
_BARE = re.compile(rb'[^ \t\r\n{}\[\]"]+')


class JsonSplitter:
    """Incremental splitter: call ``feed``, then ``next`` until it returns None, and ``rest`` at the end."""

    def __init__(self) -> None:
        self._data = bytearray()
        self._restart()

    def _restart(self) -> None:
        self._position = 0
        self._depth = 0
        self._tokens = 0
        self._checked = 0
        self._in_string = False

    @property
    def held(self) -> int:
        """The number of buffered bytes that have not been returned yet."""
        return len(self._data)

    def feed(self, piece: bytes) -> None:
        """Append bytes to the buffer."""
        self._data += piece

    def next(self) -> bytes | None:
        """Return the next complete value, or None if more data is needed. Raises InvalidRequest."""
        if self._position == 0:
            space = _SPACE.match(self._data)
            assert space is not None
            del self._data[: space.end()]
        while self._position < len(self._data):
            if self._in_string:
                if not self._end_string():
                    return self._invalid_prefix()
            elif not self._step():
                return self._invalid_prefix()
            if self._depth <= 0 and not self._in_string:
                return self._pop_value()
        return self._invalid_prefix()

    def _invalid_prefix(self) -> bytes | None:
        """Return the buffered start of a value if it is short and already has a syntax error, else None."""
        self._checked += len(self._data)
        if not self._data or self._checked > CHECKED_BYTES:
            return None
        if stream_error(bytes(self._data)) in (None, END_OF_STREAM):
            return None
        self._position = len(self._data)
        return self._pop_value()

    def rest(self) -> bytes:
        """Return what remains at the end of the stream: an incomplete value, a number, or nothing."""
        return bytes(self._data).strip()

    def _step(self) -> bool:
        """Advance past the next bracket or opening quote. Return False if more data is needed."""
        if self._depth == 0 and (bare := _BARE.match(self._data, self._position)):
            # a number or bare word ends only when another character follows
            if bare.end() == len(self._data) and len(bare[0]) < MAX_BARE_VALUE_BYTES:
                return False
            self._position = bare.end()
            return True
        found = _NEXT.search(self._data, self._position)
        if found is None:
            self._position = len(self._data)
            return False
        self._tokens += 1
        if self._tokens > MAX_BRACKETS:
            raise InvalidRequest("JSON value has too many parts")
        self._position = found.end()
        match found[0]:
            case b"{" | b"[":
                self._depth += 1
            case b'"':
                self._in_string = True
            case _:
                self._depth -= 1
        return True

    def _end_string(self) -> bool:
        """Advance to the end of the current string. Return False if more data is needed."""
        inside = _IN_STRING.match(self._data, self._position)
        assert inside is not None
        self._position = inside.end()
        if self._data[self._position : self._position + 1] != b'"':
            return False
        self._position += 1
        self._in_string = False
        return True

    def _pop_value(self) -> bytes:
        value = bytes(self._data[: self._position])
        del self._data[: self._position]
        self._restart()
        return value

"""HPACK decoding of request headers (RFC 7541), with caches for repeated headers.

A client without deadlines repeats its header blocks byte for byte. With a deadline, ``grpc-timeout`` varies,
and grpc-go adds each new value to the dynamic table. Such a block must be decoded, but its other fields still
lead to the same call.
"""

import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import chain
from typing import Final

from hpack import Decoder, HPACKError, OversizedHeaderListError
from hpack.table import HeaderTable

from raftkv.errors import InvalidRequest
from raftkv.server.api.call_options import seconds_of
from raftkv.server.api.grpc.frames import ErrorCode, Http2Error
from raftkv.server.api.grpc.stream import PreparedCall, StartCall
from raftkv.server.api.limits import ConnectionLimits

MAX_CACHED_BLOCKS: Final = 64
MAX_CACHED_BLOCK_BYTES: Final = 1024
"""Compressed size of a cached header block; a larger one is decoded every time."""

MAX_CACHED_CALLS: Final = 16
"""Calls with a deadline that are cached per connection; beyond this all are forgotten."""

MAX_CACHED_FIELDS: Final = 32
"""Fields of a cached call with a deadline. An empty field takes one byte to send, but 64 to keep."""

HEADER_BYTES_PER_CALL: Final = 1024
"""A call costs one more unit of stream quota for this many header bytes, since it keeps, say, its token."""

SIZE_UPDATES: Final = tuple(bytes((first,)) for first in range(0x20, 0x40))
"""First bytes of a header block that starts with a dynamic table size update (RFC 7541 §6.3)."""

FIELD_OVERHEAD_BYTES: Final = 32
"""Bytes that a field adds to a header list, besides its name and value (RFC 9113 §6.5.2)."""

_INDEXED_FIELDS: Final = re.compile(rb"[\x81-\xfe]{0,32}(?![\x20-\x3f])")
"""Fields of one byte, which is an index into the table (RFC 7541 §6.1), unless a size update follows."""

Field = tuple[bytes, bytes]


class Headers(dict[str, str]):
    """The last value of each header of a request; ``fields`` has all of them, in order."""

    def __init__(self, fields: Iterable[tuple[str, str]]) -> None:
        self.fields = list(fields)
        super().__init__(self.fields)


class TrackedTable(HeaderTable):
    """An HPACK dynamic table (RFC 7541 §2.3.2) that records whether it has changed.

    While the table is unchanged, identical header blocks decode to identical headers.
    """

    has_changed = False

    def add(self, name: bytes, value: bytes) -> None:
        """Add an entry to the table."""
        self.has_changed = True
        super().add(bytes(name), bytes(value))  # hpack before 4.2 passes memoryviews


class HeaderDecoder:
    """Decodes one connection's header blocks. ``calls`` maps headers to the function that starts a call."""

    def __init__(self, calls: Callable[[Headers], StartCall], limits: ConnectionLimits) -> None:
        self.cost = 1  # stream quota needed by the most recently read header block
        self._calls = calls
        self._limits = limits
        self._decoder = Decoder(max_header_list_size=limits.header_bytes)
        self._table = self._decoder.header_table = TrackedTable()
        self._cache: dict[bytes, StartCall] = {}
        self._timed_calls: dict[tuple[Field, ...], PreparedCall] = {}  # by all fields except the timeout

    def read(self, block: bytes) -> StartCall:
        """Return the function that starts a block's call.

        Blocks that leave the table unchanged are cached.
        """
        begin = self._cache.get(block)
        if begin is not None:
            self.cost = 1
            return begin
        try:
            fields = self._decode(block)
        except HPACKError as error:
            if isinstance(error, OversizedHeaderListError):
                self._limits.on_reject("max-header-bytes")
            raise Http2Error(ErrorCode.COMPRESSION_ERROR, f"headers: {error}") from None
        begin = self._call_for(fields)
        if self._table.has_changed or block[:1] in SIZE_UPDATES:
            self._table.has_changed = False
            self._cache.clear()  # cached blocks may refer to old table entries
        elif len(self._cache) < MAX_CACHED_BLOCKS and len(block) <= MAX_CACHED_BLOCK_BYTES:
            self._cache[block] = begin
        return begin

    def _decode(self, block: bytes) -> list[Field]:
        """Return a block's fields, and set ``cost``. Raises HPACKError.

        Most fields are indexes at the start of the block. Looking them up directly is much faster.
        """
        found = _INDEXED_FIELDS.match(block)
        indexes = found[0] if found else b""
        fields = [self._table.get_by_index(byte & 0x7F) for byte in indexes]
        fields += self._decoder.decode(block[len(indexes) :], raw=True)
        size, limit = sum(map(len, chain.from_iterable(fields))), self._limits.header_bytes
        if size + FIELD_OVERHEAD_BYTES * len(fields) > limit:
            raise OversizedHeaderListError(f"the header list is larger than {limit} bytes")
        self.cost = 1 + size // HEADER_BYTES_PER_CALL
        return fields

    def _call_for(self, fields: list[Field]) -> StartCall:
        """Return the call for these fields, from an earlier one if only the timeout differs."""
        timeout = dict(fields).get(b"grpc-timeout")
        others = tuple([field for field in fields if field[0] != b"grpc-timeout"])
        if timeout and (known := self._timed_calls.get(others)):
            with suppress(InvalidRequest):  # ``calls`` makes the error response
                return PreparedCall(known.start, known.options._replace(seconds=seconds_of(_text(timeout))))
        begin = self._calls(Headers((_text(name), _text(value)) for name, value in fields))
        if (
            timeout
            and isinstance(begin, PreparedCall)
            and self.cost == 1
            and len(others) <= MAX_CACHED_FIELDS
        ):
            if len(self._timed_calls) >= MAX_CACHED_CALLS:
                self._timed_calls.clear()
            self._timed_calls[others] = begin
        return begin


def _text(value: bytes) -> str:
    return value.decode("utf-8", "replace")

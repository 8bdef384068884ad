"""HPACK decoding of request headers (RFC 7541), with a cache for repeated header blocks."""

from collections.abc import Callable, Iterable
from typing import Final

from hpack import Decoder, HPACKError, OversizedHeaderListError
from hpack.table import HeaderTable

from raftkv.server.api.grpc.frames import ErrorCode, Http2Error
from raftkv.server.api.grpc.stream import StartCall
from raftkv.server.api.limits import ConnectionLimits

MAX_CACHED_BLOCKS: Final = 64
MAX_CACHED_BLOCK_BYTES: Final = 1024
"""Compressed size of a cached header block; a larger one is decoded every time."""

HEADER_BYTES_PER_CALL: Final = 1024
"""A call costs one more unit of stream quota for this many header bytes, since it keeps, say, its token."""

SIZE_UPDATES: Final = tuple(bytes((first,)) for first in range(0x20, 0x40))
"""First bytes of a header block that starts with a dynamic table size update (RFC 7541 §6.3)."""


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
        super().add(name, value)


class HeaderDecoder:
    """Decodes one connection's header blocks. ``calls`` maps headers to the function that starts a call."""

    def __init__(self, calls: Callable[[Headers], StartCall], limits: ConnectionLimits) -> None:
        self.cost = 1  # stream quota needed by the most recently read header block
        self._calls = calls
        self._limits = limits
        self._decoder = Decoder(max_header_list_size=limits.header_bytes)
        self._table = self._decoder.header_table = TrackedTable()
        self._cache: dict[bytes, StartCall] = {}

    def read(self, block: bytes) -> StartCall:
        """Return the function that starts a block's call.

        Blocks that leave the table unchanged are cached.
        """
        begin = self._cache.get(block)
        if begin is not None:
            self.cost = 1
            return begin
        try:
            fields = self._decoder.decode(block, raw=True)
        except HPACKError as error:
            if isinstance(error, OversizedHeaderListError):
                self._limits.on_reject("max-header-bytes")
            raise Http2Error(ErrorCode.COMPRESSION_ERROR, f"headers: {error}") from None
        headers = Headers((_text(name), _text(value)) for name, value in fields)
        self.cost = 1 + sum(len(name) + len(value) for name, value in fields) // HEADER_BYTES_PER_CALL
        begin = self._calls(headers)
        if self._table.has_changed or block[:1] in SIZE_UPDATES:
            self._table.has_changed = False
            self._cache.clear()  # cached blocks may refer to old table entries
        elif len(self._cache) < MAX_CACHED_BLOCKS and len(block) <= MAX_CACHED_BLOCK_BYTES:
            self._cache[block] = begin
        return begin


def _text(value: bytes) -> str:
    return value.decode("utf-8", "replace")

"""The heads of requests over HTTP/2, decompressed (RFC 7541)."""

from collections.abc import Callable, Iterable
from typing import Final

from hpack import Decoder, HPACKError, OversizedHeaderListError
from hpack.table import HeaderTable

from raftkv.server.api.grpc.frames import ErrorCode, Http2Error
from raftkv.server.api.grpc.stream import Begin
from raftkv.server.api.limits import ConnectionLimits

KEPT_HEADS: Final = 64
LONGEST_KEPT_HEAD: Final = 1024
"""Compressed, as it came; a longer one is decompressed each time."""

CALL_BYTES: Final = 1024
"""For so much of what its head says a call counts once more: it keeps that, as a token, until it ends."""

SIZE_UPDATES: Final = tuple(bytes((first,)) for first in range(0x20, 0x40))
"""With what a head begins that changes the size of the table (RFC 7541 §6.3)."""


class Headers(dict[str, str]):
    """The last value of each header of a request; ``fields`` has all of them, in order."""

    def __init__(self, fields: Iterable[tuple[str, str]]) -> None:
        self.fields = list(fields)
        super().__init__(self.fields)


class WatchedTable(HeaderTable):
    """The headers that a client told to be remembered (RFC 7541 §2.3.2).

    Until they change, a head of the same bytes has the same meaning.
    """

    has_changed = False

    def add(self, name: bytes, value: bytes) -> None:
        """Remember a header."""
        self.has_changed = True
        super().add(name, value)


class RequestHeads:
    """Reads the heads that come on one connection; ``calls`` returns what begins a call with such headers."""

    def __init__(self, calls: Callable[[Headers], Begin], limits: ConnectionLimits) -> None:
        self.cost = 1  # of a call with the head that was read last
        self._calls = calls
        self._limits = limits
        self._decoder = Decoder(max_header_list_size=limits.head_bytes)
        self._table = self._decoder.header_table = WatchedTable()
        self._known: dict[bytes, Begin] = {}

    def read(self, block: bytes) -> Begin:
        """Decompress a head. One that came before and left nothing to remember is looked up."""
        begin = self._known.get(block)
        if begin is not None:
            self.cost = 1
            return begin
        try:
            fields = self._decoder.decode(block, raw=True)
        except HPACKError as error:
            if isinstance(error, OversizedHeaderListError):
                self._limits.refuse("max-header-bytes")
            raise Http2Error(ErrorCode.COMPRESSION_ERROR, f"headers: {error}") from None
        headers = Headers((_text(name), _text(value)) for name, value in fields)
        self.cost = 1 + sum(len(name) + len(value) for name, value in fields) // CALL_BYTES
        begin = self._calls(headers)
        if self._table.has_changed or block[:1] in SIZE_UPDATES:
            self._table.has_changed = False
            self._known.clear()  # they may refer to what was in the table
        elif len(self._known) < KEPT_HEADS and len(block) <= LONGEST_KEPT_HEAD:
            self._known[block] = begin
        return begin


def _text(value: bytes) -> str:
    return value.decode("utf-8", "replace")

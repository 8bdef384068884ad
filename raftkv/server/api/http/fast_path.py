"""Requests whose head is known: what aiohttp's parser made of it is remembered, and not made again.

A client sends the same head with all requests of a kind, but for the length of the body. So the parser looks
at each head once, and the next request with the same bytes goes straight to its call. There is one parser: a
head that it refuses, and all that is not an ordinary call with a short body, is left to aiohttp's server, as
if this module were not there (decision 017).
"""

import asyncio
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple, Protocol

from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import HttpProcessingError, HttpRequestParser, HttpVersion11

MAX_HEAD_BYTES: Final = 4096
MAX_CACHED_HEADS: Final = 1024
MAX_BODY_BYTES: Final = 64 * 1024
"""A longer one takes so long to decode that its head does not matter."""

_LENGTH = re.compile(rb"\r\n[Cc]ontent-[Ll]ength: ([0-9]{1,5})\r\n")


class RequestHead(Protocol):
    """What decides how a request is answered, beside its method and its body."""

    @property
    def raw_path(self) -> str:
        """The path as the client wrote it."""

    @property
    def headers(self) -> Mapping[str, str]:
        """The headers; names in any case."""


class ParsedHead(NamedTuple):
    """A ``RequestHead`` without a request."""

    raw_path: str
    headers: Mapping[str, str]


class CachedRequest(NamedTuple):
    """A request that is here at least up to the end of its head.

    ``call`` is what answers it, ``is_last`` whether the client wants the connection closed then. The body is
    to be found in ``[start:end]`` of the data, if that is so long.
    """

    call: Any
    is_last: bool
    start: int
    end: int


class HeaderCache:
    """What answers a request, by the bytes of its head.

    ``prefix`` is how the heads begin, in one of some ways, that are worth a look; ``find_call`` says what
    answers a POST with a head, None for what is left to aiohttp's server.
    """

    def __init__(self, prefix: bytes | tuple[bytes, ...], find_call: Callable[[RequestHead], Any]) -> None:
        self._prefix = prefix
        self._find_call = find_call
        self._known: dict[tuple[bytes, bytes], tuple[Any, bool] | None] = {}
        self._last_head = b""
        self._last: CachedRequest | None = None

    def find(self, data: bytes) -> CachedRequest | None:
        """Return the request that ``data`` begins with, None if aiohttp's server is to look at it."""
        if self._last is not None and data.startswith(self._last_head):
            return self._last
        if not data.startswith(self._prefix):
            return None
        start = data.find(b"\r\n\r\n", 0, MAX_HEAD_BYTES) + 4
        length = _LENGTH.search(data, 0, start)
        if length is None:
            return None
        size = int(length[1])
        # the length is the only thing in which two heads of one key differ
        key = data[: length.start(1)], data[length.end(1) : start]
        try:
            known = self._known[key]
        except KeyError:
            known = self._learn(key, data[:start])
        if known is None or size > MAX_BODY_BYTES:
            return None
        self._last_head, self._last = data[:start], CachedRequest(*known, start, start + size)
        return self._last

    def _learn(self, key: tuple[bytes, bytes], head: bytes) -> tuple[Any, bool] | None:
        """Let the parser look at a head; strangers choose the heads, so the oldest give way to new ones."""
        known = self._parse(head)
        if len(self._known) >= MAX_CACHED_HEADS:
            del self._known[next(iter(self._known))]
        self._known[key] = known
        return known

    def _parse(self, head: bytes) -> tuple[Any, bool] | None:
        loop = asyncio.get_running_loop()
        parser = HttpRequestParser(BaseProtocol(loop), loop, MAX_BODY_BYTES)
        try:
            messages, upgraded, _ = parser.feed_data(head)
        except HttpProcessingError:
            return None
        if len(messages) != 1 or upgraded:
            return None
        message = messages[0][0]
        unusual = message.chunked or message.upgrade or "Expect" in message.headers
        if message.method != "POST" or message.version != HttpVersion11 or unusual:
            return None
        call = self._find_call(ParsedHead(message.path, message.headers))
        return None if call is None else (call, message.should_close)

"""Streams to and from members of the first versions, so that a cluster can be upgraded member by member.

Their frames are the body of a request that never ends, chunk by chunk, and not what follows an upgrade.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Protocol

import aiohttp
from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from raftkv.server.peer.frames import KEEPALIVE_FRAME


class Chunked(asyncio.WriteTransport):
    """A connection on which each write becomes a chunk (RFC 9112 §7.1)."""

    def __init__(self, transport: asyncio.WriteTransport) -> None:
        super().__init__()
        self._transport = transport

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """See ``asyncio.WriteTransport``."""
        self._transport.write(b"%x\r\n%s\r\n" % (len(data), bytes(data)))

    def is_closing(self) -> bool:
        """See ``asyncio.WriteTransport``."""
        return self._transport.is_closing()

    def get_write_buffer_size(self) -> int:
        """See ``asyncio.WriteTransport``."""
        return self._transport.get_write_buffer_size()


async def endless_body() -> AsyncIterator[bytes]:
    """Begin a request's body, so that its headers leave, and never end it: ``Chunked`` writes the rest."""
    yield KEEPALIVE_FRAME
    await asyncio.Event().wait()


class Bytes(Protocol):
    """Who takes the bytes of a stream."""

    def feed_data(self, data: bytes) -> object:
        """Take the next ones."""

    def feed_eof(self) -> None:
        """Take note that there will be no more."""


async def read_body(content: aiohttp.StreamReader, stream: Bytes) -> None:
    """Hand over a request's body as it comes."""
    try:
        while piece := await content.readany():
            stream.feed_data(piece)
    except (HttpProcessingError, aiohttp.ClientError, web.PayloadAccessError, OSError):
        pass  # cut off in the middle of a frame; the sender knows, and connects again
    stream.feed_eof()

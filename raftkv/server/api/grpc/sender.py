"""Batched sending of a streaming call's responses."""

import asyncio
from collections.abc import Iterable
from typing import Final

from raftkv.server.api.call_metrics import Call
from raftkv.server.api.grpc import replies
from raftkv.server.api.grpc.message_reader import prefix
from raftkv.server.api.grpc.stream import Stream
from raftkv.server.api.status import Status

BATCH_BYTES: Final = 16 * 1024
"""Small messages are batched until they reach this many bytes."""


class Sender:
    """Sends a call's responses, and the headers with the first. See ``Stream.send`` for ``write_seconds``."""

    def __init__(self, stream: Stream, call: Call, write_seconds: float | None) -> None:
        self._stream = stream
        self._call = call
        self._write_seconds = write_seconds

    def send_now(self, messages: Iterable[bytes]) -> bytes:
        """Send short messages if that needs no waiting. Else return them, for ``flush``."""
        pieces: list[bytes] = []
        for message in messages:
            pieces += (prefix(len(message)), message)
            self._call.count_response(len(message))
        data = b"".join(pieces)
        if data and not self._stream.headers_sent:
            self._stream.begin(replies.HEADERS)
        return b"" if data and self._stream.send_now(data) else data

    async def send(self, messages: Iterable[list[bytes] | None]) -> None:
        """Send messages, batching small ones. A None among them yields to the event loop."""
        waiting: list[bytes] = []
        size = 0
        is_first = not self._stream.headers_sent
        for pieces in messages:
            if pieces is None:
                await asyncio.sleep(0)
                continue
            message_size = sum(map(len, pieces))
            waiting += (prefix(message_size), *pieces)
            self._call.count_response(message_size)
            size += message_size
            if size >= BATCH_BYTES:
                await self.flush(waiting)
                waiting, size = [], 0
        if waiting and not self._stream.send_now(b"".join(waiting)):
            await self.flush(waiting)
        # Sending never blocks for a fast reader, so yield to the event loop explicitly. The first response is
        # exempt: if it is the only one, it then shares a socket write with the trailers.
        if not (is_first and self._stream.headers_sent):
            await asyncio.sleep(0)

    async def flush(self, pieces: list[bytes]) -> None:
        """Send messages that have their prefixes, as flow control allows."""
        if not self._stream.headers_sent:
            self._stream.begin(replies.HEADERS)
        if len(pieces) > 1 and sum(map(len, pieces)) <= 2 * BATCH_BYTES:
            pieces = [b"".join(pieces)]
        await self._stream.send(pieces, write_seconds=self._write_seconds)

    def end(self, status: Status | None) -> None:
        """End the stream with ``status``, or with OK if it is None."""
        trailers = replies.OK if status is None else replies.trailers(status)
        self._stream.end(trailers if self._stream.headers_sent else replies.HEADERS + trailers)

"""Sending the responses of a call that has many."""

import asyncio
from collections.abc import Iterable
from typing import Final

from raftkv.server.api.call_metrics import Call
from raftkv.server.api.grpc import replies
from raftkv.server.api.grpc.message_reader import prefix
from raftkv.server.api.grpc.stream import Stream
from raftkv.server.api.status import Status

SENT_AT_ONCE: Final = 16 * 1024
"""Messages leave together when they have so many bytes."""


class Sender:
    """Sends responses; the headers leave with the first. ``patience`` is that of ``Stream.send``."""

    def __init__(self, stream: Stream, call: Call, patience: float | None) -> None:
        self._stream = stream
        self._call = call
        self._patience = patience

    async def send(self, messages: Iterable[list[bytes] | None]) -> None:
        """Send messages, short ones together; None among them lets others run."""
        waiting: list[bytes] = []
        size = 0
        for pieces in messages:
            if pieces is None:
                await asyncio.sleep(0)
                continue
            message_size = sum(map(len, pieces))
            waiting += (prefix(message_size), *pieces)
            self._call.answer(message_size)
            size += message_size
            if size >= SENT_AT_ONCE:
                await self._flush(waiting)
                waiting, size = [], 0
        if waiting:
            await self._flush(waiting)
        # a client that reads fast never makes this wait: let others run all the same
        await asyncio.sleep(0)

    async def _flush(self, pieces: list[bytes]) -> None:
        if not self._stream.has_begun:
            self._stream.begin(replies.HEAD)
        if len(pieces) > 1 and sum(map(len, pieces)) <= 2 * SENT_AT_ONCE:
            pieces = [b"".join(pieces)]
        await self._stream.send(pieces, patience=self._patience)

    def end(self, status: Status | None) -> None:
        """End the stream, in good order or with what the call failed with."""
        trailers = replies.OK if status is None else replies.trailers(status)
        self._stream.end(trailers if self._stream.has_begun else replies.HEAD + trailers)

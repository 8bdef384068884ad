"""Sending of the unary gRPC responses that do not fit into one frame or have many items.

gRPC sends a message's size before its content. So a response with many items is first measured, and then
encoded piece by piece as the client reads it. A client that does not read holds no second copy of it.

A list or a txn's response of moderate size is encoded in one pass instead, which takes less CPU time. Its
bytes are held until the client has read them, so all such responses share a budget.
"""

from collections.abc import Iterable
from itertools import chain
from typing import Final

from raftkv.schema import protobuf, protobuf_steps
from raftkv.schema.kv import RangeResponse, TxnResponse
from raftkv.schema.size import size_bound
from raftkv.server.api.call_metrics import Call
from raftkv.server.api.grpc import replies
from raftkv.server.api.grpc.message_reader import prefix
from raftkv.server.api.grpc.stream import YIELD_AFTER_BYTES, Stream
from raftkv.server.runtime.scheduler import Scheduler

MAX_ONE_PASS_BYTES: Final = 256 * 1024
"""A response whose ``size_bound`` is within this limit is encoded in one pass of at most about 2 ms."""

MAX_HELD_BYTES: Final = 6 * 1024 * 1024
"""Budget for the encoded responses that a member is still sending. Beyond it, one is encoded in pieces."""


class LongResponses:
    """Sender of one member's long responses. A client must read some of one every ``write_seconds``."""

    def __init__(self, scheduler: Scheduler, write_seconds: float) -> None:
        self._scheduler = scheduler
        self._write_seconds = write_seconds
        self._held_bytes = 0

    async def send(self, call: Call, stream: Stream, response: object) -> None:
        """Send a response, which this consumes, and end the stream. Raises ClientGone.

        A response with few items comes as bytes, and is already counted in the metrics.
        """
        pieces: Iterable[bytes]
        held = 0
        if isinstance(response, bytes):
            size, pieces = len(response), (response,)
        elif message := await self._in_one_pass(response):
            size = held = len(message)
            pieces = (message,)
            call.count_response(size)
        else:
            if _is_long_txn(response):
                await self._scheduler.next()  # so that the first step backs off for small requests too
            sizes: dict[int, int] = {}
            size = await self._scheduler.run(protobuf_steps.size_in_steps(response, sizes))
            pieces = protobuf_steps.encode_pieces(response, sizes)
            call.count_response(size)
        self._held_bytes += held
        try:
            stream.begin(replies.HEADERS)
            await stream.send(chain((prefix(size),), pieces), self._write_seconds, self._scheduler.next)
        finally:
            self._held_bytes -= held
        stream.end(replies.OK)

    async def _in_one_pass(self, response: object) -> bytes | None:
        """Return the encoding of a response, or None if it is too large or the budget is used up."""
        if not isinstance(response, RangeResponse | TxnResponse):
            return None
        size = size_bound(response, MAX_ONE_PASS_BYTES)
        if size > MAX_ONE_PASS_BYTES:
            return None
        # In pieces, such a response would make way for small requests too.
        if size > YIELD_AFTER_BYTES or (_is_long_txn(response) and self._scheduler.is_busy()):
            await self._scheduler.next()
        if self._held_bytes + size > MAX_HELD_BYTES:
            return None
        message = protobuf.encode(response)
        if isinstance(response, RangeResponse):  # its callers hold it until the client has read the bytes
            response.kvs = []
        else:
            response.responses = []
        return message


def _is_long_txn(response: object) -> bool:
    return type(response) is TxnResponse and len(response.responses) >= protobuf_steps.STEP_MESSAGES

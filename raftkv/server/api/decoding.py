"""Decoding of requests within limits on memory and time, shared by the JSON gateway and gRPC."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import NamedTuple

from raftkv.errors import RaftKvError, TooManyCallBytes, TooManyOps, TooManyRequests, TooManyStreamBytes
from raftkv.schema import protobuf
from raftkv.schema.auth import AuthenticateRequest, AuthUserAddRequest, AuthUserChangePasswordRequest
from raftkv.schema.base import Kind, message_class, repeated
from raftkv.schema.kv import TxnRequest
from raftkv.schema.methods import BLOCKING_REQUESTS
from raftkv.schema.size import encoded_size
from raftkv.server.config import Config
from raftkv.server.runtime.scheduler import Scheduler

PauseReading = Callable[[], AbstractContextManager[None]]

PARTS_PER_OPERATION = 16
"""JSON members and array elements allowed per txn operation; a body with more fails with TooManyOps."""

FREE_BYTES = 4096
"""Bytes that each stream may buffer outside the shared budget, enough for a typical request.

The total stays bounded because the number of streams is limited.
"""

WAITING_REQUESTS = frozenset(
    {*BLOCKING_REQUESTS, AuthenticateRequest, AuthUserAddRequest, AuthUserChangePasswordRequest}
)
"""Requests that wait without a timeout of the member's: for a lock, an election, or their turn at hashing."""


class BodyBudget:
    """Memory budget for requests that are partly received or waiting, shared by all connections.

    The first ``free`` bytes of each body are not counted. A request fails if its body is incomplete after
    ``seconds``. Exceeding ``limit`` bytes raises ``error``.
    """

    def __init__(
        self,
        limit: int,
        free: int = 0,
        seconds: float = 60.0,
        error: type[TooManyRequests] = TooManyCallBytes,
    ) -> None:
        self.limit = limit
        self.seconds = seconds
        self.held = 0
        self._free = free
        self._error = error

    def counted(self, size: int) -> int:
        """Return how many of a body's ``size`` buffered bytes count against the budget."""
        return size - self._free if size > self._free else 0

    def reserve(self, size: int) -> None:
        """Reserve ``size`` more bytes. Raises TooManyRequests if that would exceed the limit."""
        if self.held + size > self.limit:
            raise self._error(f"{self.held} bytes of requests are already buffered")
        self.held += size

    @contextmanager
    def holding(self, size: int) -> Iterator[None]:
        """Count a body of ``size`` bytes during the block. Raises TooManyRequests."""
        counted = self.counted(size)
        if counted:
            self.reserve(counted)
        try:
            yield
        finally:
            self.held -= counted


INLINE_DECODE_BYTES = 64 * 1024
INLINE_DECODE_PARTS = 100
"""A request within both limits is decoded immediately, in 0.1 to 0.2 ms. A larger one is queued."""

_MIN_PART_BYTES = 2  # a tag, and a value or a length
_MIN_OPERATION_PARTS = 3  # the operation, its request and a key; most compares have as many

QUEUED_CALL_BYTES = 4096
"""Memory that a queued call uses in addition to its request."""


def decode_small[M](decode: Callable[[type[M], bytes, int], M], cls: type[M], data: bytes) -> M | None:
    """Return a request that is small and valid. For any other return None: it needs a ``RequestDecoder``."""
    if type(data) is not bytes or len(data) > INLINE_DECODE_BYTES:  # a subclass is still compressed
        return None
    try:
        return decode(cls, data, INLINE_DECODE_PARTS)
    except RaftKvError:
        return None


@message_class
class _TxnOutline:
    """A txn in protobuf whose compares and operations are left undecoded."""

    compare: list[bytes] = repeated(1, Kind.BYTES)
    success: list[bytes] = repeated(2, Kind.BYTES)
    failure: list[bytes] = repeated(3, Kind.BYTES)


def is_long_txn(cls: type, data: bytes) -> bool:
    """Return whether a request in protobuf is a txn that is too long to try with ``decode_small``.

    Counting its operations is much cheaper than a trial. A txn with this many is queued by its cost anyway.
    """
    if cls is not TxnRequest or type(data) is not bytes:
        return False
    if not _MIN_PART_BYTES * INLINE_DECODE_PARTS < len(data) <= INLINE_DECODE_BYTES:
        return False
    try:
        protobuf.decode(_TxnOutline, data, INLINE_DECODE_PARTS // _MIN_OPERATION_PARTS)
    except RaftKvError as error:
        return isinstance(error, TooManyOps)
    return False


class RequestDecoder:
    """Request decoder that handles small requests immediately and queues large ones, one per time slice.

    While a request is queued, ``reading_paused`` stops reading from its client, which bounds the queue.
    """

    def __init__(self, scheduler: Scheduler, budget: BodyBudget, max_parts: int) -> None:
        self._scheduler = scheduler
        self._budget = budget
        self._max_parts = max_parts
        self.was_inline = False
        """Whether the last request was decoded immediately. Valid only until the caller's next ``await``."""

    async def read[M](
        self,
        decode: Callable[[type[M], bytes, int], M],
        cls: type[M],
        data: bytes,
        reading_paused: PauseReading = nullcontext,
        *,
        may_be_small: bool = True,
    ) -> M:
        """Decode ``data`` with ``decode``. Raises that function's errors and TooManyRequests."""
        if may_be_small and len(data) <= INLINE_DECODE_BYTES:
            try:
                message = decode(cls, data, INLINE_DECODE_PARTS)
            except TooManyOps:
                pass  # few bytes, but too many fields to decode immediately
            else:
                self.was_inline = True
                return message
        await self.wait_turn(len(data), reading_paused)
        return decode(cls, data, self._max_parts)

    async def wait_turn(self, size: int, reading_paused: PauseReading) -> None:
        """Queue a request of ``size`` bytes for a time slice. Raises TooManyRequests if the queue is full."""
        size += QUEUED_CALL_BYTES
        self._budget.reserve(size)
        try:
            with reading_paused():
                await self._scheduler.next()
        finally:
            self._budget.held -= size
            self.was_inline = False


class Budgets(NamedTuple):
    """Memory budgets for requests that are incomplete or have not been read yet.

    Streams have their own budget: a client can keep a stream's requests buffered indefinitely, and that must
    not starve unary calls.
    """

    calls: BodyBudget
    streams: BodyBudget

    def while_waiting(self, request: object) -> AbstractContextManager[None]:
        """Return the block in which to serve a unary call. One that may wait long counts like a stream."""
        if type(request) in WAITING_REQUESTS:
            return self.streams.holding(encoded_size(request))
        return nullcontext()


def budgets_of(config: Config) -> Budgets:
    """Return empty budgets with the limits of a member's configuration."""
    seconds = config.max_message_seconds
    return Budgets(
        BodyBudget(config.max_unfinished_bytes, seconds=seconds),
        BodyBudget(config.max_stream_bytes, FREE_BYTES, seconds, TooManyStreamBytes),
    )

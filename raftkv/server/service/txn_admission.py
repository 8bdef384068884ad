"""Txns that take long: few are under way at a time, and in between others have the member.

Every member is busy while it applies a txn, and all that was proposed after it waits. It takes a client next
to nothing to send thousands of them. So a large one is proposed when those before it are done, and if others
asked for anything meanwhile, they have had as long again.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, NamedTuple

from raftkv.errors import TooManyWrites
from raftkv.schema.kv import RangeRequest, RequestOp, TxnRequest
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.range import stops_at_limit
from raftkv.server.state.mvcc.version_table import VersionTable

SMALL: Final = 16
"""What a txn costs that need not wait, in operations."""

NESTED_OPS_FACTOR: Final = 8
"""Times ``--max-txn-ops`` that a txn may have of operations and compares, with all txns inside it."""

AT_ONCE: Final = 512
"""What all that are under way cost together; one alone may cost more."""

WAITING_A_WRITE: Final = 10
"""What those that wait cost together, for each write that may be under way: a hundred thousand take 50 MB."""

KEYS_PER_OPERATION: Final = 30
"""Keys of a range that are looked at in the time that an operation on one key takes."""

MIN_KEY_LIMIT: Final = 100_000
"""Keys that the ranges of a txn may have together, however few there are."""


SECONDS_AN_OPERATION: Final = 50e-6
"""What an operation takes a slow member: the rest of its time a txn waited for disks and for others."""


class Cost(NamedTuple):
    """The estimated cost of a txn: its operations and compares, and the keys that its ranges scan."""

    operations: int
    keys: int

    @property
    def total(self) -> int:
        """The total cost, in operations."""
        return self.operations + self.keys // KEYS_PER_OPERATION


def count_operations(request: TxnRequest) -> int:
    """Count the operations and compares of a txn, including those of nested txns."""
    count = len(request.compare)
    for op in (*request.success, *request.failure):
        count += 1 if op.request_txn is None else count_operations(op.request_txn)
    return count


def count_keys(request: TxnRequest, table: VersionTable) -> int:
    """Estimate how many keys the ranges of a txn cover now. Only the branch with more keys counts."""
    keys = 0
    for compare in request.compare:
        if compare.range_end:
            keys += table.entries.estimate(*bounds(compare.key, compare.range_end))
    return keys + max(_keys_of_branch(request.success, table), _keys_of_branch(request.failure, table))


def _keys_of_branch(branch: list[RequestOp], table: VersionTable) -> int:
    keys = 0
    for op in branch:
        keys += _keys_of_operation(op, table)
    return keys


def _keys_of_operation(op: RequestOp, table: VersionTable) -> int:
    if op.request_txn is not None:
        return count_keys(op.request_txn, table)
    if op.request_range is not None and op.request_range.range_end:
        return _keys_read(op.request_range, table)
    if op.request_delete_range is not None and op.request_delete_range.range_end:
        request = op.request_delete_range
        return table.entries.estimate(*bounds(request.key, request.range_end))
    return 0


def _keys_read(request: RangeRequest, table: VersionTable) -> int:
    """Estimate how many keys a range scans: all of them, unless it can stop at its limit."""
    if request.count_only and request.revision <= 0:
        return 0
    keys = table.entries.estimate(*bounds(request.key, request.range_end))
    return min(request.limit, keys) if stops_at_limit(request) else keys


def key_limit(table: VersionTable) -> int:
    """Return the limit on the total keys in a txn's ranges: enough to scan the whole store twice."""
    return max(MIN_KEY_LIMIT, 2 * len(table.entries))


class LargeTxns:
    """The large txns of one member's clients, first come, first served."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        most_waiting: int,
        patience: float | None = None,
        beside: "LargeTxns | None" = None,
    ) -> None:
        """``most_waiting``: what those that wait may cost together.

        ``patience``: seconds that a txn waits for its turn; None is for ever.

        ``beside``: others that have turns of their own, and take note of small calls for these too.
        """
        self._others = 0
        self._beside = beside
        self._loop = loop
        self._most_waiting = most_waiting
        self._patience = patience
        self._under_way = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()
        self._held = 0
        self._rests_until = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def record_small_request(self) -> None:
        """Take note of a small call."""
        self._others += 1

    @property
    def noticed(self) -> int:
        """How many small calls there were."""
        return self._others if self._beside is None else self._beside.noticed

    @asynccontextmanager
    async def turn(self, cost: int) -> AsyncIterator[None]:
        """Wait until a txn may be proposed; it is under way until the end of the block.

        Raises TooManyWrites.
        """
        await self._wait(cost)
        begin, before = self._loop.time(), self.noticed
        try:
            yield
        finally:
            now = self._loop.time()
            if self.noticed > before:
                rest = min(now - begin, cost * SECONDS_AN_OPERATION)
                self._rests_until = max(self._rests_until, now + rest)
            self._leave(cost)

    async def _wait(self, cost: int) -> None:
        if self._held + cost > self._most_waiting and self._waiting:
            raise TooManyWrites(f"txns with {self._held} operations are waiting")
        turn = self._loop.create_future()
        self._waiting.append((cost, turn))
        self._held += cost
        self._go_on()
        try:
            async with asyncio.timeout(self._patience):
                await self._begin(turn, cost)
        except TimeoutError:
            raise TooManyWrites("other txns took too long; nothing was done") from None

    async def _begin(self, turn: "asyncio.Future[None]", cost: int) -> None:
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self._leave(cost)  # its turn had just come
            raise

    def _leave(self, cost: int) -> None:
        self._under_way -= cost
        self._go_on()

    def _go_on(self) -> None:
        """Let those begin for whom there is room, when the rest is over."""
        while self._waiting and self._timer is None:
            cost, turn = self._waiting[0]
            if not turn.cancelled():
                if self._under_way and self._under_way + cost > AT_ONCE:
                    return  # who leaves goes on
                if self._loop.time() < self._rests_until:
                    self._timer = self._loop.call_at(self._rests_until, self._end_rest)
                    return
                self._under_way += cost
                turn.set_result(None)
            self._waiting.popleft()
            self._held -= cost

    def _end_rest(self) -> None:
        self._timer = None
        self._go_on()

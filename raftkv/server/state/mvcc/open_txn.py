"""What a txn reads, read after it was applied.

Every member applies a txn, but only one has somebody who waits for its response. What a range in it sees is
fixed by its place among the changes, and versions stay. So applying only opens it: that one member reads it
later, in slices, while other entries are applied.
"""

from collections import deque
from collections.abc import Callable, Sequence
from types import TracebackType
from typing import Self

from raftkv.schema.kv import ResponseOp, TxnResponse
from raftkv.server.state.mvcc.range import RangeScan

LEAST_KEYS = 10
"""What the shortest read costs, in keys that could be looked at meanwhile."""


class OpenTxn:
    """A txn that was applied, and whose ranges are still to be read.

    ``reads`` are the ranges, and where in ``response`` their answers belong. Call ``step`` until it returns
    True, then take the response; close it, or use it as a context manager, so that compaction may remove what
    it read.
    """

    def __init__(
        self, response: TxnResponse, reads: Sequence[tuple[ResponseOp, RangeScan]], unpin: Callable[[], None]
    ) -> None:
        self.response = response
        self._reads = deque(reads)
        self._unpin: Callable[[], None] | None = unpin

    def step(self, budget_keys: int) -> bool:
        """Look at about ``budget_keys`` keys; return True when the response is whole."""
        while self._reads and budget_keys > 0:
            reply, scan = self._reads[0]
            before = scan.looked_at
            if scan.step(budget_keys):
                reply.response_range = scan.response()
                self._reads.popleft()
            budget_keys -= LEAST_KEYS + scan.looked_at - before
        return not self._reads

    def close(self) -> None:
        """Let compaction go on; may be repeated."""
        unpin, self._unpin = self._unpin, None
        if unpin is not None:
            unpin()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

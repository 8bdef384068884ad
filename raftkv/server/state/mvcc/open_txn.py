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

READ_OVERHEAD_KEYS = 10
"""The fixed cost of one range read, in keys."""


class OpenTxn:
    """An applied txn whose ranges have not been read yet.

    Every member applies a txn, but a client waits for the response on only one. What a range sees is fixed by
    its position among the changes, and versions are immutable. So applying only opens the ranges, and that
    one member reads them later, in slices, while further entries are applied.

    ``reads`` pairs each scan with its slot in ``response``. Call ``step`` until it returns True, then take
    the response. The versions stay pinned until it is closed; it can be used as a context manager.
    """

    def __init__(
        self, response: TxnResponse, reads: Sequence[tuple[ResponseOp, RangeScan]], unpin: Callable[[], None]
    ) -> None:
        self.response = response
        self._reads = deque(reads)
        self._unpin: Callable[[], None] | None = unpin

    def step(self, budget_keys: int) -> bool:
        """Scan about ``budget_keys`` keys. Return True when the response is complete."""
        while self._reads and budget_keys > 0:
            reply, scan = self._reads[0]
            before = scan.keys_scanned
            if scan.step(budget_keys):
                reply.response_range = scan.response()
                self._reads.popleft()
            budget_keys -= READ_OVERHEAD_KEYS + scan.keys_scanned - before
        return not self._reads

    def close(self) -> None:
        """Release the pinned versions. May be called more than once."""
        unpin, self._unpin = self._unpin, None
        if unpin is not None:
            unpin()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

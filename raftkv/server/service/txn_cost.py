"""Estimating the cost of a txn, for the scheduler, and rejecting txns that cost too much."""

from typing import Final, NamedTuple

from raftkv.errors import TooManyOps
from raftkv.schema.kv import RangeRequest, RequestOp, TxnRequest
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.range import stops_at_limit
from raftkv.server.state.mvcc.validate import TxnSummary
from raftkv.server.state.mvcc.version_table import VersionTable

NESTED_OPS_FACTOR: Final = 8
"""Limit on all operations and compares of a txn, nested ones included, as a multiple of ``--max-txn-ops``."""
KEYS_PER_OPERATION: Final = 30
"""Keys that a range scans in the time that one single-key operation takes."""
MIN_KEY_LIMIT: Final = 100_000
"""Keys that the ranges of a txn may cover in total, however small the store is."""


class Cost(NamedTuple):
    """The estimated cost of a txn: its operations and compares, and the keys that its ranges scan."""

    operations: int
    keys: int

    @property
    def total(self) -> int:
        """The total cost, in operations."""
        return self.operations + self.keys // KEYS_PER_OPERATION

    @property
    def is_mostly_keys(self) -> bool:
        """Whether scanning the ranges costs more than the operations do."""
        return self.keys // KEYS_PER_OPERATION > self.operations


def estimate_cost(request: TxnRequest, summary: TxnSummary, table: VersionTable, max_txn_ops: int) -> Cost:
    """Estimate the cost of a txn. Raises TooManyOps first, since counting keys is itself expensive."""
    if summary.operations > NESTED_OPS_FACTOR * max_txn_ops:
        raise TooManyOps(
            f"{NESTED_OPS_FACTOR * max_txn_ops} operations and compares with the nested ones, which is "
            f"{NESTED_OPS_FACTOR} times --max-txn-ops"
        )
    return Cost(summary.operations, _count_keys(request, table) if summary.has_range_end else 0)


def check_keys(cost: Cost, table: VersionTable) -> None:
    """Raise TooManyOps if a txn's ranges cover more keys than two scans of the whole store."""
    if cost.keys > MIN_KEY_LIMIT and cost.keys > 2 * len(table.entries):
        raise TooManyOps(f"ranges over {max(MIN_KEY_LIMIT, 2 * len(table.entries))} keys in one txn")


def _count_keys(request: TxnRequest, table: VersionTable) -> int:
    """Estimate how many keys the ranges of a txn cover now. Only the branch with more keys counts."""
    keys = 0
    for compare in request.compare:
        if compare.range_end:
            keys += table.entries.estimate(*bounds(compare.key, compare.range_end))
    branches = request.success, request.failure
    return keys + max(sum(_keys_of_operation(op, table) for op in branch) for branch in branches)


def _keys_of_operation(op: RequestOp, table: VersionTable) -> int:
    if op.request_txn is not None:
        return _count_keys(op.request_txn, table)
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

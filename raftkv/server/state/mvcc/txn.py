"""Transactions: if all compares hold, run one list of operations, otherwise the other, in one revision.

As in etcd there are three passes:

1. All compares on the path, including those of nested txns, are evaluated on the state before the txn. That
   fixes which branches run.
2. The operations on the path are checked (puts, then ranges), so that a txn fails before it changes anything.
3. The operations run in order, each seeing the writes of the previous ones.

Compares over ranges, deletions and long lists of operations run in slices. A range is only opened here and is
read afterwards: see ``OpenTxn``.
"""

import operator
from collections import deque
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Self

from raftkv import errors
from raftkv.schema.kv import (
    Compare,
    CompareResult,
    CompareTarget,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.server.state.mvcc import validate
from raftkv.server.state.mvcc.bounds import BoundsSet, bounds
from raftkv.server.state.mvcc.range import RangeScan
from raftkv.server.state.mvcc.slicing import SLICE_KEYS, Sliced
from raftkv.server.state.mvcc.version_table import VersionTable, visible_at
from raftkv.server.state.mvcc.versions import CREATE, LEASE, MOD, VALUE, VERSION, Version
from raftkv.server.state.mvcc.write_txn import WriteTxn, check_lease

_MISSING: Version = (0, 0, 0, 0, 0, b"", b"")

_RELATIONS: dict[int, Callable[[Any, Any], bool]] = {
    CompareResult.EQUAL: operator.eq,
    CompareResult.NOT_EQUAL: operator.ne,
    CompareResult.GREATER: operator.gt,
    CompareResult.LESS: operator.lt,
}

_TARGETS: dict[int, tuple[int, str]] = {
    CompareTarget.VERSION: (VERSION, "version"),
    CompareTarget.CREATE: (CREATE, "create_revision"),
    CompareTarget.MOD: (MOD, "mod_revision"),
    CompareTarget.VALUE: (VALUE, "value"),
    CompareTarget.LEASE: (LEASE, "lease"),
}
"""For each compare target, the position in a version and the field of the compare."""


READ_OVERHEAD_KEYS = 10
"""The fixed cost of one range read, in keys."""


@dataclass(slots=True)
class TxnPlan:
    """The way that a txn takes: the chosen branch, and the plans of the nested txns in it.

    ``path`` has all operations that will run, with those of nested txns in their places.
    """

    succeeded: bool
    operations: list[RequestOp]
    nested: list[TxnPlan]
    path: list[RequestOp]

    def check(
        self, table: VersionTable, leases: Container[int], check_revision: Callable[[int], None]
    ) -> None:
        """Raise the error of any operation on the path, before any of them runs.

        Raises KeyNotFound, LeaseNotFound, FutureRevision, Compacted.
        """
        deleted = BoundsSet()
        revisions = []
        for op in self.path:
            if op.request_delete_range is not None:
                deleted.add(*bounds(op.request_delete_range.key, op.request_delete_range.range_end))
            elif (put := op.request_put) is not None:
                # A key that was deleted earlier in the same txn no longer exists for this put.
                if (put.ignore_value or put.ignore_lease) and (
                    table.live(put.key) is None or put.key in deleted
                ):
                    raise errors.KeyNotFound
                if put.lease:
                    check_lease(put.lease, leases)
            elif op.request_range is not None and op.request_range.revision:
                revisions.append(op.request_range.revision)
        for revision in revisions:
            check_revision(revision)

    def run(self, writer: WriteTxn) -> Sliced[TxnResponse]:
        """Run the path's operations. A response that is not awaited omits their replies."""
        slice_operations = min(writer.slice_keys, validate.MAX_TXN_OPS)  # each costs more than a key
        replies = []
        for count, op in enumerate(self.path, 1):
            if op.request_range is not None:
                replies.append(writer.open_range(op.request_range))
            elif op.request_put is not None:
                replies.append(writer.put_in_txn(op.request_put))
            elif op.request_delete_range is not None:
                deleted = yield from writer.delete_range(op.request_delete_range)
                replies.append(ResponseOp(response_delete_range=deleted))
            if count % slice_operations == 0:
                yield
        if not writer.is_awaited:
            replies = []
        elif self.nested:
            replies = self.nest(iter(replies), ResponseHeader())
        return TxnResponse(ResponseHeader(revision=writer.revision), self.succeeded, replies)

    def nest(self, replies: Iterator[ResponseOp], empty_header: ResponseHeader) -> list[ResponseOp]:
        """Take a reply for each operation of ``path``, and return one for each of ``operations``.

        As in etcd, a nested txn's reply has an empty header.
        """
        grouped, nested = [], iter(self.nested)
        for op in self.operations:
            if op.request_txn is None:
                grouped.append(next(replies))
            else:
                plan, reply = next(nested), ResponseOp()
                inner = plan.nest(replies, empty_header)
                reply.response_txn = TxnResponse(empty_header, plan.succeeded, inner)
                grouped.append(reply)
        return grouped


def plan_txn(
    table: VersionTable, request: TxnRequest, revision: int, slice_keys: int = SLICE_KEYS
) -> Sliced[TxnPlan]:
    """Evaluate the compares of a txn, and of the nested txns on its path, at ``revision``."""
    succeeded = True
    for compare in request.compare:
        if compare.range_end:
            succeeded = yield from holds_in_range(table, compare, revision, slice_keys)
        else:
            entry = table.entries.get(compare.key)
            succeeded = holds_for(None if entry is None else visible_at(entry, revision), compare)
        if not succeeded:
            break
    plan = TxnPlan(succeeded, request.success if succeeded else request.failure, [], [])
    for op in plan.operations:
        if op.request_txn is None:
            plan.path.append(op)
        else:
            nested = yield from plan_txn(table, op.request_txn, revision, slice_keys)
            plan.nested.append(nested)
            plan.path += nested.path
    return plan


def holds_in_range(table: VersionTable, compare: Compare, revision: int, slice_keys: int) -> Sliced[bool]:
    """Return whether a compare holds for every key in its range. An empty range counts as one missing key."""
    exists = False
    for entries in table.batches(*bounds(compare.key, compare.range_end), slice_keys):
        versions = [version for entry in entries if (version := visible_at(entry, revision)) is not None]
        yield
        if not all(holds_for(version, compare) for version in versions):
            return False
        exists = exists or bool(versions)
    return exists or holds_for(None, compare)


def holds_for(version: Version | None, compare: Compare) -> bool:
    """Return whether a compare holds for one version, or for a missing key if that is None."""
    if version is None:
        if compare.target == CompareTarget.VALUE:
            return False  # a compare cannot express "no value"
        version = _MISSING
    relation, target = _RELATIONS.get(compare.result), _TARGETS.get(compare.target)
    if relation is None:
        return True  # in etcd an unknown operator always holds
    if target is None:
        return relation(0, 0)  # and an unknown target compares as equal
    position, field = target
    return relation(version[position], getattr(compare, field))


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

    @property
    def is_short(self) -> bool:
        """Whether all ranges that are left are short; see ``RangeScan.is_short``."""
        return all(scan.is_short for _, scan in self._reads)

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

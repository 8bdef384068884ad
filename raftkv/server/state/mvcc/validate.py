"""Request validation that does not depend on the store.

The services validate before proposing, and the state machine relies on that. The checks run in etcd's order,
which decides which error a client sees if several apply.
"""

import sys

from raftkv import errors
from raftkv.schema.kv import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server.state.mvcc.bounds import FROM_KEY, BoundsSet, bounds
from raftkv.server.state.mvcc.range import is_filtered

MAX_TXN_OPS = 128
"""etcd's default limit on each list of a txn (compare, success, failure). Beyond it: TooManyOps."""

MAX_LEASE_TTL = 9_000_000_000
"""etcd's limit, in seconds. Beyond it: LeaseTtlTooLarge."""

MAX_TXN_DEPTH = 64
"""Limit on the nesting depth of txns. Beyond it: TooManyOps.

etcd is limited only by the number of operations (128 levels by default). Here a request is decoded
recursively when it is applied, and that must never fail.
"""

_SORT_TARGETS = frozenset(int(target) for target in SortTarget)


def check_range(request: RangeRequest) -> None:
    """Raise EmptyKey, or InvalidSortOption for an unknown sort target.

    etcd 3.5.1 panics on an unknown target; later versions return this error. An unknown order is not an error
    in etcd: the pairs come in key order.
    """
    if not request.key:
        raise errors.EmptyKey
    if request.sort_target not in _SORT_TARGETS:
        raise errors.InvalidSortOption


def check_range_stream(request: RangeRequest) -> None:
    """Like ``check_range``, and raise StreamCannotSort or StreamCannotFilter.

    etcd 3.7 accepts a sort target without an order. It then sorts each chunk, and so repeats keys.
    """
    check_range(request)
    if request.sort_order not in list(SortOrder):
        raise errors.InvalidSortOption
    if request.sort_target != SortTarget.KEY or request.sort_order == SortOrder.DESCEND:
        raise errors.StreamCannotSort
    if is_filtered(request):
        raise errors.StreamCannotFilter


def check_put(request: PutRequest) -> None:
    """Raise EmptyKey, ValueProvided or LeaseProvided."""
    if not request.key:
        raise errors.EmptyKey
    if request.ignore_value and request.value:
        raise errors.ValueProvided
    if request.ignore_lease and request.lease:
        raise errors.LeaseProvided


def check_delete_range(request: DeleteRangeRequest) -> None:
    """Raise EmptyKey."""
    if not request.key:
        raise errors.EmptyKey


def check_compaction(request: CompactionRequest) -> None:
    """Accept any request: the revision can be checked only when the entry is applied."""


def check_grant(request: LeaseGrantRequest) -> None:
    """Raise LeaseTtlTooLarge."""
    if request.TTL > MAX_LEASE_TTL:
        raise errors.LeaseTtlTooLarge


def check_write(request: object) -> None:
    """Validate a put, delete or txn, without a limit on the number of operations."""
    match request:
        case PutRequest():
            check_put(request)
        case DeleteRangeRequest():
            check_delete_range(request)
        case TxnRequest():
            check_txn(request, sys.maxsize)


def check_txn(request: TxnRequest, max_txn_ops: int = MAX_TXN_OPS) -> None:
    """Raise TooManyOps, EmptyKey, KeyNotFound (for an empty operation), DuplicateKey or an operation's error.

    Nesting deeper than ``MAX_TXN_DEPTH`` also raises TooManyOps. Both branches are checked.
    """
    _check_operations(request, max_txn_ops, MAX_TXN_DEPTH)
    for branch in (request.success, request.failure):
        if len(branch) > 1 or (branch and branch[0].request_txn is not None):  # else no duplicate is possible
            _changed_keys(branch)


def _check_operations(request: TxnRequest, max_txn_ops: int, levels: int) -> None:
    longest = max(len(request.compare), len(request.success), len(request.failure))
    if longest > max_txn_ops:
        raise errors.TooManyOps
    if levels == 0:
        raise errors.TooManyOps(f"{MAX_TXN_DEPTH} levels of nested txns")
    for compare in request.compare:
        _check_compare(compare)
    for branch in (request.success, request.failure):
        for op in branch:
            # A nested txn gets the limit minus the length of its parent's longest list.
            _check_operation(op, max_txn_ops - longest, levels - 1)


def _check_compare(compare: Compare) -> None:
    if not compare.key:
        raise errors.EmptyKey


def _check_operation(op: RequestOp, max_txn_ops: int, levels: int) -> None:
    if op.request_range is not None:
        check_range(op.request_range)
    elif op.request_put is not None:
        check_put(op.request_put)
    elif op.request_delete_range is not None:
        check_delete_range(op.request_delete_range)
    elif op.request_txn is not None:
        _check_operations(op.request_txn, max_txn_ops, levels)
    else:
        raise errors.KeyNotFound


def _changed_keys(branch: list[RequestOp]) -> tuple[set[bytes], BoundsSet]:
    """Return the keys that ``branch`` puts and the ranges it deletes; raise DuplicateKey.

    A key may be put once, and not inside a range deleted in the same list or in a nested txn before.
    The two branches of one nested txn exclude each other, so both may put the same key.
    """
    puts: set[bytes] = set()
    deletes = BoundsSet()
    for op in branch:
        if op.request_delete_range is not None:
            _add_deletes(deletes, op.request_delete_range)
    for op in branch:
        if op.request_txn is None:
            continue
        then_puts, then_deletes = _changed_keys(op.request_txn.success)
        else_puts, else_deletes = _changed_keys(op.request_txn.failure)
        _refuse_overlap(then_puts | else_puts, puts, deletes)
        puts |= then_puts | else_puts
        deletes.update(then_deletes)
        deletes.update(else_deletes)
    for op in branch:
        if op.request_put is not None:
            _refuse_overlap({op.request_put.key}, puts, deletes)
            puts.add(op.request_put.key)
    return puts, deletes


def _add_deletes(deletes: BoundsSet, request: DeleteRangeRequest) -> None:
    # etcd's duplicate check takes a range_end of one zero byte literally, as an empty range. So a txn may
    # delete all keys from one key on and put some of them again.
    if request.range_end != FROM_KEY:
        deletes.add(*bounds(request.key, request.range_end))


def _refuse_overlap(new: set[bytes], puts: set[bytes], deletes: BoundsSet) -> None:
    if not new.isdisjoint(puts) or any(key in deletes for key in new):
        raise errors.DuplicateKey

"""Request validation that does not depend on the store.

The services validate before proposing, and the state machine relies on that. The checks run in etcd's order,
which decides which error a client sees if several apply.
"""

import sys
from dataclasses import dataclass

from raftkv import errors
from raftkv.schema.kv import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server.state.mvcc.bounds import FROM_KEY, Bounds, BoundsSet, bounds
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


@dataclass(slots=True)
class TxnSummary:
    """Facts about both branches of a txn and its nested txns, from ``check_txn``."""

    operations: int = 0
    """The number of operations and compares. A nested txn counts as its content, or as one if it has none."""
    is_read_only: bool = True
    """Whether every operation is a plain range. A nested txn is not."""
    is_serializable: bool = True
    """Whether every range may skip the read barrier."""
    has_range_end: bool = False
    """Whether any compare or operation may cover more than one key."""
    has_duplicate: bool = False


type _Changes = tuple[list[bytes], list[Bounds]]
"""The keys that some operations put, and the ranges that they delete."""


def check_txn(request: TxnRequest, max_txn_ops: int = MAX_TXN_OPS) -> TxnSummary:
    """Check both branches of a txn in one walk, and return its summary.

    Raises TooManyOps (also beyond ``MAX_TXN_DEPTH``), EmptyKey, KeyNotFound for an empty operation, or an
    operation's error, whichever is met first. Only a txn without any of these raises DuplicateKey.
    """
    summary = TxnSummary()
    _check_level(request, max_txn_ops, MAX_TXN_DEPTH, summary)
    if summary.has_duplicate:
        raise errors.DuplicateKey
    return summary


def _check_level(request: TxnRequest, max_txn_ops: int, levels: int, summary: TxnSummary) -> _Changes:
    lengths = len(request.compare), len(request.success), len(request.failure)
    left = max_txn_ops - max(lengths)  # the limit for nested txns
    if left < 0:
        raise errors.TooManyOps
    if levels == 0:
        raise errors.TooManyOps(f"{MAX_TXN_DEPTH} levels of nested txns")
    if any(lengths):
        is_nested = levels < MAX_TXN_DEPTH  # then its parent has counted it as one
        summary.operations += sum(lengths) - is_nested
    for compare in request.compare:
        if not compare.key:
            raise errors.EmptyKey
        if compare.range_end:
            summary.has_range_end = True
    puts, deletes = _check_branch(request.success, left, levels - 1, summary)
    if request.failure:  # the branches exclude each other, so both may put the same key
        else_puts, else_deletes = _check_branch(request.failure, left, levels - 1, summary)
        return puts + else_puts, deletes + else_deletes
    return puts, deletes


def _check_branch(branch: list[RequestOp], max_txn_ops: int, levels: int, summary: TxnSummary) -> _Changes:
    """Check the operations of one branch, and note them in ``summary``. Return what the branch changes."""
    puts: list[bytes] = []
    deletes: list[Bounds] = []
    nested: list[_Changes] = []
    for op in branch:
        if (read := op.request_range) is not None:
            check_range(read)
            summary.is_serializable &= read.serializable
            summary.has_range_end |= read.range_end != b""
            continue
        summary.is_read_only = False
        if (put := op.request_put) is not None:
            check_put(put)
            puts.append(put.key)
        elif (delete := op.request_delete_range) is not None:
            check_delete_range(delete)
            summary.has_range_end |= delete.range_end != b""
            # etcd's duplicate check takes a range_end of one zero byte literally, as an empty range. So a txn
            # may delete all keys from one key on and put some of them again.
            if delete.range_end != FROM_KEY:
                deletes.append(bounds(delete.key, delete.range_end))
        elif op.request_txn is not None:
            nested.append(_check_level(op.request_txn, max_txn_ops, levels, summary))
        else:
            raise errors.KeyNotFound
    if len(branch) > 1 and _has_duplicate(puts, deletes, nested):
        summary.has_duplicate = True
    for nested_puts, nested_deletes in nested:
        puts += nested_puts
        deletes += nested_deletes
    return puts, deletes


def _has_duplicate(puts: list[bytes], deletes: list[Bounds], nested: list[_Changes]) -> bool:
    """Return whether a branch puts a key twice, or puts one that it deletes.

    As in etcd, the branch's own deletes count first, then its nested txns, and its own puts last. So a nested
    txn may delete a key that an earlier nested txn puts.
    """
    if len(set(puts)) < len(puts):
        return True
    own_deletes: _Changes = ([], deletes)
    own_puts: _Changes = (puts, [])
    return _overlap([own_deletes, *nested, own_puts])


def _overlap(parts: list[_Changes]) -> bool:
    """Return whether any part puts a key that an earlier part puts or deletes."""
    put: set[bytes] = set()
    deleted = BoundsSet()
    for keys, ranges in parts:
        if not put.isdisjoint(keys) or (deleted and any(key in deleted for key in keys)):
            return True
        put.update(keys)
        for start, end in ranges:
            deleted.add(start, end)
    return False

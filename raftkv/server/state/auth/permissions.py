"""Key permissions: which ranges a user may read and write, and which ones a request needs."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, NamedTuple

from raftkv.errors import PermissionDenied
from raftkv.schema.auth import Permission, PermissionType
from raftkv.schema.kv import DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest
from raftkv.schema.lease import LeaseRevokeRequest
from raftkv.server.state.mvcc.bounds import Bounds, BoundsSet, bounds
from raftkv.server.state.mvcc.slicing import Sliced, batches
from raftkv.server.state.mvcc.store import Store

MAX_CACHED_LEASES = 10_000
"""Checked leases cached per user. Beyond this number the cache is cleared."""


class Ranges(NamedTuple):
    """The ranges that a user may read and write: the union over its roles.

    ``leases`` caches, for each lease, the revision up to which all its keys were found writable, so that
    later checks look only at newer keys.
    """

    read: BoundsSet
    write: BoundsSet
    leases: dict[int, int]


def ranges_of(permissions: Iterable[Permission]) -> Ranges:
    """Merge permissions into readable and writable ranges."""
    ranges = Ranges(BoundsSet(), BoundsSet(), {})
    for permission in permissions:
        keys = bounds(permission.key, permission.range_end)
        if permission.permType in (PermissionType.READ, PermissionType.READWRITE):
            ranges.read.add(*keys)
        if permission.permType in (PermissionType.WRITE, PermissionType.READWRITE):
            ranges.write.add(*keys)
    return ranges


def check_read(ranges: Ranges, keys: Bounds) -> None:
    """Raise PermissionDenied unless all these keys may be read."""
    if not ranges.read.covers(*keys):
        raise PermissionDenied


def check_write(ranges: Ranges, keys: Bounds) -> None:
    """Raise PermissionDenied unless all these keys may be written."""
    if not ranges.write.covers(*keys):
        raise PermissionDenied


def check_request(ranges: Ranges, request: Any, store: Store) -> None:
    """Raise PermissionDenied unless ``ranges`` allows a request, by etcd's rules.

    A txn needs permission for its compares and both branches. That includes nested txns, which etcd 3.5.1
    overlooks.
    """
    match request:
        case PutRequest():
            _check_put(ranges, request, store)
        case DeleteRangeRequest():
            keys = bounds(request.key, request.range_end)
            check_write(ranges, keys)
            if request.prev_kv:
                check_read(ranges, keys)
        case RangeRequest():
            check_read(ranges, bounds(request.key, request.range_end))
        case TxnRequest():
            for compare in request.compare:
                check_read(ranges, bounds(compare.key, compare.range_end))
            check_operations(ranges, (*request.success, *request.failure), store)
        case LeaseRevokeRequest():
            _check_lease(ranges, request.ID, store)


def check_operations(ranges: Ranges, operations: Sequence[RequestOp], store: Store) -> None:
    """Raise PermissionDenied unless all operations of a txn are allowed."""
    for operation in operations:
        for request in (
            operation.request_range,
            operation.request_put,
            operation.request_delete_range,
            operation.request_txn,
        ):
            if request is not None:
                check_request(ranges, request, store)


def _check_put(ranges: Ranges, request: PutRequest, store: Store) -> None:
    keys = bounds(request.key, b"")
    check_write(ranges, keys)
    if request.prev_kv:
        check_read(ranges, keys)
    # As in etcd, attaching a key needs write permission on the lease's other keys, since they share its fate.
    if request.lease:
        _check_lease(ranges, request.lease, store)


def _check_lease(ranges: Ranges, lease: int, store: Store) -> None:
    """Raise PermissionDenied unless all keys of a lease may be written."""
    for key in store.table.attached_since(lease, ranges.leases.get(lease, 0)):
        if key not in ranges.write:
            raise PermissionDenied
    _remember(ranges, lease, store.revision)


def _remember(ranges: Ranges, lease: int, revision: int) -> None:
    if len(ranges.leases) >= MAX_CACHED_LEASES:
        ranges.leases.clear()
    ranges.leases[lease] = revision


def check_large_leases(ranges: Ranges, request: Any, store: Store, slice_keys: int) -> Sliced[None]:
    """Check in slices the leases of a request that have many unchecked keys; raises PermissionDenied.

    The result is remembered, so that ``check_request`` is quick afterwards. The store may change meanwhile.
    """
    for lease in _leases_of(request):
        if has_many_unchecked_keys(ranges, lease, store, slice_keys):
            denied = yield from find_unwritable_key(ranges, lease, store, slice_keys)
            if denied is not None:
                raise PermissionDenied


def has_many_unchecked_keys(ranges: Ranges, lease: int, store: Store, slice_keys: int) -> bool:
    """Return whether a lease has more than ``slice_keys`` keys that are not yet known to be writable."""
    unchecked = store.table.attached_since(lease, ranges.leases.get(lease, 0))
    return next(islice(unchecked, slice_keys, None), None) is not None


def find_unwritable_key(ranges: Ranges, lease: int, store: Store, slice_keys: int) -> Sliced[bytes | None]:
    """Return one of a lease's current keys that may not be written. If there is none, cache that fact."""
    revision = store.revision
    for keys in batches(store.table.attachments.unsorted_keys_of(lease), slice_keys):
        for key in keys:
            if key not in ranges.write:
                return key
        yield
    _remember(ranges, lease, max(revision, ranges.leases.get(lease, 0)))
    return None


def _leases_of(request: Any) -> Iterator[int]:
    """Yield the leases whose keys must be writable for a request."""
    match request:
        case PutRequest() if request.lease:
            yield request.lease
        case LeaseRevokeRequest():
            yield request.ID
        case TxnRequest():
            for operation in (*request.success, *request.failure):
                yield from _leases_of(operation.request_put or operation.request_txn)

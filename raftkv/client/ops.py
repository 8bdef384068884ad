"""Operations for a transaction. Each function corresponds to the ``Client`` method of the same name."""

from collections.abc import Callable, Mapping
from enum import IntEnum
from typing import Any, TypedDict, Unpack

from raftkv.client.arguments import LeaseRef, flag, id_of_lease, integer
from raftkv.client.keys import Text, as_bytes, prefix_of, range_of
from raftkv.schema.kv import DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, SortOrder, SortTarget


class RangeOptions(TypedDict, total=False):
    """Options of a range read, with the meanings of etcd's RangeRequest.

    ``sort_order`` is a ``SortOrder`` and ``sort_target`` a ``SortTarget``. The four revision bounds filter
    out pairs below the minimum or above the maximum.
    """

    limit: int
    revision: int
    sort_order: int
    sort_target: int
    serializable: bool
    keys_only: bool
    count_only: bool
    min_mod_revision: int
    max_mod_revision: int
    min_create_revision: int
    max_create_revision: int


class PutOptions(TypedDict, total=False):
    """Options of a put.

    ``lease`` attaches the key to a lease, and ``prev_kv`` returns the previous pair. ``ignore_value`` and
    ``ignore_lease`` keep the current value or lease; the key must exist.
    """

    lease: int | LeaseRef
    prev_kv: bool
    ignore_value: bool
    ignore_lease: bool


_CHECKS: dict[object, Callable[[str, object], int]] = {int: integer, bool: flag, int | LeaseRef: id_of_lease}
_ENUMS: dict[str, type[IntEnum]] = {"sort_order": SortOrder, "sort_target": SortTarget}


def get(key: Text, *, revision: int = 0, serializable: bool = False) -> RequestOp:
    """Read one key."""
    return _range(as_bytes("key", key), b"", {"revision": revision, "serializable": serializable})


def get_range(start: Text, end: Text | None = None, **options: Unpack[RangeOptions]) -> RequestOp:
    """Read the keys in [start, end), or all keys from ``start`` if ``end`` is None."""
    return _range(*range_of(start, end), options)


def get_prefix(prefix: Text, **options: Unpack[RangeOptions]) -> RequestOp:
    """Read the keys that begin with ``prefix``."""
    return _range(*prefix_of(prefix), options)


def put(key: Text, value: Text = b"", **options: Unpack[PutOptions]) -> RequestOp:
    """Write one key."""
    if "ttl" in options:
        raise TypeError("ttl is not available in a transaction: grant a lease first and pass it as lease")
    fields = _checked(options, PutOptions)
    return RequestOp(
        request_put=PutRequest(key=as_bytes("key", key), value=as_bytes("value", value), **fields)
    )


def delete(key: Text, *, prev_kv: bool = False) -> RequestOp:
    """Delete one key."""
    return _delete(as_bytes("key", key), b"", prev_kv)


def delete_range(start: Text, end: Text | None = None, *, prev_kv: bool = False) -> RequestOp:
    """Delete the keys in [start, end), or all keys from ``start`` if ``end`` is None."""
    return _delete(*range_of(start, end), prev_kv)


def delete_prefix(prefix: Text, *, prev_kv: bool = False) -> RequestOp:
    """Delete the keys that begin with ``prefix``."""
    return _delete(*prefix_of(prefix), prev_kv)


def _range(key: bytes, end: bytes, options: Mapping[str, object]) -> RequestOp:
    return RequestOp(request_range=RangeRequest(key=key, range_end=end, **_checked(options, RangeOptions)))


def _delete(key: bytes, end: bytes, prev_kv: object) -> RequestOp:
    request = DeleteRangeRequest(key=key, range_end=end, prev_kv=flag("prev_kv", prev_kv))
    return RequestOp(request_delete_range=request)


def _checked(options: Mapping[str, object], declared: type) -> dict[str, Any]:
    """Return options as request fields. Raises TypeError for an unknown option or a wrong type."""
    if not options:
        return {}
    types = declared.__annotations__
    for name in options:
        if name not in types:
            raise TypeError(f"unknown option {name!r}; the options are {', '.join(types)}")
    return {
        name: (_choice if name in _ENUMS else _CHECKS[types[name]])(name, value)
        for name, value in options.items()
    }


def _choice(name: str, value: object) -> int:
    kind = _ENUMS[name]
    return integer(name, value, f"one of {', '.join(f'{kind.__name__}.{one.name}' for one in kind)}")

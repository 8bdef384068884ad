"""etcd's Watch messages, with the field names and numbers of etcd 3.5 (mvccpb, etcdserverpb)."""

from enum import IntEnum

from raftkv.schema.base import bool_, bytes_, enum, int64, message, message_class, repeated, string
from raftkv.schema.kv import KeyValue, ResponseHeader


class EventType(IntEnum):
    """mvccpb.Event.EventType."""

    PUT = 0
    DELETE = 1


class FilterType(IntEnum):
    """Event types that a watch can filter out (WatchCreateRequest.FilterType)."""

    NOPUT = 0
    NODELETE = 1


@message_class
class Event:
    """A change to one key (mvccpb.Event). For a deletion, ``kv`` has only the key and ``mod_revision``."""

    type: int = enum(1, EventType)
    kv: KeyValue | None = message(2, KeyValue)
    prev_kv: KeyValue | None = message(3, KeyValue)


@message_class
class WatchCreateRequest:
    """Watch a key range from ``start_revision``, or from now if that is 0."""

    key: bytes = bytes_(1)
    range_end: bytes = bytes_(2)
    start_revision: int = int64(3)
    progress_notify: bool = bool_(4)
    filters: list[int] = repeated(5, FilterType)
    prev_kv: bool = bool_(6)
    watch_id: int = int64(7)
    fragment: bool = bool_(8)


@message_class
class WatchCancelRequest:
    """Cancel one watch of the stream."""

    watch_id: int = int64(1)


@message_class
class WatchProgressRequest:
    """Request the revision that all watches of the stream have reached."""


@message_class
class WatchRequest:
    """One request on a watch stream. Exactly one field is set."""

    create_request: WatchCreateRequest | None = message(1, WatchCreateRequest, oneof="request_union")
    cancel_request: WatchCancelRequest | None = message(2, WatchCancelRequest, oneof="request_union")
    progress_request: WatchProgressRequest | None = message(3, WatchProgressRequest, oneof="request_union")


@message_class
class WatchResponse:
    """One response on a watch stream. ``watch_id`` is -1 if it concerns all watches or none."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    watch_id: int = int64(2)
    created: bool = bool_(3)
    canceled: bool = bool_(4)
    compact_revision: int = int64(5)
    cancel_reason: str = string(6)
    fragment: bool = bool_(7)
    events: list[Event] = repeated(11, Event)

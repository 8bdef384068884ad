"""The wire format of Raft messages: a msgpack array of the type's tag and its fields, in declared order.

::

    [tag, source, target, term, ...]        an Entry is [term, index, kind, data]

A tag never changes its meaning and is never reused. Any malformed input raises ``PeerProtocolError``.

Fields are read one by one and not as one msgpack object. msgpack allocates an array when it reads the header,
and arrays can nest, so a few bytes could otherwise allocate gigabytes. This way, memory grows only with the
data that is really present, and no array has more than ``MAX_ITEMS`` items.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgpack

from raftkv.errors import PeerProtocolError
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    RemovedNotice,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.raft.types import Configuration, Entry, EntryKind, Snapshot

TAGS: Final[dict[type[Message], int]] = {
    RequestPreVote: 1,
    PreVoteReply: 2,
    RequestVote: 3,
    RequestVoteReply: 4,
    AppendEntries: 5,
    AppendEntriesReply: 6,
    Heartbeat: 7,
    HeartbeatReply: 8,
    ForwardProposals: 9,
    ReadIndex: 10,
    ReadIndexReply: 11,
    InstallSnapshot: 12,
    TimeoutNow: 13,
    RemovedNotice: 14,
}

MAX_ITEMS: Final = 131_072
"""Entries, commands or contexts in one message; a message with more is rejected."""

_ENTRY_FIELDS: Final = len(Entry._fields)
_KINDS: Final = frozenset(int(kind) for kind in EntryKind)
_COMMAND: Final = int(EntryKind.COMMAND)
_CONFIGURATION: Final = int(EntryKind.CONFIGURATION)
_COMPILED: Final = msgpack.Unpacker.__module__ != "msgpack.fallback"
_MAX_ARRAY: Final = _ENTRY_FIELDS if _COMPILED else MAX_ITEMS + 1
"""msgpack's limit on array length. An entry is the only array that is read as one object.

The pure-Python fallback also applies the limit to headers that are read one by one. It does not preallocate,
so a large limit is harmless there.
"""

# Embedded members share it across threads, which is safe only with the compiled packer.
_pack = msgpack.Packer().pack if _COMPILED else msgpack.packb


def encode_message(message: Message) -> bytes:
    """Encode a message. Its integers must be in 0..2**64-1 and its arrays within ``MAX_ITEMS``."""
    data: bytes = _pack((TAGS[type(message)], *message))
    return data


def decode_message(data: bytes) -> Message:
    """Decode a message. Raises PeerProtocolError unless ``data`` is exactly one valid message."""
    if len(data) <= _FAST_MAX_BYTES and (plain := _decode_fast(data)) is not None:
        return plain
    unpacker = _unpacker_of(data)
    try:
        message = _read_message(unpacker)
    except (ValueError, msgpack.UnpackException, RecursionError) as error:
        raise PeerProtocolError(f"malformed msgpack: {type(error).__name__} {error!s:.80}") from None
    if unpacker.tell() != len(data):
        raise PeerProtocolError(f"{type(message).__name__} followed by {len(data) - unpacker.tell()} bytes")
    return message


def _unpacker_of(data: bytes) -> Any:
    """Return an unpacker that reads ``data`` field by field."""
    unpacker = msgpack.Unpacker(
        max_buffer_size=max(len(data), 1),
        read_size=max(len(data), 1),
        use_list=False,
        max_array_len=_MAX_ARRAY,
        max_map_len=0,
        max_str_len=0,
        max_ext_len=0,
    )
    unpacker.feed(data)
    return unpacker


def _decode_fast(data: bytes) -> Message | None:
    """Fast path for a short message of only numbers and command entries; None for anything else.

    It unpacks the message as one object, in a third of the time. Errors are left for the slow path to report.
    """
    try:
        tag, *fields = values = msgpack.unpackb(
            data, use_list=False, max_array_len=_FAST_MAX_ITEMS, max_map_len=0
        )
        type_, types = _FAST_FORMS[tag]
        if type(values) is not tuple or [*map(type, values)] != types or not (fields[0] and fields[1]):
            return None
        if type_ is AppendEntries:
            return _decode_append_fast(fields)
    except ValueError, TypeError, LookupError, RecursionError, msgpack.UnpackException:
        return None
    return None if min(fields) < 0 else type_(*fields)


def _decode_append_fast(fields: list[Any]) -> AppendEntries | None:
    """Fast path for AppendEntries. Raises ValueError or TypeError unless each entry has four fields."""
    source, target, term, prev_index, prev_term, rows, commit = fields
    if source | target | term | prev_index | prev_term | commit < 0:
        return None
    entries: list[Entry] = []
    for entry_term, index, kind, data in rows:
        if not (type(entry_term) is type(index) is type(kind) is int and type(data) is bytes):
            return None
        if entry_term < 0 or index != prev_index + len(entries) + 1 or kind != _COMMAND:
            return None
        entries.append(Entry(entry_term, index, kind, data))
    return AppendEntries(source, target, term, prev_index, prev_term, tuple(entries), commit)


def _read_message(unpacker: Any) -> Message:
    length = unpacker.read_array_header() - 1
    tag = unpacker.unpack()
    form = _FORMS.get(tag) if type(tag) is int else None
    if form is None:
        raise PeerProtocolError(f"unknown message tag {_show(tag)}: is the peer of a newer version?")
    if length != len(form.readers):
        raise PeerProtocolError(f"{form.type.__name__} of {length} fields, not {len(form.readers)}")
    try:
        message: Message = form.type(*[read(unpacker) for read in form.readers])
    except _Malformed as malformed:
        raise PeerProtocolError(f"{form.type.__name__}: {malformed}") from None
    if type(message) is AppendEntries:
        _check_entries(message)
    return message


class _Malformed(Exception):
    """A field's value does not match its declared type."""


def _read_member(unpacker: Any) -> int:
    value = unpacker.unpack()
    if type(value) is not int or value <= 0:
        raise _Malformed(f"{_show(value)} is not a member id")
    return value


def _read_integer(unpacker: Any) -> int:
    value = unpacker.unpack()
    if type(value) is not int or value < 0:
        raise _Malformed(f"{_show(value)} is not an unsigned integer")
    return value


def _read_boolean(unpacker: Any) -> bool:
    value = unpacker.unpack()
    if type(value) is not bool:
        raise _Malformed(f"{_show(value)} is not a boolean")
    return value


def _read_bytes(unpacker: Any) -> bytes:
    value = unpacker.unpack()
    if type(value) is not bytes:
        raise _Malformed(f"{_show(value)} is not a byte string")
    return value


def _read_length(unpacker: Any) -> int:
    length: int = unpacker.read_array_header()
    if length > MAX_ITEMS:
        raise _Malformed(f"an array of {length} items, more than {MAX_ITEMS}")
    return length


def _read_integers(unpacker: Any) -> tuple[int, ...]:
    return tuple([_read_integer(unpacker) for _ in range(_read_length(unpacker))])


def _read_byte_strings(unpacker: Any) -> tuple[bytes, ...]:
    return tuple([_read_bytes(unpacker) for _ in range(_read_length(unpacker))])


def _read_entries(unpacker: Any) -> tuple[Entry, ...]:
    return tuple([_entry(unpacker.unpack()) for _ in range(_read_length(unpacker))])


def _read_snapshot(unpacker: Any) -> Snapshot:
    if unpacker.read_array_header() != len(Snapshot._fields):
        raise _Malformed("not a snapshot")
    index, term = _read_integer(unpacker), _read_integer(unpacker)
    if unpacker.read_array_header() != len(Configuration._fields):
        raise _Malformed("not a configuration")
    return Snapshot(index, term, Configuration(*[_read_integers(unpacker) for _ in Configuration._fields]))


def _entry(value: Any) -> Entry:
    if type(value) is not tuple or len(value) != _ENTRY_FIELDS:
        raise _Malformed(f"{_show(value)} is not an entry")
    term, index, kind, data = value
    if type(term) is not int or type(index) is not int or type(kind) is not int or type(data) is not bytes:
        raise _Malformed(f"entry of ({', '.join(map(_show, value))})")
    if term < 0 or index < 0:
        raise _Malformed(f"entry with term {term} and index {index}")
    if kind not in _KINDS:
        raise _Malformed(f"unknown entry kind {kind}: is the peer of a newer version?")
    return Entry(term, index, kind, data)


def _show(value: Any) -> str:
    return repr(value) if type(value) in {int, bool, float} else type(value).__name__


def _check_entries(message: AppendEntries) -> None:
    """Reject a gap in the indexes, and a malformed configuration, which would take effect when appended."""
    for expected, entry in enumerate(message.entries, message.prev_index + 1):
        if entry.index != expected:
            raise PeerProtocolError(f"AppendEntries: entry {entry.index} where {expected} follows")
        if entry.kind == _CONFIGURATION:
            _check_configuration(entry.data)


def _check_configuration(data: bytes) -> None:
    """Raise PeerProtocolError for a configuration that ``raftkv.raft.membership`` could not decode."""
    unpacker = _unpacker_of(data)
    try:
        fits = unpacker.read_array_header() == len(Configuration._fields) + 1
        if fits:
            for read in (_read_integers, _read_integers, _read_integers, _read_bytes):
                read(unpacker)
    except _Malformed, ValueError, msgpack.UnpackException, RecursionError:
        fits = False
    if not fits or unpacker.tell() != len(data):
        raise PeerProtocolError(f"AppendEntries: not a configuration: {data[:40]!r}")


class _Form(NamedTuple):
    """How one message type is decoded: a reader for each field, in order."""

    type: type[Any]
    readers: tuple[Callable[[Any], Any], ...]


_READERS: Final[dict[str, Callable[[Any], Any]]] = {
    "source": _read_member,
    "target": _read_member,
    "granted": _read_boolean,
    "transfer": _read_boolean,
    "snapshot": _read_snapshot,
    "success": _read_boolean,
    "entries": _read_entries,
    "commands": _read_byte_strings,
    "contexts": _read_integers,
}
"""Field name to its reader; every other field is an unsigned integer."""

_FAST_MAX_BYTES: Final = 32 * 1024
_FAST_MAX_ITEMS: Final = 64
"""Limits of the fast path. Within them a message cannot allocate much memory, however deeply it nests."""

_FORMS: Final[dict[int, _Form]] = {
    tag: _Form(type_, tuple(_READERS.get(name, _read_integer) for name in type_._fields))
    for type_, tag in TAGS.items()
}

_FAST_TYPES: Final[dict[Callable[[Any], Any], type]] = {
    _read_member: int,
    _read_integer: int,
    _read_boolean: bool,
    _read_entries: tuple,
}

_FAST_FORMS: Final[dict[int, tuple[type[Any], list[type]]]] = {
    tag: (form.type, [int, *(_FAST_TYPES[read] for read in form.readers)])
    for tag, form in _FORMS.items()
    if all(read in _FAST_TYPES for read in form.readers)
}
"""Messages eligible for the fast path, by tag: the message class, and the types of the tag and the fields."""

"""Commands: the payload of log entries, and their encoding.

The proposing member encodes a command once, and every log stores the same bytes, a msgpack array::

    [VERSION, member, boot, sequence, kind, user, auth_revision, fields]

``fields`` is the request in the positional form of ``raftkv.schema.packed``. A member that meets an unknown
version or kind stops before applying the entry, because skipping it would make its state diverge.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, NamedTuple

import msgpack

from raftkv.errors import FormatTooNew, PeerProtocolError, RequestError
from raftkv.schema import auth
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.lease import LeaseCheckpoint, LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.maintenance import AlarmRequest
from raftkv.schema.packed import pack, unpack
from raftkv.server.state.auth.store import ANONYMOUS, Principal
from raftkv.server.state.cluster_version import (
    FIRST_LEVEL,
    WITH_AUTH,
    WITH_LEASES,
    WITH_STORAGE_IDS,
    check_supported,
)
from raftkv.server.state.mvcc.validate import check_write

FORMAT_VERSION = 1


class RequestId(NamedTuple):
    """Unique id of a request: the proposing member, its boot number (which grows) and a sequence number."""

    member: int
    boot: int
    sequence: int


class CommandKind(IntEnum):
    """Command tags. They are stored in logs, so a number never changes its meaning."""

    PUT = 1
    DELETE_RANGE = 2
    TXN = 3
    COMPACT = 4
    ALARM = 5
    LEASE_GRANT = 6
    LEASE_REVOKE = 7
    LEASE_CHECKPOINT = 8
    LEASE_EXPIRE = 9
    PUBLISH_MEMBER = 16
    RAISE_LEVEL = 17
    RECORD_STORAGE = 18
    AUTH_ENABLE = 32
    AUTH_DISABLE = 33
    USER_ADD = 34
    USER_DELETE = 35
    USER_CHANGE_PASSWORD = 36
    USER_GRANT_ROLE = 37
    USER_REVOKE_ROLE = 38
    ROLE_ADD = 39
    ROLE_DELETE = 40
    ROLE_GRANT_PERMISSION = 41
    ROLE_REVOKE_PERMISSION = 42
    GRANT_TOKEN = 43


@dataclass(slots=True)
class PublishMember:
    """Announces the name and client URLs of a member that has started."""

    id: int = 0
    name: str = ""
    client_urls: list[str] = field(default_factory=list)


@dataclass(slots=True)
class ExpireLease:
    """Revokes a lease that has expired by the leader's clock. Valid only in an entry of ``term``.

    ``seen`` is the leader's applied index at the time. A lease with this id that was granted after that index
    is a different lease and is left alone.
    """

    term: int
    id: int
    seen: int


@dataclass(slots=True)
class CheckpointLeases:
    """Records the remaining TTLs of leases for the next leader. See ``ExpireLease`` for the other fields."""

    term: int
    checkpoints: list[LeaseCheckpoint]
    seen: int


@dataclass(slots=True)
class RaiseLevel:
    """Raises the cluster's feature level to one that all members support. Valid only in ``term``."""

    term: int
    level: int


@dataclass(slots=True)
class RecordStorage:
    """The leader of ``term`` records the storage id that a member presented."""

    term: int
    member: int
    storage_id: int


@dataclass(slots=True)
class GrantToken:
    """Issues a simple token after a password check. The token is this secret plus the entry's index."""

    user: str = ""
    secret: str = ""


type CommandRequest = (
    PutRequest
    | DeleteRangeRequest
    | TxnRequest
    | CompactionRequest
    | AlarmRequest
    | LeaseGrantRequest
    | LeaseRevokeRequest
    | ExpireLease
    | CheckpointLeases
    | RaiseLevel
    | RecordStorage
    | PublishMember
    | auth.AuthEnableRequest
    | auth.AuthDisableRequest
    | auth.AuthUserAddRequest
    | auth.AuthUserDeleteRequest
    | auth.AuthUserChangePasswordRequest
    | auth.AuthUserGrantRoleRequest
    | auth.AuthUserRevokeRoleRequest
    | auth.AuthRoleAddRequest
    | auth.AuthRoleDeleteRequest
    | auth.AuthRoleGrantPermissionRequest
    | auth.AuthRoleRevokePermissionRequest
    | GrantToken
)

_CLASSES: dict[int, type[CommandRequest]] = {
    CommandKind.PUT: PutRequest,
    CommandKind.DELETE_RANGE: DeleteRangeRequest,
    CommandKind.TXN: TxnRequest,
    CommandKind.COMPACT: CompactionRequest,
    CommandKind.ALARM: AlarmRequest,
    CommandKind.LEASE_GRANT: LeaseGrantRequest,
    CommandKind.LEASE_REVOKE: LeaseRevokeRequest,
    CommandKind.LEASE_CHECKPOINT: CheckpointLeases,
    CommandKind.LEASE_EXPIRE: ExpireLease,
    CommandKind.RAISE_LEVEL: RaiseLevel,
    CommandKind.RECORD_STORAGE: RecordStorage,
    CommandKind.PUBLISH_MEMBER: PublishMember,
    CommandKind.AUTH_ENABLE: auth.AuthEnableRequest,
    CommandKind.AUTH_DISABLE: auth.AuthDisableRequest,
    CommandKind.USER_ADD: auth.AuthUserAddRequest,
    CommandKind.USER_DELETE: auth.AuthUserDeleteRequest,
    CommandKind.USER_CHANGE_PASSWORD: auth.AuthUserChangePasswordRequest,
    CommandKind.USER_GRANT_ROLE: auth.AuthUserGrantRoleRequest,
    CommandKind.USER_REVOKE_ROLE: auth.AuthUserRevokeRoleRequest,
    CommandKind.ROLE_ADD: auth.AuthRoleAddRequest,
    CommandKind.ROLE_DELETE: auth.AuthRoleDeleteRequest,
    CommandKind.ROLE_GRANT_PERMISSION: auth.AuthRoleGrantPermissionRequest,
    CommandKind.ROLE_REVOKE_PERMISSION: auth.AuthRoleRevokePermissionRequest,
    CommandKind.GRANT_TOKEN: GrantToken,
}
_FIRST_KINDS = frozenset(
    {
        CommandKind.PUT,
        CommandKind.DELETE_RANGE,
        CommandKind.TXN,
        CommandKind.COMPACT,
        CommandKind.ALARM,
        CommandKind.PUBLISH_MEMBER,
    }
)
"""The kinds that every version knows; ``required_level`` has the levels of the others."""

_KINDS = {cls: int(kind) for kind, cls in _CLASSES.items()}

_ENVELOPE: list[type] = [int, int, int, int, int, str, int]
# Embedded members share it across threads, which is safe only with the compiled packer.
_pack = msgpack.packb if msgpack.Packer.__module__ == "msgpack.fallback" else msgpack.Packer().pack

# Bytes that every anonymous command of a kind contains. Scans of the log search for them before they decode.
_TAGS = {kind: b"".join(map(_pack, (int(kind), *ANONYMOUS))) for kind in CommandKind}
_LEVEL_TAG, _STORAGE_TAG = _TAGS[CommandKind.RAISE_LEVEL], _TAGS[CommandKind.RECORD_STORAGE]
_MAX_RECORD_BYTES = 64


@dataclass(slots=True)
class Command:
    """A decoded command. The principal's permissions are checked when it is applied."""

    request_id: RequestId
    principal: Principal
    request: CommandRequest


def required_level(request: CommandRequest) -> int:
    """Return the feature level that the cluster needs before ``request`` may be proposed.

    The kind decides, because no field is newer than its kind so far. A put with a lease needs no higher
    level: while no lease exists, every version rejects it in the same way.
    """
    kind = _KINDS[type(request)]
    if kind in _FIRST_KINDS:
        return FIRST_LEVEL
    if kind == CommandKind.RECORD_STORAGE:
        return WITH_STORAGE_IDS
    return WITH_AUTH if kind >= CommandKind.AUTH_ENABLE else WITH_LEASES


def encode_command(request_id: RequestId, request: CommandRequest, principal: Principal = ANONYMOUS) -> bytes:
    """Encode a command. Its kind follows from the class of ``request``."""
    kind = _KINDS[type(request)]
    fields = _internal_fields(request) if type(request) in _INTERNAL_DECODERS else pack(request)
    packed: bytes = _pack((FORMAT_VERSION, *request_id, kind, *principal, fields))
    return packed


def _internal_fields(request: CommandRequest) -> list[Any]:
    match request:
        case PublishMember():
            return [request.id, request.name, request.client_urls]
        case ExpireLease():
            return [request.term, request.id, request.seen]
        case RaiseLevel():
            return [request.term, request.level]
        case RecordStorage():
            return [request.term, request.member, request.storage_id]
        case GrantToken():
            return [request.user, request.secret]
        case CheckpointLeases():
            return [request.term, [pack(checkpoint) for checkpoint in request.checkpoints], request.seen]
        case _:
            raise AssertionError(f"{type(request).__name__} is not an internal command")


def decode_command(data: bytes) -> Command:
    """Decode a command.

    Raises FormatTooNew for an unknown version or kind, and PeerProtocolError for malformed bytes.
    """
    values = _unpack_array(data)
    if values[0] != FORMAT_VERSION:
        raise FormatTooNew(
            f"the log has a command of format {values[0]!r}; this version supports {FORMAT_VERSION}"
        )
    if len(values) != 8 or [*map(type, values[:7])] != _ENVELOPE:
        raise PeerProtocolError(f"not a command: {data[:40]!r}")
    _, member, boot, sequence, kind, user, auth_revision, fields = values
    if member < 0 or boot < 0 or sequence < 0:  # a snapshot with such an id could not be loaded
        raise PeerProtocolError(f"a command has a negative request id: {member}, {boot}, {sequence}")
    cls = _CLASSES.get(kind)
    if cls is None:
        raise FormatTooNew(f"the log has a command of kind {kind}, which this version does not support")
    try:
        request = _INTERNAL_DECODERS[cls](fields) if cls in _INTERNAL_DECODERS else unpack(cls, fields)
    except ValueError as error:
        raise PeerProtocolError(f"a command of kind {kind} can't be decoded: {error}") from error
    principal = Principal(user, auth_revision) if user or auth_revision else ANONYMOUS
    return Command(RequestId(member, boot, sequence), principal, request)


def is_command(data: bytes) -> bool:
    """Return whether ``data`` is a valid command that may be appended to the log.

    A service validates each request before proposing it, but a peer that forwards a proposal is not trusted
    to have done so. A txn with an empty operation, or one nested too deeply to decode, would crash every
    member that applies it.
    """
    try:
        check_write(decode_command(data).request)
    except FormatTooNew, PeerProtocolError, RequestError, RecursionError:
        return False
    return True


def cluster_record_in(data: bytes) -> RaiseLevel | RecordStorage | None:
    """Return the command in ``data`` if it is of these two kinds. Cheap enough to scan a whole log with."""
    if len(data) > _MAX_RECORD_BYTES or not (_LEVEL_TAG in data or _STORAGE_TAG in data):
        return None
    request = decode_command(data).request if is_command(data) else None
    return request if isinstance(request, RaiseLevel | RecordStorage) else None


def is_anonymous_command(data: bytes, kind: CommandKind) -> bool:
    """Return whether ``data`` is a command of this kind without a user. Cheap enough to scan a log with."""
    if data.find(_TAGS[kind], 0, _MAX_RECORD_BYTES) < 0:
        return False
    return is_command(data) and type(decode_command(data).request) is _CLASSES[kind]


def _unpack_array(data: bytes) -> list[Any]:
    try:
        values = msgpack.unpackb(data)
    except (ValueError, msgpack.UnpackException) as error:
        raise PeerProtocolError(f"not a command: {data[:40]!r}") from error
    if not isinstance(values, list) or not values:
        raise PeerProtocolError(f"not a command: {data[:40]!r}")
    return values


def _publish_member(fields: Any) -> PublishMember:
    match fields:
        case [int(member_id), str(name), [*urls]] if all(isinstance(url, str) for url in urls):
            return PublishMember(member_id, name, urls)
    raise ValueError("not a member's id, name and client URLs")


def _expire_lease(fields: Any) -> ExpireLease:
    match fields:
        case [int(term), int(lease), int(seen)]:
            return ExpireLease(term, lease, seen)
    raise ValueError("not a term, a lease and an index")


def _raise_level(fields: Any) -> RaiseLevel:
    match fields:
        case [int(term), int(level)]:
            check_supported(level)
            return RaiseLevel(term, level)
    raise ValueError("not a term and a level")


def _record_storage(fields: Any) -> RecordStorage:
    match fields:
        case [int(term), int(member), int(storage_id)]:
            return RecordStorage(term, member, storage_id)
    raise ValueError("not a term, a member and a storage id")


def _grant_token(fields: Any) -> GrantToken:
    match fields:
        case [str(user), str(secret)]:
            return GrantToken(user, secret)
    raise ValueError("not a user and a secret")


def _checkpoint_leases(fields: Any) -> CheckpointLeases:
    match fields:
        case [int(term), [*checkpoints], int(seen)]:
            return CheckpointLeases(term, [unpack(LeaseCheckpoint, one) for one in checkpoints], seen)
    raise ValueError("not a term, checkpoints and an index")


_INTERNAL_DECODERS: dict[type, Callable[[Any], CommandRequest]] = {
    PublishMember: _publish_member,
    ExpireLease: _expire_lease,
    RaiseLevel: _raise_level,
    RecordStorage: _record_storage,
    GrantToken: _grant_token,
    CheckpointLeases: _checkpoint_leases,
}
"""Decoders for the internal commands, which are not messages of the client API."""

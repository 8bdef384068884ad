"""Commands: what an entry of the log says, and its bytes.

A command is encoded once, by the member that proposes it, and stays the same bytes in every log. It
is a msgpack array::

    [VERSION, member, boot, sequence, kind, user, auth_revision, fields]

``fields`` is the request in the positional form of ``raftkv.schema.packed``. A member that meets a
version or kind it does not know stops before it applies the entry: skipping it would make its content
differ from the others'.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, NamedTuple, TypeAlias

import msgpack

from raftkv.errors import FormatTooNew, PeerProtocolError, RequestError
from raftkv.schema import auth
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.lease import LeaseCheckpoint, LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.maintenance import AlarmRequest
from raftkv.schema.packed import pack, unpack
from raftkv.server.state.auth.store import NOBODY, Asker
from raftkv.server.state.cluster_version import FIRST, WITH_AUTH, WITH_LEASES, WITH_STORAGE_IDS, check_known
from raftkv.server.state.mvcc.validate import check_write

FORMAT_VERSION = 1


class RequestId(NamedTuple):
    """Who asked: a member, which start of it (a number that grows), and the how-manieth request."""

    member: int
    boot: int
    sequence: int


class CommandKind(IntEnum):
    """What a command does; the numbers are in every log and never change their meaning."""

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
    """A member that has started tells its name and where clients reach it."""

    id: int = 0
    name: str = ""
    client_urls: list[str] = field(default_factory=list)


@dataclass(slots=True)
class ExpireLease:
    """A leader revokes a lease because its time is over by the leader's clock, in ``term`` only.

    ``seen``: the index up to which the leader had applied. A lease that was granted after it has but the same
    id.
    """

    term: int
    id: int
    seen: int


@dataclass(slots=True)
class CheckpointLeases:
    """A leader keeps for the next one how long leases have left, in ``term`` only; ``seen`` as above."""

    term: int
    checkpoints: list[LeaseCheckpoint]
    seen: int


@dataclass(slots=True)
class RaiseLevel:
    """A leader lets the cluster use what all its members understand, in ``term`` only."""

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
    """A member has seen a user's password, and gives out a token: this secret and the entry's index."""

    user: str = ""
    secret: str = ""


CommandRequest: TypeAlias = (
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
"""The kinds that every version knows; ``level_of`` has the levels of the others."""

_KINDS = {cls: int(kind) for kind, cls in _CLASSES.items()}

_ENVELOPE: list[type] = [int, int, int, int, int, str, int]
_pack = msgpack.Packer().pack

_STORAGE_RECORD_TAG = b"".join(map(_pack, (int(CommandKind.RECORD_STORAGE), *NOBODY)))
_MAX_STORAGE_RECORD_BYTES = 64


@dataclass(slots=True)
class Command:
    """A decoded command. ``asker`` is checked when it is applied."""

    request_id: RequestId
    asker: Asker
    request: CommandRequest


def level_of(request: CommandRequest) -> int:
    """Return the cluster's level from which on all members understand ``request``.

    By its kind: no field of a kind is newer than the kind so far. A put with a lease is not, for without a
    lease every version refuses it alike.
    """
    kind = _KINDS[type(request)]
    if kind in _FIRST_KINDS:
        return FIRST
    if kind == CommandKind.RECORD_STORAGE:
        return WITH_STORAGE_IDS
    return WITH_AUTH if kind >= CommandKind.AUTH_ENABLE else WITH_LEASES


def encode_command(request_id: RequestId, request: CommandRequest, asker: Asker = NOBODY) -> bytes:
    """Return the bytes of a command; its kind follows from the class of ``request``."""
    kind = _KINDS[type(request)]
    fields = _own_fields(request) if type(request) in _OWN_READERS else pack(request)
    packed: bytes = _pack((FORMAT_VERSION, *request_id, kind, *asker, fields))
    return packed


def _own_fields(request: CommandRequest) -> list[Any]:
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
            raise AssertionError(f"a {type(request).__name__} is no member's own command")


def decode_command(data: bytes) -> Command:
    """Return the command in ``data``.

    Raises FormatTooNew for a version or kind that is not known here, and PeerProtocolError for bytes
    that no proposer of this version writes.
    """
    values = _unpack_array(data)
    if values[0] != FORMAT_VERSION:
        raise FormatTooNew(f"the log holds a command of format {values[0]!r}; known here is {FORMAT_VERSION}")
    if len(values) != 8 or [*map(type, values[:7])] != _ENVELOPE:
        raise PeerProtocolError(f"not a command: {data[:40]!r}")
    _, member, boot, sequence, kind, user, auth_revision, fields = values
    if member < 0 or boot < 0 or sequence < 0:  # a snapshot that has such a request can't be loaded
        raise PeerProtocolError(f"a command of request {member}, {boot}, {sequence}")
    cls = _CLASSES.get(kind)
    if cls is None:
        raise FormatTooNew(f"the log holds a command of kind {kind}, which is not known here")
    try:
        request = _OWN_READERS[cls](fields) if cls in _OWN_READERS else unpack(cls, fields)
    except ValueError as error:
        raise PeerProtocolError(f"a command of kind {kind} can't be decoded: {error}") from error
    asker = Asker(user, auth_revision) if user or auth_revision else NOBODY
    return Command(RequestId(member, boot, sequence), asker, request)


def is_command(data: bytes) -> bool:
    """Whether ``data`` is a command that is known here and can be applied, so that it may enter a log.

    A service looks at a request before it is proposed. That another member did so only its word says, and a
    txn with an operation that is none would stop whoever applies it. So would one of more levels than can be
    decoded.
    """
    try:
        check_write(decode_command(data).request)
    except (FormatTooNew, PeerProtocolError, RequestError, RecursionError):
        return False
    return True


def storage_record_in(data: bytes) -> RecordStorage | None:
    """Return the command in ``data`` if it is a ``RecordStorage``. Cheap enough to scan a whole log with."""
    if len(data) > _MAX_STORAGE_RECORD_BYTES or _STORAGE_RECORD_TAG not in data or not is_command(data):
        return None
    request = decode_command(data).request
    return request if isinstance(request, RecordStorage) else None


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
            check_known(level)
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


_OWN_READERS: dict[type, Callable[[Any], CommandRequest]] = {
    PublishMember: _publish_member,
    ExpireLease: _expire_lease,
    RaiseLevel: _raise_level,
    RecordStorage: _record_storage,
    GrantToken: _grant_token,
    CheckpointLeases: _checkpoint_leases,
}
"""The commands that are no message of the API, and what makes each of its fields."""

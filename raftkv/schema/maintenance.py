"""etcd's Maintenance messages, with the field names and numbers of etcd 3.7."""

from enum import IntEnum

from raftkv.schema.base import (
    Kind,
    bool_,
    bytes_,
    enum,
    int64,
    message,
    message_class,
    repeated,
    string,
    uint32,
    uint64,
)
from raftkv.schema.kv import ResponseHeader


class AlarmType(IntEnum):
    """Alarm types. In a query, NONE selects all of them."""

    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


class AlarmAction(IntEnum):
    """AlarmRequest.AlarmAction."""

    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


class DowngradeAction(IntEnum):
    """DowngradeRequest.DowngradeAction."""

    VALIDATE = 0
    ENABLE = 1
    CANCEL = 2


@message_class
class StatusRequest:
    """Get the status of one member."""


@message_class
class DowngradeInfo:
    """Whether the cluster is being downgraded, and to which version."""

    enabled: bool = bool_(1)
    targetVersion: str = string(2)


@message_class
class StatusResponse:
    """The status of the responding member."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    version: str = string(2)
    dbSize: int = int64(3)
    leader: int = uint64(4)
    raftIndex: int = uint64(5)
    raftTerm: int = uint64(6)
    raftAppliedIndex: int = uint64(7)
    errors: list[str] = repeated(8, Kind.STRING)
    dbSizeInUse: int = int64(9)
    isLearner: bool = bool_(10)
    storageVersion: str = string(11)
    dbSizeQuota: int = int64(12)
    downgradeInfo: DowngradeInfo | None = message(13, DowngradeInfo)


@message_class
class AlarmRequest:
    """List alarms, or raise or clear one member's alarm. Member id 0 is an ordinary id, not a wildcard."""

    action: int = enum(1, AlarmAction)
    memberID: int = uint64(2)
    alarm: int = enum(3, AlarmType)


@message_class
class AlarmMember:
    """An active alarm of one member."""

    memberID: int = uint64(1)
    alarm: int = enum(2, AlarmType)


@message_class
class AlarmResponse:
    """The active alarms, or the one that was changed."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    alarms: list[AlarmMember] = repeated(2, AlarmMember)


@message_class
class DefragmentRequest:
    """Release one member's unused storage."""


@message_class
class DefragmentResponse:
    """Confirms the defragmentation. As in etcd, the header is never set."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class SnapshotRequest:
    """Stream a backup of one member's data."""


@message_class
class SnapshotResponse:
    """One piece of a backup, at most 32 KiB; the last one is the SHA-256 of all pieces before it."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    remaining_bytes: int = uint64(2)
    blob: bytes = bytes_(3)
    version: str = string(4)


@message_class
class HashRequest:
    """Get a hash of everything that one member stores."""


@message_class
class HashResponse:
    """The hash of one member's whole storage. It is for tests, and is not comparable between members."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    hash: int = uint32(2)


@message_class
class HashKVRequest:
    """Get a hash of the keys and their history up to ``revision``, or up to the current one if that is 0."""

    revision: int = int64(1)


@message_class
class HashKVResponse:
    """The hash, which is the same on all members for the same revision and compact revision."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    hash: int = uint32(2)
    compact_revision: int = int64(3)
    hash_revision: int = int64(4)


@message_class
class MoveLeaderRequest:
    """Transfer leadership to the member ``targetID``. Must be sent to the leader."""

    targetID: int = uint64(1)


@message_class
class MoveLeaderResponse:
    """Confirms the transfer. As in etcd, the header is never set."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class DowngradeRequest:
    """Validate, start or cancel a downgrade of the cluster to ``version``."""

    action: int = enum(1, DowngradeAction)
    version: str = string(2)


@message_class
class DowngradeResponse:
    """The cluster's version."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    version: str = string(2)

"""Names, keys and messages in etcd's buckets (etcd: ``server/storage/schema``). Numbers are big-endian."""

from struct import Struct

from raftkv.schema.auth import Permission, UserAddOptions
from raftkv.schema.base import Kind, bytes_, int64, message, message_class, repeated

KEYS = b"key"
"""Maps ``REVISION``, followed by ``TOMBSTONE`` for a deletion, to a ``KeyValue``."""

META = b"meta"
LEASES = b"lease"
AUTH = b"auth"
USERS = b"authUsers"
ROLES = b"authRoles"
ALARMS = b"alarm"
"""Its keys are encoded ``AlarmMember`` messages, and its values are empty."""

MEMBERSHIP = (b"cluster", b"members", b"members_removed")
"""Buckets whose content a restore replaces. They are written empty, and never read."""

FINISHED_COMPACTION, SCHEDULED_COMPACTION = b"finishedCompactRev", b"scheduledCompactRev"
STORAGE_VERSION = b"storageVersion"
"""Keys of ``META``. The storage version is a text such as ``3.6.0``; etcd 3.5 writes none."""

AUTH_ENABLED, AUTH_REVISION = b"authEnabled", b"authRevision"
"""Keys of ``AUTH``, with values of one byte and of eight."""

REVISION = Struct(">qcq")  # revision, SEPARATOR, sub-revision
SEPARATOR = b"_"
TOMBSTONE = b"t"


@message_class
class LeaseRecord:
    """A value of ``LEASES`` (leasepb.Lease). Its key is the id, in eight bytes."""

    ID: int = int64(1)
    TTL: int = int64(2)
    RemainingTTL: int = int64(3)


@message_class
class UserRecord:
    """A value of ``USERS`` (authpb.User). Its key is the name. ``password`` is a bcrypt hash."""

    name: bytes = bytes_(1)
    password: bytes = bytes_(2)
    roles: list[bytes] = repeated(3, Kind.BYTES)
    options: UserAddOptions | None = message(4, UserAddOptions)


@message_class
class RoleRecord:
    """A value of ``ROLES`` (authpb.Role). Its key is the name."""

    name: bytes = bytes_(1)
    permissions: list[Permission] = repeated(2, Permission)

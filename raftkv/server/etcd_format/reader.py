"""Reading the replicated state from an etcd database.

The file may be corrupt or forged. Everything that the state machine relies on is checked, and a violation
raises BackupDamaged.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from raftkv.errors import FormatTooNew, RequestError
from raftkv.schema import protobuf
from raftkv.schema.kv import CompactionRequest, KeyValue
from raftkv.schema.lease import LeaseCheckpoint
from raftkv.schema.maintenance import AlarmAction, AlarmMember, AlarmRequest
from raftkv.server.etcd_format import buckets
from raftkv.server.etcd_format.bolt import BoltReader
from raftkv.server.etcd_format.buckets import LeaseRecord, RoleRecord, UserRecord
from raftkv.server.state.auth import store as auth
from raftkv.server.state.cluster_version import BOOTSTRAP_LEVEL
from raftkv.server.state.machine import Machine
from raftkv.server.state.mvcc.compaction import NEVER
from raftkv.server.state.mvcc.store import FIRST_REVISION
from raftkv.server.state.mvcc.validate import MAX_LEASE_TTL
from raftkv.server.state.mvcc.version_table import VersionTable, newest_of
from raftkv.server.state.mvcc.versions import KEY, MOD, SUB, VERSION, Version, deletion

MAX_REVISION = (1 << 62) - 1
"""Limit for revisions and other counters, low enough that later writes never overflow 64 bits."""

MAX_RECORD_BYTES = 48 << 20
MAX_AUTH_BYTES = 12 << 20
"""Limits for one key with its value, and for all users and roles together: each must fit a snapshot block."""

NEWEST_STORAGE_VERSION = (3, 7)
"""A file of a later etcd is refused, because it may hold data that this reader would drop."""

_FIRST_INDEX = 1
"""The log index at which leases count as granted."""


class Summary(NamedTuple):
    """The revisions of a database, and its number of live keys."""

    revision: int
    compact_revision: int
    keys: int


class EtcdReader:
    """Reads a database once, with ``summarize`` or ``load``. Raises BackupDamaged, FormatTooNew."""

    def __init__(self, database: BoltReader, name: str) -> None:
        self._database = database
        self._name = name
        if buckets.KEYS not in database or buckets.META not in database:
            raise database.damaged("it is a bbolt database, but lacks etcd's buckets")
        meta = dict(database.pairs(buckets.META))
        self._check_storage_version(meta.get(buckets.STORAGE_VERSION, b"3.5.0"))
        # A compaction that is only scheduled has taken effect: etcd finishes it when it starts.
        compactions = (buckets.FINISHED_COMPACTION, buckets.SCHEDULED_COMPACTION)
        revisions = [self._position(meta[key])[0] for key in compactions if key in meta]
        self._compact_revision = max(revisions, default=NEVER)
        self._revision = max(self._compact_revision, FIRST_REVISION)
        self._auth_bytes = 0

    def summarize(self) -> Summary:
        """Verify the database without keeping its values."""
        live: set[bytes] = set()
        for version in self._versions():
            if version[VERSION]:
                live.add(version[KEY])
            else:
                live.discard(version[KEY])
        self._load_all_but_keys()
        return Summary(self._revision, self._compact_revision, len(live))

    def load(self) -> Machine:
        """Return a state machine with the database's content. It has no members and has applied no entry."""
        machine = self._load_all_but_keys()
        store = machine.store
        for version in self._versions():
            self._replay(store.table, version)
        store.revision = self._revision
        if self._compact_revision != NEVER:
            store.compact(CompactionRequest(self._compact_revision))
        return machine

    def _check_storage_version(self, text: bytes) -> None:
        match = re.fullmatch(rb"(\d{1,9})\.(\d{1,9})\.\d{1,9}", text)
        if match is None:
            raise self._database.damaged("the storage version is malformed")
        if (int(match[1]), int(match[2])) > NEWEST_STORAGE_VERSION:
            newest = ".".join(map(str, NEWEST_STORAGE_VERSION))
            raise FormatTooNew(
                f"{self._name}: a backup of etcd {text.decode()}; this raftkv reads up to etcd {newest}"
            )

    def _decode[M](self, cls: type[M], data: bytes, what: str) -> M:
        if len(data) > MAX_RECORD_BYTES:
            raise self._database.damaged(f"{what} has {len(data)} bytes, and the limit is {MAX_RECORD_BYTES}")
        try:
            return protobuf.decode(cls, data, len(data) if cls is RoleRecord else protobuf.MAX_PARTS)
        except RequestError:
            raise self._database.damaged(f"{what} is malformed") from None

    # ---------------------------------------------------------------- keys

    def _position(self, key: bytes) -> tuple[int, int]:
        """Decode a revision and sub-revision."""
        if len(key) == buckets.REVISION.size:
            revision, separator, sub_revision = buckets.REVISION.unpack(key)
            if (
                separator == buckets.SEPARATOR
                and 0 <= revision <= MAX_REVISION
                and 0 <= sub_revision <= MAX_REVISION
            ):
                return revision, sub_revision
        raise self._database.damaged("a revision is malformed or out of range")

    def _versions(self) -> Iterator[Version]:
        """Yield all versions in revision order, and advance the revision along with them."""
        previous = (FIRST_REVISION, MAX_REVISION)
        for key, value in self._database.pairs(buckets.KEYS):
            is_deletion = key[buckets.REVISION.size :] == buckets.TOMBSTONE
            revision, sub = position = self._position(key[:-1] if is_deletion else key)
            self._revision = max(self._revision, revision)
            if not value:  # left by etcdutl's --bump-revision
                continue
            pair = self._decode(KeyValue, value, "a key")
            is_put = (
                0 < pair.create_revision <= pair.mod_revision == revision and 0 < pair.version <= MAX_REVISION
            )
            if position <= previous or not pair.key or not (is_deletion or is_put):
                raise self._database.damaged(f"the change at revision {revision} is inconsistent")
            previous = position
            if is_deletion:
                yield deletion(revision, sub, pair.key)
            else:
                yield revision, sub, pair.create_revision, pair.version, pair.lease, pair.key, pair.value

    def _replay(self, table: VersionTable, version: Version) -> None:
        entry = table.entries.get(version[KEY])
        if version[VERSION]:
            table.append(entry, version)
        elif entry is not None and newest_of(entry)[VERSION]:
            table.append_deletions([entry], version[MOD], version[SUB])
        elif version[MOD] == self._compact_revision:
            table.changes.append(version)  # what it deleted is compacted, but a watch still receives it

    # ---------------------------------------------------------------- leases, alarms, users and roles

    def _load_all_but_keys(self) -> Machine:
        machine = Machine()
        machine.level.raise_to(BOOTSTRAP_LEVEL)  # as in a new cluster, so that leases and logins work at once
        for _, value in self._database.pairs(buckets.LEASES):
            lease = self._decode(LeaseRecord, value, "a lease")
            if not lease.ID or lease.ID in machine.leases or not 0 <= lease.TTL <= MAX_LEASE_TTL:
                raise self._database.damaged(f"lease {lease.ID:x} is a duplicate, or has a bad id or TTL")
            machine.leases.grant(lease.ID, lease.TTL, _FIRST_INDEX)
            machine.leases.checkpoint(LeaseCheckpoint(lease.ID, lease.RemainingTTL), _FIRST_INDEX)
        for key, _ in self._database.pairs(buckets.ALARMS):
            alarm = self._decode(AlarmMember, key, "an alarm")
            machine.alarms.apply(AlarmRequest(AlarmAction.ACTIVATE, alarm.memberID, alarm.alarm))
        self._load_auth(machine.auth)
        return machine

    def _load_auth(self, store: auth.AuthStore) -> None:
        for user in self._auth_records(buckets.USERS, UserRecord, "a user"):
            no_password = user.options is not None and user.options.no_password
            roles = tuple(map(self._text, user.roles))
            store.users[self._text(user.name)] = auth.User(self._text(user.password), roles, no_password)
        for role in self._auth_records(buckets.ROLES, RoleRecord, "a role"):
            store.roles[self._text(role.name)] = tuple(role.permissions)
        settings = dict(self._database.pairs(buckets.AUTH))
        enabled = settings.get(buckets.AUTH_ENABLED, b"\0")
        revision = int.from_bytes(settings.get(buckets.AUTH_REVISION, b""))
        if enabled not in (b"\0", b"\1") or revision > MAX_REVISION:
            raise self._database.damaged("the state of authentication is malformed")
        store.enabled = enabled == b"\1"
        # A snapshot omits an auth store that is at its first revision.
        is_used = bool(store.enabled or store.users or store.roles)
        store.revision = max(revision, auth.FIRST_REVISION + is_used)

    def _auth_records[Named: (UserRecord, RoleRecord)](
        self, bucket: bytes, cls: type[Named], what: str
    ) -> Iterator[Named]:
        for name, value in self._database.pairs(bucket):
            self._auth_bytes += len(value)
            if self._auth_bytes > MAX_AUTH_BYTES:
                raise self._database.damaged(f"users and roles exceed {MAX_AUTH_BYTES} bytes")
            record = self._decode(cls, value, what)
            if record.name != name:
                raise self._database.damaged(f"{what} is stored under another name")
            yield record

    def _text(self, data: bytes) -> str:
        try:
            return data.decode()
        except UnicodeDecodeError:
            raise self._database.damaged("a name or password hash of a user or role is not UTF-8") from None

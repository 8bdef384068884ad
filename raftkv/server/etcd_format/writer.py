"""Writing the replicated state as an etcd database, in short steps, while entries are applied."""

import heapq
from collections.abc import Generator, Iterable, Iterator
from itertools import chain
from typing import Any

from raftkv.schema.auth import UserAddOptions
from raftkv.schema.kv import KeyValue
from raftkv.schema.protobuf import encode, encoder_of
from raftkv.server.etcd_format import buckets
from raftkv.server.etcd_format.bolt import BoltWriter
from raftkv.server.etcd_format.buckets import LeaseRecord, RoleRecord, UserRecord
from raftkv.server.state.mvcc.slicing import batches
from raftkv.server.state.mvcc.store import FIRST_REVISION
from raftkv.server.state.mvcc.versions import KEY, KEY_VALUES, MOD, SUB, VERSION
from raftkv.server.state.state import State

STEP_PAIRS = 400
STEP_BYTES = 256 << 10
"""A step writes one leaf. That ends after this many pairs, about 1 ms, or once its values have this size."""

RUN_ITEMS = 2048
"""Items that are sorted in one step, about 2 ms."""

_CHUNK_ITEMS = 32


type Pairs = Iterable[tuple[bytes, bytes] | None]
"""The keys and values of a bucket in key order, with None wherever a step should end."""


class EtcdView:
    """A point-in-time view of the state, to be written in etcd's format. The caller must close it.

    As with ``SnapshotView``, versions are pinned rather than copied. etcd orders them by revision, which is
    the order of the change log. Only the versions from before the last compaction have to be sorted, and that
    takes about ten bytes for each.
    """

    def __init__(self, state: State) -> None:
        self._revision = state.store.revision
        self._compact_revision = state.store.compact_revision
        self._leases = state.leases.dump()
        self._alarms = state.alarms.raised()
        self._auth = state.auth.enabled, state.auth.revision
        self._users = state.auth.users.copy()
        self._roles = state.auth.roles.copy()
        self._store = state.store.dump()

    def writes(self) -> Iterator[tuple[int, bytes]]:
        """Yield (offset, data) after each step; the data may be empty. Only the last is out of order."""
        writer, offset = BoltWriter(), 0
        for name, pairs in self._buckets().items():
            for leaf in _leaves(pairs):
                if leaf:
                    writer.add_leaf(leaf)
                data = writer.take()
                yield offset, data
                offset += len(data)
            writer.end_bucket(name)
        start = writer.finish()
        yield offset, writer.take()
        yield 0, start

    def close(self) -> None:
        """Release the pinned versions. May be called more than once."""
        self._store.close()

    def _buckets(self) -> dict[bytes, Pairs]:
        enabled, auth_revision = self._auth
        compacted = _revision_key(self._compact_revision)
        compactions = (buckets.FINISHED_COMPACTION, buckets.SCHEDULED_COMPACTION)
        return {
            buckets.KEYS: self._key_pairs(),
            buckets.META: [(key, compacted) for key in compactions if self._compact_revision >= 0],
            buckets.LEASES: self._lease_pairs(),
            buckets.AUTH: [
                (buckets.AUTH_ENABLED, bytes([enabled])),
                (buckets.AUTH_REVISION, auth_revision.to_bytes(8)),
            ],
            buckets.USERS: self._user_pairs(),
            buckets.ROLES: self._role_pairs(),
            buckets.ALARMS: sorted((encode(alarm), b"") for alarm in self._alarms),
            **dict.fromkeys(buckets.MEMBERSHIP, ()),
        }

    def _key_pairs(self) -> Pairs:
        compacted = self._compact_revision
        batches = self._store.versions() if compacted > FIRST_REVISION else ()
        older = yield from _sort([one for one in batch if one[MOD] < compacted] for batch in batches)
        last, encode_pair = FIRST_REVISION, encoder_of(KeyValue, KEY_VALUES)
        for version in chain(older, self._store.changes()):
            last = version[MOD]
            key = buckets.REVISION.pack(last, buckets.SEPARATOR, version[SUB])
            if version[VERSION]:
                yield key, encode_pair(version)
            else:
                yield key + buckets.TOMBSTONE, encode(KeyValue(version[KEY]))
        if last < self._revision:  # etcdutl takes the revision from the last key, and marks a bump this way
            yield _revision_key(self._revision), b""

    def _lease_pairs(self) -> Pairs:
        rows = ((row[0].to_bytes(8, signed=True), *row) for row in self._leases.rows())
        for key, lease, seconds, remaining in (yield from _sort(batches(rows, RUN_ITEMS))):
            yield key, encode(LeaseRecord(lease, seconds, remaining))

    def _user_pairs(self) -> Pairs:
        for name, user in (yield from _sort(batches(self._users.items(), RUN_ITEMS))):
            roles = [role.encode() for role in user.roles]
            record = UserRecord(name.encode(), user.hashed.encode(), roles, UserAddOptions(user.no_password))
            yield record.name, encode(record)

    def _role_pairs(self) -> Pairs:
        for name, permissions in (yield from _sort(batches(self._roles.items(), RUN_ITEMS))):
            yield name.encode(), encode(RoleRecord(name.encode(), list(permissions)))


def _revision_key(revision: int) -> bytes:
    return buckets.REVISION.pack(revision, buckets.SEPARATOR, 0)


def _leaves(pairs: Pairs) -> Iterator[list[tuple[bytes, bytes]]]:
    """Yield the pairs of each step. There are none in a step that only sorts."""
    leaf, size = [], 0
    for pair in pairs:
        if pair is not None:
            leaf.append(pair)
            size += len(pair[1])
        if pair is None or size >= STEP_BYTES or len(leaf) == STEP_PAIRS:
            yield leaf
            leaf, size = [], 0
    yield leaf


def _sort[Row: tuple[Any, ...]](batches: Iterable[list[Row]]) -> Generator[None, None, Iterator[Row]]:
    """Sort rows in short runs, yielding after each batch. Return an iterator that merges the runs."""
    runs: list[Iterator[Row]] = []
    rows: list[Row] = []
    for batch in batches:
        rows += batch
        if len(rows) >= RUN_ITEMS:
            runs.append(_drain(_sorted_chunks(rows)))
            rows = []
        yield
    return heapq.merge(*runs, _drain(_sorted_chunks(rows)))


def _sorted_chunks[Row: tuple[Any, ...]](rows: list[Row]) -> list[tuple[Row, ...]]:
    """Sort rows into small tuples, the last one first.

    The garbage collector stops tracking such tuples. It would visit a million rows in lists in one long step.
    """
    rows.sort()
    return [tuple(rows[start : start + _CHUNK_ITEMS]) for start in range(0, len(rows), _CHUNK_ITEMS)][::-1]


def _drain[Row: tuple[Any, ...]](chunks: list[tuple[Row, ...]]) -> Iterator[Row]:
    """Yield the rows and free each chunk, because freeing all of them at the end would be one long step."""
    while chunks:
        yield from chunks.pop()

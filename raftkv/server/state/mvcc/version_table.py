"""The version table: all versions of all keys, lookups by revision, and the index of keys by lease."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice

from raftkv.schema.rows import EncodingCache
from raftkv.server.state.mvcc.key_index import KeyIndex, after
from raftkv.server.state.mvcc.staging import StagedRevision
from raftkv.server.state.mvcc.versions import (
    KEY,
    LEASE,
    MOD,
    VALUE,
    VERSION,
    VERSION_OVERHEAD_BYTES,
    ChangeLog,
    Version,
    content_bytes,
    deletion,
    position_of,
    revision_of,
)

_FREE_SLICE_KEYS = 10_000

MAX_ENCODED_BYTES = 4 * 1024 * 1024
"""Memory for the encodings of recent lists. A list that does not fit is encoded each time that it is read."""

type IndexEntry = Version | list[Version]
"""The versions of one key: a single version, or a list of several, oldest first.

Most keys have one version. A list for each would take 10 % more memory and give the garbage collector a
million more objects to track.
"""

_WALK_BATCH_KEYS = 1024

LATEST = 2**63
"""A number greater than any revision."""


def not_pinned() -> None:
    """Do nothing; stands in for the unpin function of a reader that has no pin."""


def newest_of(entry: IndexEntry) -> Version:
    """Return the newest version of a key, which may be a deletion."""
    return entry[-1] if isinstance(entry, list) else entry


def visible_at(entry: IndexEntry, revision: int) -> Version | None:
    """Return the version visible at ``revision``, or None if the key did not exist then."""
    version = newest_of(entry)
    if version[MOD] > revision:
        if not isinstance(entry, list):
            return None
        index = bisect_right(entry, revision, key=revision_of)
        if index == 0:
            return None
        version = entry[index - 1]
    return version if version[VERSION] else None


def visible_before(entry: IndexEntry, position: tuple[int, int]) -> Version | None:
    """Return the version visible just before ``position`` (revision, sub-revision), or None."""
    version = newest_of(entry)
    if version >= position:  # a version tuple starts with its position
        if not isinstance(entry, list):
            return None
        index = bisect_left(entry, position)
        if index == 0:
            return None
        version = entry[index - 1]
    return version if version[VERSION] else None


class OperationCounts:
    """Metrics of a table since its creation. They count operations; ``put_bytes`` sums keys and values."""

    __slots__ = ("compacted", "deletes", "put_bytes", "puts", "ranges", "txns")

    def __init__(self) -> None:
        self.puts = self.deletes = self.ranges = self.txns = 0
        self.put_bytes = 0
        self.compacted = 0


class Attachments:
    """Index from each lease to the live keys attached to it. A lease without keys has no entry.

    The index is not part of a snapshot: each key's newest version names its lease, so loading rebuilds it.
    While a revision is ``staged``, queries return the state before that revision.
    """

    def __init__(self) -> None:
        self._keys: dict[int, dict[bytes, None]] = {}
        self.staged: StagedRevision | None = None

    def move(self, key: bytes, held: int, lease: int) -> None:
        """Detach ``key`` from the lease ``held`` and attach it to ``lease``; 0 means no lease."""
        if held:
            keys = self._keys[held]
            del keys[key]
            if not keys:
                del self._keys[held]
        if lease:
            self._keys.setdefault(lease, {})[key] = None

    def keys_of(self, lease: int) -> list[bytes]:
        """Return the keys of a lease, sorted."""
        return sorted(self.unsorted_keys_of(lease))

    def unsorted_keys_of(self, lease: int) -> list[bytes]:
        """Return the keys of a lease in any order: 5 ms for a million keys, where sorting takes a second."""
        keys = list(self._keys.get(lease, ()))
        keys[len(keys) - self._staged_count(lease) :] = self.detached(lease)
        return keys

    def newest_first(self, lease: int) -> Iterator[bytes]:
        """Yield the keys of a lease, most recently attached first, omitting the ``detached`` ones.

        The index must not change during the iteration.
        """
        return islice(reversed(self._keys.get(lease, {})), self._staged_count(lease), None)

    def detached(self, lease: int) -> Sequence[bytes]:
        """Return the keys that the staged revision has detached from a lease so far."""
        return () if self.staged is None else self.staged.detached.get(lease, ())

    def count(self, lease: int) -> int:
        """Return how many keys are attached to a lease."""
        return len(self._keys.get(lease, ())) - self._staged_count(lease) + len(self.detached(lease))

    def _staged_count(self, lease: int) -> int:
        """Return how many keys the staged revision has attached to a lease; they are its last ones."""
        return 0 if self.staged is None else len(self.staged.attached.get(lease, ()))

    def discard_step(self) -> bool:
        """Free one slice of an index that is no longer used. Return True while more remains."""
        for _ in range(_FREE_SLICE_KEYS):
            if not self._keys:
                break
            lease, keys = self._keys.popitem()
            keys.popitem()
            if keys:
                self._keys[lease] = keys
        return bool(self._keys)


class VersionTable:
    """The versions of each key in key order, and the log of all changes in revision order.

    A deleted key stays in ``entries`` for readers of older revisions until compaction prunes it. ``deleted``
    indexes these keys, so the live keys of a range are counted by a subtraction rather than a scan.
    ``attachments`` indexes the live keys of each lease. ``encodings`` caches what lists have returned.

    Changes appended between ``stage`` and ``publish`` stay hidden: "now" means the revision before them. Only
    ``entries``, ``deleted`` and ``changes`` contain them, and their readers always name a revision.
    """

    def __init__(self) -> None:
        self.entries: KeyIndex[IndexEntry] = KeyIndex()
        self.deleted: KeyIndex[None] = KeyIndex()
        self.changes = ChangeLog()
        self.counts = OperationCounts()
        self.attachments = Attachments()
        self.encodings = EncodingCache(MAX_ENCODED_BYTES)
        self.size_in_use_bytes = 0
        self.peak_bytes = 0
        self._visible = LATEST
        self._staged: StagedRevision | None = None

    def stage(self, base: int) -> None:
        """Hide all changes after revision ``base`` until ``publish``."""
        assert self._staged is None, "two revisions are staged"
        self._visible = base
        self._staged = self.attachments.staged = StagedRevision()

    def publish(self) -> StagedRevision:
        """Show the staged changes, all in one short step; return their records for the caller to free."""
        staged = self._staged
        assert staged is not None, "no revision is staged"
        self.count_bytes(staged.versions, staged.content_bytes)
        self._visible = LATEST
        self._staged = self.attachments.staged = None
        return staged

    @property
    def size_bytes(self) -> int:
        """The size in use or the recorded peak, whichever is larger."""
        return max(self.peak_bytes, self.size_in_use_bytes)

    def record_peak(self) -> None:
        """Keep ``size_bytes`` at or above its present value until ``reset_peak``."""
        self.peak_bytes = self.size_bytes

    def reset_peak(self) -> None:
        """Reset the peak size to the size in use."""
        self.peak_bytes = 0

    def forget_encodings(self) -> None:
        """Start an empty cache. Responses that are still being sent add their versions to neither."""
        self.encodings.close()
        self.encodings = EncodingCache(MAX_ENCODED_BYTES)

    def live(self, key: bytes) -> Version | None:
        """Return the current version of ``key``, or None if it does not exist."""
        entry = self.entries.get(key)
        return None if entry is None else visible_at(entry, self._visible)

    def history(self, key: bytes, start: tuple[int, int], limit: int) -> list[Version]:
        """Return at most ``limit`` versions of ``key`` from ``start`` (revision, sub) on, oldest first.

        The history is complete only if ``start`` is above the compact revision.
        """
        entry = self.entries.get(key)
        if entry is None:
            return []
        versions = entry if isinstance(entry, list) else [entry]
        index = bisect_left(versions, start, key=position_of)
        return versions[index : min(index + limit, bisect_right(versions, self._visible, key=revision_of))]

    def before(self, version: Version) -> Version | None:
        """Return the version that ``version`` replaced, if any.

        One that creates its key replaces nothing, even if the same txn has deleted the key first.
        """
        if version[VERSION] == 1:
            return None
        entry = self.entries.get(version[KEY])
        return None if entry is None else visible_at(entry, version[MOD] - 1)

    def attached_since(self, lease: int, revision: int) -> Iterator[bytes]:
        """Yield the keys attached to a lease after ``revision``, and possibly some older ones.

        Keys are stored in order of attachment, and a key's last write is never older than its attachment. So
        the walk can stop at the first key last written at or before ``revision``.
        """
        if revision < self._visible:
            yield from self.attachments.detached(lease)
        for key in self.attachments.newest_first(lease):
            version = self.live(key)
            assert version is not None, "an attached key does not exist"
            if version[MOD] <= revision:
                return
            yield key

    def walk(self, start: bytes, end: bytes | None) -> Iterator[IndexEntry]:
        """Yield the entries of [start, end) in key order; the table must not change meanwhile."""
        for entries in self.batches(start, end, _WALK_BATCH_KEYS):
            yield from entries

    def batches(self, start: bytes, end: bytes | None, size: int) -> Iterator[list[IndexEntry]]:
        """Yield the entries of [start, end) in key order, ``size`` at a time.

        The table may change between two batches; a batch is valid only until it does.
        """
        while entries := self.entries.slice(start, end, size):
            start = after(newest_of(entries[-1])[KEY])
            yield entries
            if len(entries) < size:
                return

    def count_live(self, start: bytes, end: bytes | None) -> int:
        """Return how many keys of [start, end) exist now."""
        count = self.count_with_staged(start, end)
        if self._staged is not None:
            count += self._staged.deleted.count(start, end) - self._staged.created.count(start, end)
        return count

    def count_with_staged(self, start: bytes, end: bytes | None) -> int:
        """Return how many keys of [start, end) exist for the txn that is being written."""
        return self.entries.count(start, end) - self.deleted.count(start, end)

    def count_before(
        self, start: bytes, end: bytes | None, position: tuple[int, int], max_changes: int
    ) -> int | None:
        """Return how many keys of [start, end) existed just before ``position``, which must be pinned.

        This undoes the changes since then. If there are more than ``max_changes``, it returns None.
        """
        changes = self.changes.read(position, LATEST, max_changes + 1)
        if len(changes) > max_changes:
            return None
        count = self.count_with_staged(start, end)
        for change in changes:
            if change[VERSION] <= 1 and start <= change[KEY] and (end is None or change[KEY] < end):
                count += -1 if change[VERSION] else 1  # a creation or a deletion
        return count

    @property
    def live_keys(self) -> int:
        """How many keys exist now."""
        count = len(self.entries) - len(self.deleted)
        if self._staged is not None:
            count += len(self._staged.deleted) - len(self._staged.created)
        return count

    def load(
        self, keys: Sequence[bytes], entries: Sequence[IndexEntry], deleted: Sequence[bytes] = ()
    ) -> None:
        """Append new keys in order, with their entries; ``deleted`` lists those that end in a deletion.

        This is the fast path for filling an empty table. The caller updates changes, sizes and attachments.
        """
        self.entries.extend(keys, entries)
        self.deleted.extend(deleted, [None] * len(deleted))

    def count_bytes(self, versions: int, content: int) -> None:
        """Add ``versions`` versions, with ``content`` bytes of keys and values in total, to the size."""
        self.size_in_use_bytes += content + versions * VERSION_OVERHEAD_BYTES

    def discard_step(self) -> bool:
        """Free one slice of a table that is no longer used. Return True while more remains."""
        self.encodings.close()
        changes = self.changes.drop_block()
        attached = self.attachments.discard_step()
        staged = self._staged is not None and self._staged.discard_step()
        return self.entries.drop_block() or self.deleted.drop_block() or changes or attached or staged

    def append(self, entry: IndexEntry | None, version: Version) -> None:
        """Append a put, which must be newer than all previous changes.

        ``entry`` is the key's current entry, which the caller has already looked up, or None for a new key.
        """
        key = version[KEY]
        self.changes.append(version)
        if self._staged is None:
            self.count_bytes(1, len(key) + len(version[VALUE]))
        else:
            self._staged.record_put(None if entry is None else newest_of(entry), version)
        if entry is None:
            self.entries.add(key, version)
            if version[LEASE]:
                self.attachments.move(key, 0, version[LEASE])
            return
        previous = newest_of(entry)
        if version[LEASE] != previous[LEASE]:
            self.attachments.move(key, previous[LEASE], version[LEASE])
        if isinstance(entry, list):
            entry.append(version)
        else:
            self.entries.replace(key, [entry, version])
        if not previous[VERSION]:
            self.deleted.remove(key)

    def append_deletions(self, victims: list[IndexEntry], revision: int, first_sub: int) -> None:
        """Record the deletion of live keys, given by their entries in key order, from ``first_sub`` on."""
        replaced = list(map(newest_of, victims))
        keys = [version[KEY] for version in replaced]
        deletions = [deletion(revision, sub, key) for sub, key in enumerate(keys, first_sub)]
        self.changes.extend(deletions)
        self.deleted.add_all(keys, None)
        for entry, version in zip(victims, deletions, strict=True):
            if isinstance(entry, list):
                entry.append(version)
            else:
                self.entries.replace(version[KEY], [entry, version])
        for version in replaced:
            if version[LEASE]:
                self.attachments.move(version[KEY], version[LEASE], 0)
        if self._staged is None:
            self.count_bytes(len(keys), sum(map(len, keys)))
        else:
            self._staged.record_deletions(replaced)

    def prune(self, key: bytes, revision: int, limit: int) -> int:
        """Drop up to ``limit`` versions of ``key`` that no read from ``revision`` on can see, oldest first.

        All versions above ``revision`` are kept, and so is the newest one at or below it unless it is a
        deletion. Return the number dropped; if that equals ``limit``, more may remain.
        """
        entry = self.entries.get(key)
        if entry is None:
            return 0
        versions = entry if isinstance(entry, list) else [entry]
        count = min(superseded(versions, revision), limit)
        if count == 0:
            return 0
        self._forget(versions[:count])
        self.counts.compacted += count
        if count == len(versions):
            self.entries.remove(key)
            self.deleted.remove(key)
        elif len(versions) - count == 1:
            self.entries.replace(key, versions[-1])
        else:
            del versions[:count]
        return count

    def _forget(self, versions: list[Version]) -> None:
        self.size_in_use_bytes -= content_bytes(versions) + len(versions) * VERSION_OVERHEAD_BYTES


def superseded(versions: list[Version], revision: int) -> int:
    """Count the oldest versions that no read at ``revision`` or later can see."""
    below = bisect_right(versions, revision, key=revision_of)
    keeps_last = below > 0 and versions[below - 1][VERSION] > 0
    return below - 1 if keeps_last else below


def visible_from(entry: IndexEntry, revision: int) -> list[Version]:
    """Return the versions that reads at ``revision`` or later can see, oldest first.

    These are the versions that a compaction to ``revision`` keeps.
    """
    versions = entry if isinstance(entry, list) else [entry]
    return versions[superseded(versions, revision) :]

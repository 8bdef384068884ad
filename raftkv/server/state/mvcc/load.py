"""Loading the store from the blocks of a dump.

A million keys must load in a few seconds, so each block is validated and inserted by column rather than
version by version. Keys arrive in order, so the index is built by appending, without searches.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Generator, Iterator, Sequence
from itertools import groupby, islice
from operator import itemgetter, lt
from typing import Any

from raftkv.server.state.mvcc.compaction import NEVER
from raftkv.server.state.mvcc.dump import CHANGES, HEADER, VERSIONS
from raftkv.server.state.mvcc.version_table import IndexEntry, VersionTable
from raftkv.server.state.mvcc.versions import KEY, LEASE, MOD, SUB, VERSION, Version
from raftkv.server.state.sections import invalid_snapshot, unpack_block

_COLUMN_TYPES = [{int}, {int}, {int}, {int}, {int}, {bytes}, {bytes}]

_BUCKET_BITS = 6
"""Changes are sorted in buckets of 2**6 revisions, so that each sort is short."""

_SORT_SLICE_CHANGES = 4096
"""``finish_step`` returns after sorting this many changes."""

_MAX_BUCKET_CHANGES = 32_768
"""A bucket with more changes is split before sorting: one revision may have a million."""

_NO_KEY = (b"", 0, 0)


def _ascends(values: Sequence[Any]) -> bool:
    return all(map(lt, values, islice(values, 1, None), strict=False))


class StoreLoader:
    """Fills an empty ``table``. ``revision`` and ``compact_revision`` are set by the first block."""

    def __init__(self, table: VersionTable) -> None:
        self.revision = 0
        self.compact_revision = NEVER
        self._table = table
        self._live_keys = 0
        self._last = _NO_KEY
        self._run: list[Version] = []  # versions of the last key, which the next block may continue
        self._attached = (b"", 0)  # the last key and its lease so far
        self._changes: defaultdict[int, list[Version]] = defaultdict(list)
        self._sorted: Iterator[int] | None = None

    def add(self, data: bytes) -> None:
        """Load the next block. Raises PeerProtocolError."""
        match unpack_block(data):
            case (int(kind), int(revision), int(compact_revision), int(live_keys)) if kind == HEADER:
                self._load_header(revision, compact_revision, live_keys)
            case (int(kind), (*versions,)) if kind == VERSIONS and self.revision:
                self._load_versions(versions)
            case (int(kind), (*changes,)) if kind == CHANGES and self.revision:
                self._load_changes(changes)
            case _:
                raise invalid_snapshot("a block of the store")

    def _load_header(self, revision: int, compact_revision: int, live_keys: int) -> None:
        if self.revision or not NEVER <= compact_revision <= revision or revision < 1:
            raise invalid_snapshot(f"revision {revision}, compacted to {compact_revision}")
        self.revision, self.compact_revision, self._live_keys = revision, compact_revision, live_keys

    def _load_versions(self, versions: list[Version]) -> None:
        if not versions:
            return
        mods, subs, _, numbers, leases, keys, values = self._columns(versions)
        is_one_each = _ascends(keys)
        is_in_order = is_one_each or _ascends(list(zip(keys, mods, subs, strict=True)))
        if not is_in_order or not self._last < (keys[0], mods[0], subs[0]):
            raise invalid_snapshot("the versions are not in order")
        self._last = keys[-1], mods[-1], subs[-1]
        self._table.count_bytes(len(versions), sum(map(len, keys)) + sum(map(len, values)))
        if any(leases) or self._attached[1]:
            self._attach(versions)
        self._collect_changes(versions, max(mods))
        self._add_entries(versions, keys, is_plain=is_one_each and all(numbers))

    def _attach(self, versions: list[Version]) -> None:
        """Attach each key to the lease of its newest version, by replaying the versions in order."""
        last, held = self._attached
        for version in versions:
            key, lease = version[KEY], version[LEASE] if version[VERSION] else 0
            if key != last:
                last, held = key, 0
            if lease != held:
                self._table.attachments.move(key, held, lease)
                held = lease
        self._attached = last, held

    def _load_changes(self, changes: list[Version]) -> None:
        if not changes:
            return
        mods = self._columns(changes)[0]
        if min(mods) < self.compact_revision or max(mods) > self.compact_revision:
            raise invalid_snapshot("a change is not at the compact revision")
        self._collect_changes(changes, self.compact_revision)

    def _columns(self, versions: list[Version]) -> list[tuple[Any, ...]]:
        """Transpose versions into their seven columns and check the types."""
        if set(map(type, versions)) != {tuple} or set(map(len, versions)) != {len(_COLUMN_TYPES)}:
            raise invalid_snapshot("not a version")
        columns: list[tuple[Any, ...]] = list(zip(*versions, strict=True))
        if [set(map(type, column)) for column in columns] != _COLUMN_TYPES:
            raise invalid_snapshot("not a version")
        if max(columns[MOD]) > self.revision or min(columns[MOD]) < 1:
            raise invalid_snapshot("a version has a revision that is out of range")
        return columns

    def _collect_changes(self, versions: list[Version], newest: int) -> None:
        """Collect the versions that belong in the change log, in buckets by revision."""
        oldest = self.compact_revision
        if newest < oldest:
            return
        changes = self._changes
        for version in versions:
            if version[MOD] >= oldest:
                changes[version[MOD] >> _BUCKET_BITS].append(version)

    def _add_entries(self, versions: list[Version], keys: Sequence[bytes], *, is_plain: bool) -> None:
        """Index all keys except the last, whose versions may continue in the next block.

        ``is_plain`` means that each key has exactly one version here and none is a deletion.
        """
        start = bisect_right(keys, self._run[0][KEY]) if self._run else 0
        self._run += versions[:start]
        if start == len(keys):
            return
        self._close_run()
        end = bisect_left(keys, keys[-1], start)
        self._run = versions[end:]
        if is_plain:
            self._table.load(keys[start:end], versions[start:end])
        else:
            self._add_runs([list(run) for _, run in groupby(versions[start:end], key=itemgetter(KEY))])

    def _close_run(self) -> None:
        if self._run:
            self._add_runs([self._run])

    def _add_runs(self, runs: list[list[Version]]) -> None:
        """Index keys, each given as the list of all its versions."""
        deleted = [run for run in runs if not run[-1][VERSION]]
        if any(len(run) == 1 for run in deleted):
            raise invalid_snapshot("a key has only a deletion")
        entries: list[IndexEntry] = [run if len(run) > 1 else run[0] for run in runs]
        self._table.load([run[0][KEY] for run in runs], entries, [run[0][KEY] for run in deleted])

    def finish_step(self) -> bool:
        """Move one slice of changes into the change log. Return True while more remains.

        Raises PeerProtocolError if the number of live keys differs from the header.
        """
        if self._sorted is None:
            self._close_run()
            if not self.revision or self._table.live_keys != self._live_keys:
                raise invalid_snapshot(f"{self._table.live_keys} live keys instead of {self._live_keys}")
            self._sorted = self._sort_changes()
        remaining = _SORT_SLICE_CHANGES
        for count in self._sorted:
            remaining -= count
            if remaining <= 0:
                return True
        return False

    def _sort_changes(self) -> Iterator[int]:
        """Move the buckets into the change log, yielding the number of changes handled by each step."""
        for number in sorted(self._changes):
            buckets = [self._changes.pop(number)]
            if len(buckets[0]) > _MAX_BUCKET_CHANGES:
                buckets = yield from _split(buckets.pop())
            while buckets:
                changes = buckets.pop()
                # Integers compare much faster than tuples, and the second sort is stable.
                changes.sort(key=itemgetter(SUB))
                changes.sort(key=itemgetter(MOD))
                self._table.changes.extend(changes)
                yield len(changes)


def _split(changes: list[Version]) -> Generator[int, None, list[list[Version]]]:
    """Split a large bucket into small ones and return them, newest first. Yields like ``_sort_changes``."""
    buckets: defaultdict[tuple[int, int], list[Version]] = defaultdict(list)
    while some := changes[-_SORT_SLICE_CHANGES:]:
        del changes[-_SORT_SLICE_CHANGES:]
        for version in some:
            buckets[version[MOD], version[SUB] // _SORT_SLICE_CHANGES].append(version)
        yield len(some)
    return [buckets[place] for place in sorted(buckets, reverse=True)]

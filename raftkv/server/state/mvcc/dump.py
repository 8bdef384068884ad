"""Dumping the store at one revision, in key order, while it keeps changing.

A dump consists of:

- ``[HEADER, revision, compact revision, live keys]``.
- ``[VERSIONS, [version ...]]`` blocks with every version that is readable between the compact revision and
  the dump's revision, ordered by key and then by age.
- ``[CHANGES, [version ...]]`` blocks with the changes at the compact revision that no read can see, mostly
  deletions. A watch that starts at that revision must still receive them.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Final

from raftkv.server.state.mvcc.key_index import after
from raftkv.server.state.mvcc.version_table import (
    IndexEntry,
    VersionTable,
    newest_of,
    not_pinned,
    superseded,
    visible_at,
)
from raftkv.server.state.mvcc.versions import (
    KEY,
    MOD,
    SUB,
    VALUE,
    VERSION,
    Version,
    content_bytes,
    position_of,
    revision_of,
)
from raftkv.server.state.sections import pack_block

HEADER: Final = 0
VERSIONS: Final = 1
CHANGES: Final = 2

_BLOCK_VERSIONS = 500
"""Limit on the keys scanned and the versions written for one block."""

_BLOCK_BYTES = 256 << 10
"""A block ends with the first version that takes it beyond this size."""

_START = (0, 0)


class StoreDump:
    """A dump of ``table`` at ``revision``.

    Its cursor is the last key and version written, so the table may change between blocks. ``unpin`` releases
    the versions that the dump needs.
    """

    def __init__(
        self, table: VersionTable, revision: int, compact_revision: int, unpin: Callable[[], None]
    ) -> None:
        self._table = table
        self._revision = revision
        self._compact_revision = compact_revision
        self._live_keys = table.live_keys
        self._unpin = unpin
        self._key = b""
        self._written = _START
        self._next_change = (compact_revision, 0)

    def blocks(self) -> Iterator[bytes]:
        """Yield the blocks."""
        yield pack_block(HEADER, self._revision, self._compact_revision, self._live_keys)
        for versions in self.versions():
            yield pack_block(VERSIONS, versions)
        while (changes := self._read_changes()) is not None:
            yield pack_block(CHANGES, changes)

    def versions(self) -> Iterator[list[Version]]:
        """Yield the readable versions in batches, ordered by key and then by age."""
        while (versions := self._read_versions()) is not None:
            yield versions

    def changes(self) -> Iterator[Version]:
        """Yield every change from the compact revision to the dump's revision, in revision order."""
        start = (self._compact_revision, 0)
        while changes := self._table.changes.read(start, self._revision, _BLOCK_VERSIONS):
            assert self._unpin is not not_pinned, "a dump was closed while it was read"
            yield from changes
            start = (changes[-1][MOD], changes[-1][SUB] + 1)

    def close(self) -> None:
        """Release the pinned versions. No block may be read afterwards."""
        unpin, self._unpin = self._unpin, not_pinned
        unpin()

    def _read_versions(self) -> list[Version] | None:
        """Return the next batch of versions, which may be empty, or None at the end."""
        assert self._unpin is not not_pinned, "a dump was closed while it was read"
        entries = self._table.entries.slice(self._key, None, _BLOCK_VERSIONS)
        if not entries:
            return None
        found: list[Version] = []
        remaining = _BLOCK_BYTES
        for entry in entries:
            left = self._unwritten(entry)
            size = content_bytes(left)
            if size < remaining and len(found) + len(left) < _BLOCK_VERSIONS:
                found += left
                remaining -= size
                continue
            for version in left:  # the block ends with one of these
                found.append(version)
                remaining -= len(version[KEY]) + len(version[VALUE])
                if remaining <= 0 or len(found) == _BLOCK_VERSIONS:
                    self._key, self._written = version[KEY], position_of(version)
                    return found
        self._key, self._written = after(newest_of(entries[-1])[KEY]), _START
        return found

    def _unwritten(self, entry: IndexEntry) -> list[Version]:
        """Return the next versions of a key that belong in the dump and are not written yet."""
        if not isinstance(entry, list) and entry[VERSION] and entry[KEY] != self._key:
            return [entry] if entry[MOD] <= self._revision else []  # the common case in a large store
        versions = entry if isinstance(entry, list) else [entry]
        first = superseded(versions, self._compact_revision)
        if versions[0][KEY] == self._key:
            first = max(first, bisect_right(versions, self._written, key=position_of))
        end = bisect_right(versions, self._revision, key=revision_of)
        return versions[first : min(end, first + _BLOCK_VERSIONS)]

    def _read_changes(self) -> list[Version] | None:
        """Return the next changes at the compact revision that no read can see, None at the end."""
        assert self._unpin is not not_pinned, "a dump was closed while it was read"
        changes = self._table.changes.read(self._next_change, self._compact_revision, _BLOCK_VERSIONS)
        if not changes:
            return None
        self._next_change = (changes[-1][MOD], changes[-1][SUB] + 1)
        return [version for version in changes if not self._is_visible(version)]

    def _is_visible(self, version: Version) -> bool:
        entry = self._table.entries.get(version[KEY])
        seen = None if entry is None else visible_at(entry, self._compact_revision)
        return seen is not None and position_of(seen) == position_of(version)

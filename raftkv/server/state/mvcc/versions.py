"""Versions of keys, and the change log that orders them by revision.

A version is a plain tuple, because the garbage collector stops tracking tuples that hold only numbers and
bytes. It tracks NamedTuples and slotted objects forever, so a million keys would cause a pause at every full
collection. The constants below name the tuple's positions.
"""

from bisect import bisect_left
from collections.abc import Sequence
from operator import itemgetter
from typing import Final

from raftkv.schema.kv import KeyValue
from raftkv.schema.rows import Layout

type Version = tuple[int, int, int, int, int, bytes, bytes]
"""(mod_revision, sub_revision, create_revision, version, lease, key, value).

``sub_revision`` orders the changes of one txn, from 0. A deletion is a version whose ``version`` and
``create_revision`` are 0 and whose value is empty.
"""

MOD: Final = 0
SUB: Final = 1
CREATE: Final = 2
VERSION: Final = 3
LEASE: Final = 4
KEY: Final = 5
VALUE: Final = 6

revision_of = itemgetter(MOD)


def position_of(version: Version) -> tuple[int, int]:
    """Return a version's position in the change log: (revision, sub-revision)."""
    return version[MOD], version[SUB]


VERSION_OVERHEAD_BYTES = 64
"""Bytes added to the key and value of each version in size estimates, roughly a B-tree page entry."""


def content_bytes(versions: Sequence[Version]) -> int:
    """Return the total bytes of keys and values in ``versions``, which must all belong to one key."""
    if len(versions) > 1:
        # The versions were allocated far apart, so each is a cache miss. In the tight loop of ``zip`` the CPU
        # overlaps several misses, and the next pass over the versions finds them cached.
        *_, keys, values = zip(*versions, strict=True)
        return len(keys) * len(keys[0]) + sum(map(len, values))
    return len(versions[0][KEY]) + len(versions[0][VALUE]) if versions else 0


def deletion(revision: int, sub_revision: int, key: bytes) -> Version:
    """Return a tombstone: the version that deletes ``key`` at ``revision``."""
    return (revision, sub_revision, 0, 0, 0, key, b"")


def to_key_value(version: Version) -> KeyValue:
    """Convert a version to an API key-value pair."""
    mod_revision, _, create_revision, number, lease, key, value = version
    return KeyValue(key, create_revision, mod_revision, number, value, lease)


def to_bare_key(version: Version) -> KeyValue:
    """Convert a version to an API key-value pair without its value."""
    mod_revision, _, create_revision, number, lease, key, _ = version
    return KeyValue(key, create_revision, mod_revision, number, b"", lease)


BARE_KEYS: Final = Layout(to_bare_key, ("mod_revision", "", "create_revision", "version", "lease", "key"))
KEY_VALUES: Final = Layout(to_key_value, (*BARE_KEYS.columns, "value"))
"""The layouts of versions as the ``Rows`` of a response."""

_BLOCK_CHANGES = 4096


class ChangeLog:
    """All changes since the last physical compaction, ordered by (revision, sub-revision).

    The compact revision itself is included, so a watch that starts there misses nothing, not even a deletion
    at that revision. The log is stored in blocks, which makes dropping its old end cheap.
    """

    def __init__(self) -> None:
        self._blocks: list[list[Version]] = [[]]

    def __len__(self) -> int:
        return sum(map(len, self._blocks))

    def append(self, version: Version) -> None:
        """Append a change, which must be newer than all previous ones."""
        block = self._blocks[-1]
        if len(block) >= _BLOCK_CHANGES:
            block = []
            self._blocks.append(block)
        block.append(version)

    def extend(self, versions: list[Version]) -> None:
        """Append ordered changes, which must be newer than all previous ones."""
        start = 0
        while start < len(versions):
            if len(self._blocks[-1]) >= _BLOCK_CHANGES:
                self._blocks.append([])
            end = start + _BLOCK_CHANGES - len(self._blocks[-1])
            self._blocks[-1] += versions[start:end]
            start = end

    def read(self, start: tuple[int, int], last: int, limit: int) -> list[Version]:
        """Return at most ``limit`` changes from ``start`` (revision, sub) to revision ``last`` inclusive."""
        found: list[Version] = []
        number = bisect_left(self._blocks, start, key=_last_position)
        while number < len(self._blocks) and len(found) < limit:
            block = self._blocks[number]
            low = bisect_left(block, start, key=position_of)
            high = bisect_left(block, (last + 1, 0), key=position_of)
            found += block[low : min(high, low + limit - len(found))]
            if high < len(block):
                break
            number += 1
        return found

    def drop_block(self) -> bool:
        """Drop the newest block, to free a large log in slices. Return True while more remains."""
        del self._blocks[-1]
        if self._blocks:
            return True
        self._blocks.append([])
        return False

    def drop_before(self, revision: int, limit: int) -> int:
        """Drop at most ``limit`` of the oldest changes below ``revision``, and return how many."""
        dropped = 0
        while dropped < limit:
            block = self._blocks[0]
            below = bisect_left(block, revision, key=revision_of)
            count = min(below, limit - dropped)
            if count == 0:
                break
            dropped += count
            if count == len(block) and len(self._blocks) > 1:
                del self._blocks[0]
            else:
                del block[:count]
        return dropped


def _last_position(block: list[Version]) -> tuple[int, int]:
    return position_of(block[-1]) if block else (0, 0)

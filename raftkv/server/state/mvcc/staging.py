"""Bookkeeping that hides a half-written revision from readers.

A large write adds its versions to the table in slices, and the store moves to their revision only at the
end. Versions hide themselves, because every read names a revision. But the count of live keys, the keys of
each lease and the size describe only the newest state. ``StagedRevision`` records how they differ from the
state that readers must still see.
"""

from itertools import filterfalse
from typing import Final

from raftkv.server.state.mvcc.key_index import KeyIndex
from raftkv.server.state.mvcc.versions import KEY, LEASE, VALUE, VERSION, Version

_FREED_BLOCKS: Final = 32
_FREED_LEASES: Final = 10_000
"""Blocks of an index, and leases, that one ``discard_step`` frees: about a millisecond."""


class StagedRevision:
    """The net effect of the changes that were written on top of the visible revision, the *base*."""

    def __init__(self) -> None:
        self.versions = 0
        self.content_bytes = 0
        self.deleted: KeyIndex[bool] = KeyIndex()
        """Keys that exist at the base and no longer do."""
        self.created: KeyIndex[bool] = KeyIndex()
        """Keys that exist now and did not at the base."""
        self.detached: dict[int, list[bytes]] = {}
        """By lease, the keys that were attached at the base and have left it since."""
        self.attached: dict[int, set[bytes]] = {}
        """By lease, the keys that were attached after the base and still are."""

    def record_put(self, previous: Version | None, version: Version) -> None:
        """Record that ``version`` replaces ``previous``, the newest version of its key."""
        key, lease = version[KEY], version[LEASE]
        self.versions += 1
        self.content_bytes += len(key) + len(version[VALUE])
        if previous is None or not previous[VERSION]:
            _move([key], self.deleted, self.created)
        held = 0 if previous is None else previous[LEASE]
        if held and held != lease:
            self._detach(key, held)
        if lease and held != lease:
            self.attached.setdefault(lease, set()).add(key)

    def record_deletions(self, replaced: list[Version]) -> None:
        """Record the deletion of live keys, given by their newest versions in key order."""
        keys = [version[KEY] for version in replaced]
        self.versions += len(keys)
        self.content_bytes += sum(map(len, keys))
        _move(keys, self.created, self.deleted)
        for version in replaced:
            if version[LEASE]:
                self._detach(version[KEY], version[LEASE])

    def _detach(self, key: bytes, lease: int) -> None:
        if key in self.attached.get(lease, ()):
            self.attached[lease].remove(key)
        else:
            self.detached.setdefault(lease, []).append(key)

    def discard_step(self) -> bool:
        """Free some of the records once the revision is visible; return True while any are left."""
        for _ in range(min(len(self.detached), _FREED_LEASES)):
            self.detached.popitem()
        for _ in range(_FREED_BLOCKS):
            if not self.deleted.drop_block():
                break
        return bool(self.deleted or self.detached)


def _move(keys: list[bytes], opposite: KeyIndex[bool], index: KeyIndex[bool]) -> None:
    """Add ascending keys to ``index``, except those whose change undoes an earlier one in ``opposite``."""
    if opposite:
        undone = list(filter(opposite.get, keys))
        keys = list(filterfalse(opposite.get, keys))
        for key in undone:
            opposite.remove(key)
    index.add_all(keys, value=True)

"""Physical compaction: removing old versions in slices.

Applying a compaction only moves the compact revision, below which reads fail, and it does so identically on
every member. Each member then removes the old versions at its own pace, which only its size reveals.
"""

from collections.abc import Callable

from raftkv.server.state.mvcc.version_table import VersionTable
from raftkv.server.state.mvcc.versions import KEY, MOD, SUB, Version, position_of

NEVER = -1
"""The compact revision of a store that was never compacted. It is -1 so that compacting to 0 works once."""

_MAX_DROPPED_VERSIONS = 32_768
"""Versions dropped per step across all keys, about 3 ms. The rest waits for the next step."""

_MAX_CACHED_KEYS = 32_768
_MAX_CACHED_KEY_BYTES = 512
"""Limits on the number and size of keys cached as already pruned; the cache is freed in one step."""


class Compactor:
    """Walks the change log up to the compact revision and prunes the keys that it finds.

    Only keys changed since the last compaction need pruning: a version is removed when a later change at or
    below the compact revision has replaced it, and the walk visits that change.
    """

    def __init__(self, table: VersionTable) -> None:
        self._table = table
        self._pins: dict[int, int] = {}
        self._next = (0, 0)
        self._pruned: set[bytes] = set()
        self._pruned_to = NEVER
        self.revision = NEVER
        self.done = NEVER

    def pin(self, revision: int) -> Callable[[], None]:
        """Keep the versions that a read at ``revision`` needs. Return a function to call once to unpin."""
        self._pins[revision] = self._pins.get(revision, 0) + 1

        def unpin() -> None:
            left = self._pins[revision] - 1
            if left:
                self._pins[revision] = left
            else:
                del self._pins[revision]

        return unpin

    @property
    def pins(self) -> int:
        """The number of open readers."""
        return sum(self._pins.values())

    @property
    def pinned(self) -> bool:
        """Whether any reader is open."""
        return bool(self._pins)

    @property
    def is_pending(self) -> bool:
        """Whether compacted versions still wait to be removed."""
        return self.done < self.revision

    def restore(self, revision: int) -> None:
        """Start from a loaded table that is already physically compacted to ``revision``."""
        self.revision = self.done = revision
        self._next = (revision + 1, 0)

    def compact(self, revision: int) -> None:
        """Set the compact revision. ``step`` removes the old versions later."""
        assert revision > self.revision, "the compact revision went backwards"
        self.revision = revision

    def step(self, budget: int) -> bool:
        """Process up to ``budget`` changes. Return True while more remains.

        The first change of a key drops all of that key's obsolete versions, which may be a long history. So
        the number of dropped versions has a limit of its own.
        """
        if not self.is_pending:
            return False
        target = min(self.revision, *self._pins) if self._pins else self.revision
        if target <= self.done:
            return True
        changes = self._table.changes
        batch = changes.read(self._next, target, budget)
        if not self._prune(batch, target):
            return True
        walked = len(batch) < budget
        reached = target if walked else min(self._next[0], target)
        dropped = changes.drop_before(reached, 2 * budget)
        if walked and dropped < 2 * budget:
            self.done = target
            self._pruned.clear()
            self._table.forget_encodings()
        return self.is_pending

    def _prune(self, batch: list[Version], target: int) -> bool:
        """Prune the keys in ``batch`` and advance past it. Return False if the step's drop limit is reached.

        A pruned key has nothing more to drop until the target moves, so it is cached. Looking it up again for
        each of its changes would be most of the work of a compaction.
        """
        pruned = self._pruned
        if target != self._pruned_to:
            self._pruned_to = target
            pruned.clear()
        remaining = _MAX_DROPPED_VERSIONS
        for version in batch:
            key = version[KEY]
            if key in pruned:
                continue
            remaining -= self._table.prune(key, target, remaining)
            if remaining == 0:
                self._next = position_of(version)
                return False
            if len(pruned) < _MAX_CACHED_KEYS and len(key) <= _MAX_CACHED_KEY_BYTES:
                pruned.add(key)
        if batch:
            self._next = (batch[-1][MOD], batch[-1][SUB] + 1)
        return True

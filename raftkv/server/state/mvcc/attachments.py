"""Index from leases to their keys."""

from collections.abc import Iterator, Sequence
from itertools import islice

from raftkv.server.state.mvcc.staging import StagedRevision

_FREE_SLICE_KEYS = 10_000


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

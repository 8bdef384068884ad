"""Which live keys are attached to which lease.

It is not stored: every live key's newest version names its lease, so this follows from the keys, and is
made anew from them when they are loaded.
"""

from collections.abc import Iterator, Sequence
from itertools import islice

from raftkv.server.state.mvcc.staging import StagedRevision

_FREED_AT_ONCE = 10_000


class Attachments:
    """The keys of each lease; a lease without keys takes no room here, whether or not it exists.

    While a revision is ``staged``, every query answers as of the revision before it.
    """

    def __init__(self) -> None:
        self._keys: dict[int, dict[bytes, None]] = {}
        self.staged: StagedRevision | None = None

    def move(self, key: bytes, held: int, lease: int) -> None:
        """Take ``key`` from the lease ``held`` and attach it to ``lease``; 0 stands for none."""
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
        """Return the keys of a lease in no order: 5 ms for a million, where sorting takes a second."""
        keys = list(self._keys.get(lease, ()))
        keys[len(keys) - self._staged_count(lease) :] = self.detached(lease)
        return keys

    def newest_first(self, lease: int) -> Iterator[bytes]:
        """Yield the keys of a lease except those ``detached``, the one that was attached last first.

        Nothing may change meanwhile.
        """
        return islice(reversed(self._keys.get(lease, {})), self._staged_count(lease), None)

    def detached(self, lease: int) -> Sequence[bytes]:
        """Return the keys that the staged revision has taken from a lease so far."""
        return () if self.staged is None else self.staged.detached.get(lease, ())

    def count(self, lease: int) -> int:
        """Return how many keys are attached to a lease."""
        return len(self._keys.get(lease, ())) - self._staged_count(lease) + len(self.detached(lease))

    def _staged_count(self, lease: int) -> int:
        """Return how many keys the staged revision has attached to a lease; they are its last ones."""
        return 0 if self.staged is None else len(self.staged.attached.get(lease, ()))

    def discard_step(self) -> bool:
        """Forget some more of what is not used any more; return True while anything is left."""
        for _ in range(_FREED_AT_ONCE):
            if not self._keys:
                break
            lease, keys = self._keys.popitem()
            keys.popitem()
            if keys:
                self._keys[lease] = keys
        return bool(self._keys)

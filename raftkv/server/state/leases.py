"""The replicated lease table: which leases exist, and their granted TTLs.

Nothing counts down here. Only the leader knows when a lease expires, by its own clock
(``raftkv.server.node.tasks.lessor``). The keys of each lease are indexed by ``Attachments``.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any, ClassVar

from raftkv import errors
from raftkv.schema.lease import LeaseCheckpoint
from raftkv.server.state.sections import invalid_snapshot, pack_block, unpack_block

LEASE_BYTES = 64
"""Bytes that a lease adds to the size of the data, as in etcd."""

_LEASES_PER_BLOCK = 5000
"""Leases per snapshot block."""


class Leases:
    """Leases by id, in the order in which they were granted.

    Only ``Machine`` may call ``grant``, ``revoke`` and ``checkpoint``, when it applies an entry.
    """

    name: ClassVar[str] = "leases"
    version: ClassVar[int] = 1

    def __init__(self) -> None:
        self._granted: dict[int, int] = {}
        self._granted_at: dict[int, int] = {}  # log index; distinguishes two grants of the same id
        self._remaining: dict[int, int] = {}  # seconds, for leases with a checkpoint
        self._changed: dict[int, None] = {}
        self.grants = self.revocations = self.expiries = 0  # since the start or the last snapshot load
        self.granted_seconds = 0
        self.lengths = [0] * 25
        """Histogram of granted TTLs: at most 1, 2, 4 ... 2**23 seconds, and longer."""

    def __contains__(self, lease: object) -> bool:
        return lease in self._granted

    def __len__(self) -> int:
        return len(self._granted)

    @property
    def size_bytes(self) -> int:
        """Estimated size of the leases in bytes."""
        return LEASE_BYTES * len(self._granted)

    def ids(self) -> list[int]:
        """Return the ids of all leases, in the order in which they were granted."""
        return list(self._granted)

    def granted(self, lease: int) -> int | None:
        """Return a lease's granted TTL in seconds, or None if it does not exist."""
        return self._granted.get(lease)

    def remaining(self, lease: int) -> int:
        """Return the seconds that a new leader gives a lease: its checkpoint, or else its full TTL."""
        return self._remaining.get(lease) or self._granted[lease]

    def has_checkpoint(self, lease: int) -> bool:
        """Return whether a lease has a checkpoint below its full TTL."""
        return lease in self._remaining

    def is_newer(self, lease: int, index: int) -> bool:
        """Return whether a lease with this id exists and was granted after ``index``."""
        return self._granted_at.get(lease, index) > index

    def grant(self, lease: int, seconds: int, index: int) -> None:
        """Create a lease at log ``index``. Raises LeaseExists, or LeaseNotFound for the reserved id 0."""
        if lease == 0:
            raise errors.LeaseNotFound
        if lease in self._granted:
            raise errors.LeaseExists
        self._granted[lease] = seconds
        self._granted_at[lease] = index
        self._changed[lease] = None
        self.grants += 1
        self.granted_seconds += seconds
        self.lengths[min(max(0, seconds - 1).bit_length(), len(self.lengths) - 1)] += 1

    def revoke(self, lease: int) -> None:
        """Remove a lease. Raises LeaseNotFound."""
        if lease not in self._granted:
            raise errors.LeaseNotFound
        del self._granted[lease], self._granted_at[lease]
        self._remaining.pop(lease, None)
        self._changed[lease] = None
        self.revocations += 1

    def checkpoint(self, checkpoint: LeaseCheckpoint, seen: int) -> None:
        """Record a lease's remaining seconds for the next leader; 0 resets it to the full TTL.

        Does nothing if the lease does not exist or was granted after the index ``seen``.
        """
        lease, seconds = checkpoint.ID, checkpoint.remaining_TTL
        if lease not in self._granted or self.is_newer(lease, seen):
            return
        if 0 < seconds < self._granted[lease]:
            self._remaining[lease] = seconds
        else:
            self._remaining.pop(lease, None)

    def take_changed(self) -> list[int]:
        """Return the leases that were granted or revoked since the last call."""
        if not self._changed:
            return []
        changed, self._changed = list(self._changed), {}
        return changed

    def content(self) -> Iterator[Any]:
        """See ``Section``: (id, TTL, checkpoint or 0, index of the grant), ordered by id."""
        for lease in sorted(self._granted):
            yield lease, self._granted[lease], self._remaining.get(lease, 0), self._granted_at[lease]

    def begin_at(self, index: int) -> None:
        """Mark all leases as granted at ``index``. Used when restoring a backup, which starts a new log."""
        self._granted_at = dict.fromkeys(self._granted, index)

    def dump(self) -> LeasesDump:
        """See ``Section``: copies three dicts of integers, about 6 ms for 100,000 leases."""
        return LeasesDump(self._granted.copy(), self._granted_at.copy(), self._remaining.copy())

    def load(self, data: bytes) -> None:
        for lease in unpack_block(data):
            match lease:
                case (int(number), int(seconds), int(remaining), int(index)) if (
                    number and number not in self._granted and 0 <= remaining < max(1, seconds) and index > 0
                ):
                    self._granted[number] = seconds
                    self._granted_at[number] = index
                    if remaining:
                        self._remaining[number] = remaining
                case _:
                    raise invalid_snapshot("a lease")

    def finish_load(self) -> bool:
        """See ``Section``: nothing is left to do."""
        return False


class LeasesDump:
    """A copy of the lease table, dumped as blocks of [id, TTL, checkpoint or 0, index of the grant]."""

    def __init__(
        self, granted: dict[int, int], granted_at: dict[int, int], remaining: dict[int, int]
    ) -> None:
        self._granted = granted
        self._granted_at = granted_at
        self._remaining = remaining

    def blocks(self) -> Iterator[bytes]:
        """See ``Dump``: at least one block, which may be empty."""
        leases = iter(self._granted.items())
        yield self._block(leases)
        while (block := self._block(leases)) != _EMPTY:
            yield block

    def rows(self) -> Iterator[tuple[int, int, int]]:
        """Yield the id, TTL and checkpoint (or 0) of each lease."""
        return ((lease, seconds, self._remaining.get(lease, 0)) for lease, seconds in self._granted.items())

    def _block(self, leases: Iterator[tuple[int, int]]) -> bytes:
        remaining, granted_at = self._remaining, self._granted_at
        return pack_block(
            *[
                (lease, seconds, remaining.get(lease, 0), granted_at[lease])
                for lease, seconds in islice(leases, _LEASES_PER_BLOCK)
            ]
        )

    def close(self) -> None:
        """See ``Dump``: nothing is kept."""


_EMPTY = pack_block()

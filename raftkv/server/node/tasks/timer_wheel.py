"""A timer wheel for lease deadlines: buckets by time, so that every operation takes constant time.

A heap would keep the entries of renewed and revoked leases until their old deadlines; here nothing stays
behind. A lease becomes due at the end of its deadline's bucket, never before the deadline.
"""

from itertools import islice
from math import ceil, floor

BUCKET_SECONDS = 0.125
"""Width of a bucket in seconds. It is a power of two, so that dividing by it is exact."""

_TIMERS_PER_SLICE = 5000


class TimerWheel:
    """The deadline of each lease, in seconds on a monotonic clock."""

    def __init__(self, now: float) -> None:
        self._deadlines: dict[int, float] = {}
        self._slots: dict[int, int] = {}
        self._buckets: dict[int, dict[int, None]] = {}
        self._next = floor(now / BUCKET_SECONDS)

    def __len__(self) -> int:
        return len(self._deadlines)

    def deadline(self, lease: int) -> float | None:
        """Return a lease's deadline; None if it has no timer."""
        return self._deadlines.get(lease)

    def set(self, lease: int, deadline: float) -> None:
        """Set or replace a lease's timer."""
        slot = max(self._next, ceil(deadline / BUCKET_SECONDS))
        if self._slots.get(lease) == slot:  # common: a keepalive sets it before and after its read barrier
            self._deadlines[lease] = deadline
            return
        self.drop(lease)
        self._deadlines[lease] = deadline
        self._slots[lease] = slot
        bucket = self._buckets.get(slot)
        if bucket is None:
            bucket = self._buckets[slot] = {}
        bucket[lease] = None

    def drop(self, lease: int) -> None:
        """Cancel a lease's timer, if it has one."""
        if self._deadlines.pop(lease, None) is not None:
            self._leave_bucket(lease)

    def _leave_bucket(self, lease: int) -> None:
        slot = self._slots.pop(lease)
        bucket = self._buckets[slot]
        del bucket[lease]
        if not bucket:
            del self._buckets[slot]

    def discard_step(self) -> bool:
        """Free one slice of a wheel that is no longer used; return whether timers are left."""
        for _ in range(_TIMERS_PER_SLICE):
            if not self._deadlines:
                break
            lease, _ = self._deadlines.popitem()
            self._leave_bucket(lease)
        return bool(self._deadlines)

    def due(self, now: float, limit: int) -> list[int]:
        """Remove and return up to ``limit`` leases that are due, oldest bucket first."""
        found: list[int] = []
        last = floor(now / BUCKET_SECONDS)
        if last - self._next > len(self._buckets):  # after a long pause, skip the empty buckets
            self._next = min(last, min(self._buckets, default=last))
        while self._next <= last and len(found) < limit:
            bucket = self._buckets.get(self._next, {})
            taken = list(islice(bucket, limit - len(found)))
            for lease in taken:
                self.drop(lease)
            found += taken
            if self._next not in self._buckets:
                self._next += 1
        return found

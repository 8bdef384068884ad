"""Policy for when a snapshot is due, and how much of the log is retained after it.

The size of the log is counted as entries are applied. To avoid storing a number per entry, the running total
is sampled every few entries, and the retained log always starts right after a sample.
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from raftkv.raft import Entry

ENTRY_BYTES = 128
"""Approximate overhead of an entry in bytes, beside its data: more in memory, less on disk."""

SAMPLE_ENTRIES = 64
SAMPLE_BYTES = 1 << 20
"""The running total is sampled after this many entries or bytes."""

MIN_SNAPSHOT_BYTES = 64 << 20
"""Bytes of log below which size alone never triggers a snapshot."""

MAX_LIMIT_FACTOR = 8
"""Largest factor by which a large snapshot stretches the entry limit (twice this for ``overdue``).

The entries after a snapshot have to be replayed at the next start, however large the snapshot is.
"""

TAIL_ENTRIES = 5_000
TAIL_BYTES = 64 << 20
"""Entries and bytes retained for followers that are slightly behind. etcd also retains 5,000 entries."""

INSTALLING_TAIL_BYTES = 128 << 20
"""Bytes retained for followers that are installing an older snapshot, so that they need no second one.

After a large snapshot the limit is higher: 1.25 times the log size at which the next snapshot is overdue.
"""


class _Sample(NamedTuple):
    """The applied entries up to ``index`` hold ``total`` bytes."""

    index: int  # type: ignore[assignment]  # the paper's name wins over tuple.index
    total: int


class LogRetention:
    """Tracks the size of the applied log, which starts after ``index``.

    ``limit`` is the number of entries after which a snapshot is due while snapshots are small.
    ``newest_size`` is the size of the newest snapshot in bytes, or 0 if there is none.
    """

    def __init__(self, limit: int, index: int, newest_size: int) -> None:
        self._limit = limit
        self._last = _Sample(index, 0)
        self._samples = deque([self._last])
        self._snapshot = self._last
        self._newest_size = newest_size

    def applied(self, entries: Sequence[Entry]) -> None:
        """Count entries that were applied."""
        size = sum(len(entry.data) for entry in entries) + ENTRY_BYTES * len(entries)
        self._last = _Sample(entries[-1].index, self._last.total + size)
        sample = self._samples[-1]
        if (
            self._last.index - sample.index >= SAMPLE_ENTRIES
            or self._last.total - sample.total >= SAMPLE_BYTES
        ):
            self._samples.append(self._last)

    @property
    def due(self) -> bool:
        """Whether the log since the last snapshot is long enough for another one."""
        return self._is_long(1)

    @property
    def overdue(self) -> bool:
        """Whether the log is twice as long as ``due`` requires; the same while snapshots are small."""
        return self._is_long(2)

    @property
    def is_large(self) -> bool:
        """Whether the last snapshot is so large that the timing of the next one matters."""
        return self._newest_size >= MIN_SNAPSHOT_BYTES

    @property
    def worthwhile(self) -> bool:
        """Whether the last snapshot is large and replaying the log would add half to the startup time."""
        return self.is_large and self._last.total - self._snapshot.total > self._newest_size // 8

    def _is_long(self, times: int) -> bool:
        if self._last.total - self._snapshot.total > max(MIN_SNAPSHOT_BYTES, times * self._newest_size // 2):
            return True
        # A snapshot costs time for all stored data, so a larger one needs more new entries to pay off.
        factor = max(1, times * min(self._newest_size // MIN_SNAPSHOT_BYTES, MAX_LIMIT_FACTOR))
        return self._last.index - self._snapshot.index > factor * self._limit

    def sample(self) -> None:
        """Sample the current position, because a snapshot of it is starting."""
        if self._last.index > self._samples[-1].index:
            self._samples.append(self._last)

    def first_index(self, snapshot_index: int, installing: Sequence[int]) -> int:
        """Return the first index to retain once the snapshot at ``snapshot_index`` is published.

        ``snapshot_index`` must have been sampled. ``installing`` holds the indexes of the snapshots that
        followers are fetching.
        """
        end = self._sample_at(snapshot_index)
        assert end is not None, f"no sample at {snapshot_index}"
        entries = min(TAIL_ENTRIES, self._limit)
        near = [
            sample.index + 1
            for sample in self._samples
            if 0 <= end.index - sample.index <= entries and end.total - sample.total <= TAIL_BYTES
        ]
        max_bytes = max(INSTALLING_TAIL_BYTES, self._newest_size * 5 // 4)
        needed = [
            sample.index + 1
            for index in installing
            if (sample := self._sample_at(index)) and 0 <= end.total - sample.total <= max_bytes
        ]
        return min(near + needed)

    def published(self, snapshot_index: int, size: int, first_index: int) -> None:
        """Record that a snapshot of ``size`` bytes was published and the log starts at ``first_index``."""
        self._snapshot = self._sample_at(snapshot_index) or self._last
        self._newest_size = size
        while len(self._samples) > 1 and self._samples[1].index < first_index:
            self._samples.popleft()

    def _sample_at(self, index: int) -> _Sample | None:
        """Return the last sample at or before ``index``; None if the log starts later."""
        return next((sample for sample in reversed(self._samples) if sample.index <= index), None)

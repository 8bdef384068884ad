"""The Raft log in memory, with a record of how much of it is on disk.

All entries since the last compaction are kept in one list; the WAL is read only at startup. An entry is first
appended here, then handed to the host in a ``Write`` (a numbered disk update, see ``ready.py``), and becomes
durable when the host reports that Write as persisted. ``durable_index`` is the index of the last such entry.

Truncating a conflicting suffix moves ``durable_index`` back. It also adjusts the Writes in flight, so that
their completion does not mark the replacement entries as durable.
"""

from collections import deque
from collections.abc import Sequence

from raftkv.raft.types import Entry, Snapshot


class RaftLog:
    """The entries from ``first_index`` to ``last_index``. Earlier entries are covered by a snapshot."""

    def __init__(self, entries: Sequence[Entry] = (), base_index: int = 0, base_term: int = 0) -> None:
        """Start with durable ``entries`` that follow the entry at ``base_index`` of term ``base_term``."""
        self._entries = list(entries)
        self.first_index = base_index + 1
        """Index of the first entry in memory, or ``last_index + 1`` if there is none."""
        self._base_term = base_term
        self.last_index = base_index + len(entries)
        """Index of the last entry, 0 for an empty log."""
        assert all(e.index == i for i, e in enumerate(entries, base_index + 1)), "a gap in the log"
        self.durable_index = self._handed_over = self.last_index
        self._truncate_from = 0
        # For each Write in flight: its number, and the last index that is durable once it completes.
        self._in_flight: deque[tuple[int, int]] = deque()

    def __repr__(self) -> str:
        terms = " ".join(str(entry.term) for entry in self._entries)
        base = f"{self.first_index - 1}:{self._base_term} | " if self.first_index > 1 else ""
        return f"RaftLog([{base}{terms}], durable={self.durable_index})"

    @property
    def last_term(self) -> int:
        """Term of the last entry, 0 for an empty log."""
        return self._entries[-1].term if self._entries else self._base_term

    def term(self, index: int) -> int | None:
        """Return the term of the entry at ``index``, or None if it is compacted or does not exist.

        The term just before ``first_index`` is still known. For index 0 it is 0.
        """
        position = index - self.first_index
        if 0 <= position < len(self._entries):
            return self._entries[position].term
        return self._base_term if position == -1 else None

    def slice(self, low: int, high: int, max_bytes: int | None = None) -> list[Entry]:
        """Return entries ``low`` to ``high`` inclusive, up to ``max_bytes`` of data but at least one."""
        begin, end = low - self.first_index, high - self.first_index + 1
        assert begin >= 0, f"entry {low} is before {self.first_index}"
        if max_bytes is None:
            return self._entries[begin:end]
        taken: list[Entry] = []
        for position in range(begin, min(end, len(self._entries))):
            entry = self._entries[position]
            max_bytes -= len(entry.data)
            if taken and max_bytes < 0:
                break
            taken.append(entry)
        return taken

    def last_index_not_above(self, index: int, term: int) -> int:
        """Return the highest index up to ``index`` whose term is at most ``term``, for fast backup.

        The search stops at ``first_index - 2``, where terms are no longer known. A follower that is so far
        behind needs a snapshot.
        """
        index = min(index, self.last_index)
        while index >= self.first_index - 1 and (self.term(index) or 0) > term:
            index -= 1
        return index

    def append(self, entry: Entry) -> None:
        """Add an entry at the end."""
        assert entry.index == self.last_index + 1, f"entry {entry.index} can't follow entry {self.last_index}"
        self._entries.append(entry)
        self.last_index = entry.index

    def truncate_from(self, index: int) -> None:
        """Delete the entry at ``index`` and all that follow it. They no longer count as durable."""
        assert self.first_index <= index <= self.last_index, f"no entry {index} to truncate"
        del self._entries[index - self.first_index :]
        self.last_index = index - 1
        if index <= self._handed_over:
            self._handed_over = index - 1
            self._truncate_from = min(index, self._truncate_from or index)
        self._not_durable_from(index)

    def restore(self, snapshot: Snapshot, committed: int) -> None:
        """Discard the whole log and restart it after ``snapshot``.

        Only the old entries up to ``committed`` are certain to agree with the snapshot, so ``durable_index``
        stays at or below that index until the snapshot is on disk.
        """
        self._entries = []
        self.first_index, self._base_term = snapshot.index + 1, snapshot.term
        self.last_index = snapshot.index
        self._handed_over = snapshot.index
        self._truncate_from = 0
        self._not_durable_from(committed + 1)

    def compact(self, first_index: int) -> None:
        """Discard the entries before ``first_index``."""
        if first_index > self.first_index:
            term = self.term(first_index - 1)
            assert term is not None, f"no entry {first_index - 1} to end a snapshot"
            del self._entries[: first_index - self.first_index]
            self.first_index, self._base_term = first_index, term

    def _not_durable_from(self, index: int) -> None:
        self.durable_index = min(self.durable_index, index - 1)
        self._in_flight = deque((number, min(last, index - 1)) for number, last in self._in_flight)

    @property
    def has_unwritten(self) -> bool:
        """Whether there are new entries or a truncation that no Write has carried yet."""
        return self._truncate_from > 0 or self._handed_over < self.last_index

    def hand_over(self, number: int) -> tuple[int, tuple[Entry, ...]]:
        """Return the truncation index (0 for none) and the new entries for Write ``number``.

        From now on they count as in flight.
        """
        entries = tuple(self._entries[self._handed_over + 1 - self.first_index :])
        truncate_from, self._truncate_from = self._truncate_from, 0
        self._handed_over = self.last_index
        if not self._in_flight or self._in_flight[-1][1] != self._handed_over:
            self._in_flight.append((number, self._handed_over))  # otherwise an earlier Write covers it
        return truncate_from, entries

    def persisted(self, number: int) -> None:
        """Advance ``durable_index`` now that every Write up to ``number`` is on disk."""
        while self._in_flight and self._in_flight[0][0] <= number:
            self.durable_index = max(self.durable_index, self._in_flight.popleft()[1])

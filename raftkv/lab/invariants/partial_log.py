"""A log whose prefix can be discarded, so that a long-running observer needs bounded memory.

Discarded entries count as present: they were committed, durable and applied, and had already been checked.
"""

from collections.abc import Iterable, Sequence
from typing import overload

from raftkv.raft.types import Entry


class PartialLog:
    """Entries by position (index 1 is at position 0). Those before ``start`` have been discarded.

    Positions count from the beginning of the whole log. A slice omits discarded entries, and indexing one
    raises IndexError. The term of the last discarded entry is kept, for invariants about adjacent entries.
    """

    __slots__ = ("_kept", "end", "start", "start_term")

    def __init__(self, entries: Iterable[Entry] = (), start: int = 0, start_term: int = 0) -> None:
        self._kept = list(entries)
        self.start = start
        self.start_term = start_term
        self.end = start + len(self._kept)  # the length, cached because it is read so often

    def __len__(self) -> int:
        return self.end

    @overload
    def __getitem__(self, key: int) -> Entry: ...
    @overload
    def __getitem__(self, key: slice) -> list[Entry]: ...
    def __getitem__(self, key: int | slice) -> Entry | list[Entry]:
        if not self.start:
            return self._kept[key]
        if isinstance(key, slice):
            low, high, _ = key.indices(self.end)
            return self._kept[max(0, low - self.start) : max(0, high - self.start)]
        position = key + self.end if key < 0 else key
        if position < self.start:
            raise IndexError(f"position {key} of {self.end}, forgotten up to {self.start}")
        return self._kept[position - self.start]

    def __eq__(self, other: object) -> bool:
        """Compare the lengths, and the entries that neither log has discarded."""
        if isinstance(other, list):
            other = PartialLog(other)
        if not isinstance(other, PartialLog):
            return NotImplemented
        start = max(self.start, other.start)
        return self.end == other.end and self[start:] == other[start:]

    __hash__ = None  # type: ignore[assignment]  # it changes

    def __repr__(self) -> str:
        return f"PartialLog({self._kept}, {self.start}, {self.start_term})"

    def term_at(self, index: int) -> int:
        """Return the term of the entry with the log index ``index``, or 0 if there is none."""
        if index <= self.start:
            return self.start_term
        return self._kept[index - self.start - 1].term

    term_before = term_at
    """Return the term of the entry before a position, which is the entry with that log index."""

    def holds(self, entry: Entry) -> bool:
        """Whether ``entry`` is part of this log."""
        position = entry.index - self.start - 1
        if position < 0:
            return True  # discarded entries count as present
        return entry.index <= self.end and self._kept[position] == entry

    def ends_with(self, entries: Sequence[Entry]) -> bool:
        """Return whether this log and ``entries`` have the same last entry."""
        return bool(self._kept and entries) and self._kept[-1] == entries[-1]

    def replace(self, position: int, entries: Iterable[Entry]) -> None:
        """Replace everything from ``position`` on with ``entries``."""
        if position < self.start:  # discarded entries are replaced too
            self.start, self.start_term = position, 0  # the term before ``position`` is unknown
        self._kept[position - self.start :] = entries
        self.end = self.start + len(self._kept)

    def begin_after(self, position: int, term: int) -> None:
        """Reset to a log of ``position`` discarded entries, the last of which has ``term``."""
        self._kept, self.start, self.start_term = [], position, term
        self.end = position

    def copy(self) -> PartialLog:
        """Return an independent copy."""
        return PartialLog(self._kept, self.start, self.start_term)

    def forget(self, position: int) -> None:
        """Discard the entries before ``position``."""
        count = min(position - self.start, len(self._kept))
        if count > 0:
            self.start_term = self._kept[count - 1].term
            self.start += count
            del self._kept[:count]

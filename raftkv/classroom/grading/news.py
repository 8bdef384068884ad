"""Placeholder."""

from typing import Any, NamedTuple

from raftkv.raft import Entry, Status
from raftkv.raft.log import RaftLog

LOG = Status._fields.index("log")

UNKNOWN = object()
"""Sentinel for a field that has not been sent yet."""


class LogChange(NamedTuple):
    """Change to a log since the last delta: the first ``same`` entries are kept and ``entries`` follow."""

    base_index: int
    base_term: int
    same: int
    entries: tuple[Entry, ...]


News = tuple[tuple[tuple[int, Any], ...], LogChange | None]
"""The changed status fields by position, and the change to the log or None."""

NOTHING: News = (), None


class StatusTeller:
    """Encodes each status of a core as a delta from the previous one."""

    def __init__(self) -> None:
        self._status: tuple[Any, ...] = (UNKNOWN,) * len(Status._fields)
        self._log: tuple[int, list[Entry]] = 0, []

    def news(self, status: Status) -> News:
        """Return the delta from the previous status."""
        log, change = status.log, None
        first, entries = log.first_index, log.slice(log.first_index, log.last_index)
        if (first, entries) != self._log:
            known = self._log[1] if first == self._log[0] else []
            same = next((n for n, (a, b) in enumerate(zip(known, entries, strict=False)) if a != b), None)
            same = min(len(known), len(entries)) if same is None else same
            change = LogChange(first - 1, log.term(first - 1) or 0, same, tuple(entries[same:]))
            self._log = first, entries
        plain = *status[:LOG], None, *status[LOG + 1 : -1], dict(status.peers)
        different = tuple(
            (place, new)
            for place, (new, old) in enumerate(zip(plain, self._status, strict=True))
            if new != old
        )
        self._status = plain
        return different, change


class StatusListener:
    """Rebuilds a core's ``status`` from deltas."""

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self._fields: list[Any] = [None] * len(Status._fields)
        self._fields[LOG] = RaftLog()
        self.status = Status._make(self._fields)

    def hear(self, news: News) -> None:
        """Update ``status`` from the next delta."""
        fields, change = news
        for place, value in fields:
            if place != LOG:
                self._fields[place] = value
        if change is not None:
            self._fields[LOG] = self._changed(change)
        self.status = Status._make(self._fields)

    def _changed(self, change: LogChange) -> RaftLog:
        del self._entries[change.same :]
        self._entries += change.entries
        return RaftLog(self._entries, change.base_index, change.base_term)

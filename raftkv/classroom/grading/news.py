"""Placeholder."""

from typing import Any, NamedTuple

from raftkv.raft import Entry, Status
from raftkv.raft.log import RaftLog

LOG_FIELD = Status._fields.index("log")

UNKNOWN = object()
"""Sentinel for a field that has not been sent yet."""


class LogChange(NamedTuple):
    """Change to a log since the last delta: the first ``same`` entries are kept and ``entries`` follow."""

    base_index: int
    base_term: int
    same: int
    entries: tuple[Entry, ...]


StatusDelta = tuple[tuple[tuple[int, Any], ...], LogChange | None]
"""The changed status fields by position, and the change to the log or None."""

NO_CHANGE: StatusDelta = (), None


class StatusEncoder:
    """Encodes each status of a core as a delta from the previous one."""

    def __init__(self) -> None:
        self._status: tuple[Any, ...] = (UNKNOWN,) * len(Status._fields)
        self._log: tuple[int, list[Entry]] = 0, []

    def encode(self, status: Status) -> StatusDelta:
        """Return the delta from the previous status."""
        log, change = status.log, None
        first, entries = log.first_index, log.slice(log.first_index, log.last_index)
        if (first, entries) != self._log:
            known = self._log[1] if first == self._log[0] else []
            same = next((n for n, (a, b) in enumerate(zip(known, entries, strict=False)) if a != b), None)
            same = min(len(known), len(entries)) if same is None else same
            change = LogChange(first - 1, log.term(first - 1) or 0, same, tuple(entries[same:]))
            self._log = first, entries
        plain = *status[:LOG_FIELD], None, *status[LOG_FIELD + 1 : -1], dict(status.peers)
        different = tuple(
            (position, new)
            for position, (new, old) in enumerate(zip(plain, self._status, strict=True))
            if new != old
        )
        self._status = plain
        return different, change


class StatusDecoder:
    """Rebuilds a core's ``status`` from deltas."""

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self._fields: list[Any] = [None] * len(Status._fields)
        self._fields[LOG_FIELD] = RaftLog()
        self.status = Status._make(self._fields)

    def decode(self, delta: StatusDelta) -> None:
        """Update ``status`` from the next delta."""
        fields, change = delta
        for position, value in fields:
            if position != LOG_FIELD:
                self._fields[position] = value
        if change is not None:
            self._fields[LOG_FIELD] = self._changed(change)
        self.status = Status._make(self._fields)

    def _changed(self, change: LogChange) -> RaftLog:
        del self._entries[change.same :]
        self._entries += change.entries
        return RaftLog(self._entries, change.base_index, change.base_term)

"""The true list of changes, laid out for checks of watches: by range, and with what was there before."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from raftkv.lab.checkers.changes import Change


class ExpectedEvent(NamedTuple):
    """What the event for a change should say: whether the key was new, and its previous value."""

    change: Change
    create: bool
    previous: bytes | None


class Matches(NamedTuple):
    """The changes that match a watch, in revision order, and their revisions."""

    changes: list[Change]
    revisions: list[int]

    def between(self, first: int, last: int) -> list[Change]:
        """Return the changes from revision ``first`` to ``last``, both included."""
        return self.changes[bisect_left(self.revisions, first) : bisect_right(self.revisions, last)]


class ChangeIndex:
    """The change log, indexed by key and by (revision, key)."""

    def __init__(self, changes: Sequence[Change]) -> None:
        self.changes = changes
        self.last_revision = changes[-1].revision if changes else 0
        self.expected_events: dict[tuple[int, bytes], ExpectedEvent] = {}
        self._by_key: dict[bytes, list[tuple[int, Change]]] = {}
        self._matches: dict[tuple[bytes, bytes, tuple[str, ...]], Matches] = {}
        values: dict[bytes, bytes | None] = {}
        for position, change in enumerate(changes):
            previous = values.get(change.key)
            create = change.value is not None and _is_new(change, previous)
            self.expected_events[change.revision, change.key] = ExpectedEvent(change, create, previous)
            values[change.key] = change.value
            self._by_key.setdefault(change.key, []).append((position, change))
        self._keys = sorted(self._by_key)

    def matches(self, key: bytes, range_end: bytes, kinds: tuple[str, ...]) -> Matches:
        """Return the changes in a range of keys, of the kinds "put" and "delete"."""
        asked = (key, range_end, kinds)
        found = self._matches.get(asked)
        if found is None:
            placed = [pair for one in self._in_range(key, range_end) for pair in self._by_key[one]]
            placed.sort(key=lambda pair: pair[0])
            changes = [change for _, change in placed if kind(change.value) in kinds]
            found = Matches(changes, [change.revision for change in changes])
            self._matches[asked] = found
        return found

    def _in_range(self, key: bytes, range_end: bytes) -> list[bytes]:
        if not range_end:
            return [key] if key in self._by_key else []
        first = bisect_left(self._keys, key)
        end = len(self._keys) if range_end == b"\0" else bisect_left(self._keys, range_end)
        return self._keys[first:end]


def kind(value: bytes | None) -> str:
    """Return the event type for a value: "delete" for None, otherwise "put"."""
    return "delete" if value is None else "put"


def _is_new(change: Change, previous: bytes | None) -> bool:
    """Return whether a change created its key.

    Without a create revision, a key is new if it did not exist.
    """
    return change.create_revision == change.revision if change.create_revision else previous is None

"""The base class for exercise 10, and a short reference implementation.

The real store uses ``raftkv.server.state.watch``, which does the same incrementally for thousands of
watchers.
"""

from collections.abc import Sequence
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple, Protocol

from raftkv.classroom.exercise import NotWritten
from raftkv.errors import Compacted


class Change(NamedTuple):
    """A write to one key. The changes of one transaction share a revision."""

    revision: int
    key: str


class Watcher(Protocol):
    """A client that watches some keys."""

    def wants(self, change: Change) -> bool:
        """Return whether this watcher watches the changed key."""

    def take(self, changes: Sequence[Change]) -> bool:
        """Deliver a batch of changes. Return False, and deliver none, if the buffer is full."""


class HubWithoutRules:
    """The state of a watch hub: the history and the live watchers."""

    def __init__(self) -> None:
        self.history: list[Change] = []
        """All changes in order, from ``oldest`` on."""
        self.oldest = 1
        """The oldest revision that has not been compacted."""
        self.live: dict[Watcher, int] = {}
        """For the student to fill: the live watchers, each with its start revision."""

    def publish(self, changes: Sequence[Change]) -> None:
        """Deliver a new revision to the live watchers."""
        raise NotWritten("publish")

    def resume(self, watcher: Watcher, revision: int) -> None:
        """Deliver the history from ``revision`` on, and then make the watcher live."""
        raise NotWritten("resume")


class Hub(HubWithoutRules):
    """The reference implementation that failure reports compare with."""

    def publish(self, changes: Sequence[Change]) -> None:
        for watcher, since in list(self.live.items()):
            wanted = [change for change in changes if change.revision >= since and watcher.wants(change)]
            if wanted and not watcher.take(wanted):
                del self.live[watcher]

    def resume(self, watcher: Watcher, revision: int) -> None:
        self.live.pop(watcher, None)
        if revision < self.oldest:
            raise Compacted
        wanted = [change for change in self.history if change.revision >= revision and watcher.wants(change)]
        if all(watcher.take(list(changes)) for _, changes in groupby(wanted, attrgetter("revision"))):
            self.live[watcher] = revision

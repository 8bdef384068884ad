"""The hub of watchers without its rules, and the rules that raftkv goes by, in short.

What serves clients is ``raftkv.server.state.watch.watchers``: the same for thousands of watchers, in small steps.
"""

from collections.abc import Sequence
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple, Protocol

from raftkv.classroom.exercise import NotWritten
from raftkv.errors import Compacted


class Change(NamedTuple):
    """A key got a new value. Changes of one transaction have the same revision."""

    revision: int
    key: str


class Watcher(Protocol):
    """A client that watches some keys."""

    def wants(self, change: Change) -> bool:
        """Say whether it watches the key."""

    def take(self, changes: Sequence[Change]) -> bool:
        """Take changes; False if there was no room, and then it took none of them."""


class HubWithoutRules:
    """Who watches, and what there was to see."""

    def __init__(self) -> None:
        self.history: list[Change] = []
        """All changes in order, from ``oldest`` on."""
        self.oldest = 1
        """The first revision whose changes are still known."""
        self.live: dict[Watcher, int] = {}
        """Yours: who is to be told of new changes, and from which revision on."""

    def publish(self, changes: Sequence[Change]) -> None:
        """Tell whoever is live of a new revision."""
        raise NotWritten("publish")

    def resume(self, watcher: Watcher, revision: int) -> None:
        """Tell a watcher all from ``revision`` on, and go on with what is new."""
        raise NotWritten("resume")


class Hub(HubWithoutRules):
    """The right rules, for the cards to compare with."""

    def publish(self, changes: Sequence[Change]) -> None:
        """See there."""
        for watcher, since in list(self.live.items()):
            wanted = [change for change in changes if change.revision >= since and watcher.wants(change)]
            if wanted and not watcher.take(wanted):
                del self.live[watcher]

    def resume(self, watcher: Watcher, revision: int) -> None:
        """See there."""
        self.live.pop(watcher, None)
        if revision < self.oldest:
            raise Compacted
        wanted = [change for change in self.history if change.revision >= revision and watcher.wants(change)]
        if all(watcher.take(list(changes)) for _, changes in groupby(wanted, attrgetter("revision"))):
            self.live[watcher] = revision

"""Merging of consecutive revisions into one reply for each range, when the delivery to watchers is late.

A reply costs a message and a socket write for each of its watchers, whereas its events are encoded once for
all of them. So a hundred revisions in one reply cost little more than one.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Generic, TypeAlias, TypeVar

from raftkv.server.state.mvcc.versions import Version

MAX_MERGED_BYTES = 45 * 1024
"""Limit on a reply of several revisions. A revision that would exceed it begins the next reply.

The JSON of such a reply stays below 64 KiB, the longest line that many readers accept by default.
"""

Previous: TypeAlias = dict[int, Version | None]
"""The version that each change replaced, by the change's ``id``. The owner keeps the changes alive."""

Group = TypeVar("Group")
"""The watchers of one range."""


@dataclass(slots=True)
class Round(Generic[Group]):
    """One or more consecutive whole revisions. Each group gets its changes among them in one reply.

    All replies of a round are delivered before the next round begins. Between two rounds, one progress
    notification can therefore cover all watches of a stream. ``sizes`` has the estimated bytes of each
    reply. ``previous`` has only the groups in which a watcher wants previous values.
    """

    first_revision: int
    changes: dict[Group, list[Version]] = field(default_factory=lambda: defaultdict(list))
    sizes: dict[Group, int] = field(default_factory=lambda: defaultdict(int))
    previous: dict[Group, Previous] = field(default_factory=dict)

    def has_room_for(self, later: "Round[Group]") -> bool:
        """Return whether no reply would outgrow ``MAX_MERGED_BYTES``."""
        return all(self.sizes.get(group, 0) + size <= MAX_MERGED_BYTES for group, size in later.sizes.items())

    def extend(self, later: "Round[Group]") -> None:
        """Add the revisions of the next round."""
        for group, versions in later.changes.items():
            self.changes[group] += versions
            self.sizes[group] += later.sizes[group]
        for group, previous in later.previous.items():
            self.previous.setdefault(group, {}).update(previous)


def merge(rounds: Iterable[Round[Group]]) -> list[Round[Group]]:
    """Join consecutive rounds for as long as there is room."""
    merged: list[Round[Group]] = []
    for one in rounds:
        if merged and merged[-1].has_room_for(one):
            merged[-1].extend(one)
        else:
            merged.append(one)
    return merged

"""Merging of consecutive revisions into one reply for each range, when the delivery to watchers is late.

A reply costs a message and a socket write for each of its watchers, whereas its events are encoded once for
all of them. So a hundred revisions in one reply cost little more than one.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.versions import KEY, VALUE, Version

MAX_MERGED_BYTES = 45 * 1024
"""Limit on a reply of several revisions. A revision that would exceed it begins the next reply.

The JSON of such a reply stays below 64 KiB, the longest line that many readers accept by default.
"""

EVENT_OVERHEAD_BYTES = 256
"""Counted for each event. A merged reply then has under 200 events, which the API layer encodes at once."""

LARGE_REVISION_CHANGES = 200
"""A revision with more changes in one range is neither measured nor merged."""

Group = TypeVar("Group")
"""The watchers of one range."""


@dataclass(slots=True)
class Round(Generic[Group]):
    """One or more consecutive whole revisions. Each group gets its changes among them in one reply.

    All replies of a round are delivered before the next round begins. Between two rounds, one progress
    notification can therefore cover all watches of a stream. ``sizes`` has the estimated bytes of each
    reply, if ``merge`` has measured them.
    """

    first_revision: int
    changes: dict[Group, list[Version]]
    sizes: dict[Group, int] = field(default_factory=dict)

    def has_room_for(self, later: "Round[Group]") -> bool:
        """Return whether both rounds are measured, and no reply would outgrow ``MAX_MERGED_BYTES``."""
        totals = (self.sizes.get(group, 0) + size for group, size in later.sizes.items())
        return bool(self.sizes and later.sizes) and max(totals) <= MAX_MERGED_BYTES

    def extend(self, later: "Round[Group]") -> None:
        """Add the revisions of the next round."""
        for group, versions in later.changes.items():
            self.changes.setdefault(group, []).extend(versions)
            self.sizes[group] = self.sizes.get(group, 0) + later.sizes[group]


def merge(
    rounds: Iterable[Round[Group]], measure: Callable[[Group, list[Version]], int]
) -> list[Round[Group]]:
    """Join consecutive rounds for as long as there is room. ``measure`` gives the bytes of a reply."""
    merged: list[Round[Group]] = []
    for one in rounds:
        if max(map(len, one.changes.values())) <= LARGE_REVISION_CHANGES:
            one.sizes = {group: measure(group, versions) for group, versions in one.changes.items()}
        if merged and merged[-1].has_room_for(one):
            merged[-1].extend(one)
        else:
            merged.append(one)
    return merged


def reply_bytes(store: Store, versions: list[Version], *, prev_kv: bool) -> int:
    """Estimate the bytes of the events of ``versions``, with their previous values if ``prev_kv`` is set."""
    pairs = [*versions, *filter(None, map(store.previous, versions))] if prev_kv else versions
    return EVENT_OVERHEAD_BYTES * len(versions) + sum(len(pair[KEY]) + len(pair[VALUE]) for pair in pairs)

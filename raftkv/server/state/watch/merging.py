"""Sorting of changes into one reply for each range, which has several revisions when delivery is late.

A reply costs a message and a socket write for each of its watchers, whereas its events are encoded once for
all of them. So a hundred revisions in one reply cost little more than one. Clients limit the size of a reply,
so late delivery also gives a watcher its replies of several rounds at a time: a *burst*.
"""

from collections.abc import Iterator
from itertools import repeat
from typing import Protocol

from raftkv.server.state.mvcc.versions import KEY, VALUE, Version

MAX_MERGED_BYTES = 45 * 1024
"""Limit on a reply of several revisions. A revision that would exceed it begins the next reply.

The JSON of such a reply stays below 64 KiB, the longest line that many readers accept by default.
"""

MAX_BURST_ROUNDS = 8
"""Limit on the rounds of a burst. A stream wakes once for its replies, and they share socket writes.

One stream may watch all ranges, and its queue must hold a whole burst. So a burst also ends before the
different replies of all ranges exceed this many times ``MAX_MERGED_BYTES``.
"""

EVENT_OVERHEAD_BYTES = 256
"""Added to a reply's size for each event. A merged reply then has under 200, which are encoded at once."""

type Previous = dict[int, Version]
"""The versions that changes replaced, by each change's ``id``. The owner keeps the changes alive."""


class _Watchers(Protocol):
    prev_kv_watchers: int


class Run[Group: _Watchers]:
    """Consecutive changes of one revision that concern the same groups."""

    __slots__ = ("groups", "previous", "previous_size", "size", "versions")

    def __init__(self, groups: list[Group]) -> None:
        self.groups = groups
        self.versions: list[Version] = []
        self.previous: Previous = {}
        self.size = self.previous_size = 0

    def append(self, version: Version, previous: Version | None) -> None:
        """Add a change, and the version that it replaced."""
        self.versions.append(version)
        self.size += EVENT_OVERHEAD_BYTES + len(version[KEY]) + len(version[VALUE])
        if previous is not None:
            self.previous[id(version)] = previous
            self.previous_size += len(previous[KEY]) + len(previous[VALUE])


class Round[Group: _Watchers]:
    """One or more consecutive whole revisions. Each group gets its changes among them in one reply.

    ``sizes`` has the estimated bytes of each reply. ``previous`` has only the groups in which a watcher wants
    previous values. ``overlaps`` means that a change is in the replies of several groups.
    """

    __slots__ = ("_alike", "changes", "first_revision", "overlaps", "previous", "sizes")

    def __init__(self, first_revision: int) -> None:
        self.first_revision = first_revision
        self.changes: dict[Group, list[Version]] = {}
        self.sizes: dict[Group, int] = {}
        self.previous: dict[Group, Previous] = {}
        self.overlaps = False
        self._alike: list[list[Group]] = []

    def add(self, run: Run[Group]) -> None:
        """Add changes to the replies of their groups."""
        changes, sizes = self.changes, self.sizes
        self.overlaps |= len(run.groups) > 1
        for group in run.groups:
            if group in changes:
                changes[group] += run.versions
                sizes[group] += run.size
            else:
                changes[group], sizes[group] = run.versions.copy(), run.size
            if group.prev_kv_watchers and run.previous:
                self.previous.setdefault(group, {}).update(run.previous)
                sizes[group] += run.previous_size

    def has_room_for(self, runs: list[Run[Group]]) -> bool:
        """Return whether no reply would outgrow ``MAX_MERGED_BYTES`` with these changes."""
        fullest = total = 0
        for run in runs:
            fullest = max(fullest, *map(self.sizes.get, run.groups, repeat(0)))
            total += run.size + run.previous_size
        if fullest + total <= MAX_MERGED_BYTES:  # the usual case, which is much quicker to check
            return True
        added: Round[Group] = Round(self.first_revision)
        for run in runs:
            added.add(run)
        return all(self.sizes.get(group, 0) + size <= MAX_MERGED_BYTES for group, size in added.sizes.items())

    def alike(self) -> list[list[Group]]:
        """Return the groups of a finished round, with those that get the same reply in one list."""
        if not self.overlaps:
            return [[group] for group in self.changes]
        if self._alike:
            return self._alike
        latest: dict[tuple[int, int], list[Group]] = {}
        for group, versions in self.changes.items():
            key = id(versions[0]), self.sizes[group]
            if key not in latest or self._reply_of(latest[key][0]) != self._reply_of(group):
                latest[key] = []
                self._alike.append(latest[key])
            latest[key].append(group)
        return self._alike

    def _reply_of(self, group: Group) -> tuple[list[Version], Previous | None]:
        return self.changes[group], self.previous.get(group)


def bursts[Group: _Watchers](rounds: list[Round[Group]]) -> Iterator[list[Round[Group]]]:
    """Split rounds into bursts. A revision that exceeds ``MAX_MERGED_BYTES`` is a burst of its own.

    All replies of a burst are delivered before the next one begins. Between two bursts, one progress
    notification can therefore cover all watches of a stream.
    """
    limit = MAX_BURST_ROUNDS * MAX_MERGED_BYTES
    burst: list[Round[Group]] = []
    total = 0
    for one in rounds:
        sizes = [one.sizes[groups[0]] for groups in one.alike()]
        size = limit if max(sizes) > MAX_MERGED_BYTES else sum(sizes)
        if burst and (len(burst) == MAX_BURST_ROUNDS or total + size > limit):
            yield burst
            burst, total = [], 0
        burst.append(one)
        total += size
    if burst:
        yield burst


def by_recipients[Group: _Watchers](
    burst: list[Round[Group]],
) -> list[tuple[list[Group], list[Round[Group]]]]:
    """Return lists of groups with the rounds in which they get the same replies, in order for each group."""
    if len(burst) == 1:
        return [(groups, burst) for groups in burst[0].alike()]
    found: list[tuple[list[Group], list[Round[Group]]]] = []
    latest: dict[Group, int] = {}  # the position of each group's last item in ``found``
    for one in burst:
        for groups in one.alike():
            at = latest.get(groups[0])
            if at is not None and found[at][0] == groups and all(latest[group] == at for group in groups):
                found[at][1].append(one)
            else:
                latest.update(dict.fromkeys(groups, len(found)))
                found.append((groups, [one]))
    return found

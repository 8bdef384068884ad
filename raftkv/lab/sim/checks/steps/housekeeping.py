"""Step checks of a member's upkeep: taking snapshots, and freeing the log, files and memory.

A member that stops doing these serves correctly until its disk or memory is full, which a short run never
reaches. So the checks require that a background task has no work left when it goes idle.
"""

# ruff: noqa: SLF001

from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.world.members import SNAPSHOTS
from raftkv.raft import Entry, Part
from raftkv.server.node.snapshots import retention, snapshotter
from raftkv.server.storage.snapshots import SUFFIX, snapshot_name
from raftkv.trace import Event, SnapshotFailed

CHECK = "housekeeping"

SAMPLE_TICKS = 5
"""Ticks between two samples. Work that is neglected in two consecutive samples fails the run."""


class HousekeepingCheck:
    """Samples the snapshotter and the compactor of one incarnation."""

    def __init__(self, probe: Probe, *, own_core: bool) -> None:
        self._probe, self._node, self._own_core = probe, probe.node, own_core
        self._ticks = 0
        self._neglected: set[str] = set()
        self._is_idle = False
        self._retry_tick = 0.0  # in ticks, because a jump of the clock does not advance timers
        self._shared: set[int] = set()  # the snapshots that were offered or served to followers
        self._has_garbage = False
        self._slices = 0
        self._requested = self._answered = 0  # snapshots that were asked for
        node = probe.node
        intercept(node, "on_tick", self._on_tick)
        intercept(node.snapshotter, "_wait", self._wait)
        intercept(node.snapshotter, "snapshot_now", self._snapshot_now)
        intercept(node.snapshotter, "_emit", self._emit)
        intercept(node.snapshotter, "_offered", self._offered)
        intercept(node._store, "serve", self._serve)
        intercept(node.compactor, "_remove_some", self._remove_some)
        probe.on_applied.append(self._on_applied)

    async def _wait(self, wait: Callable[[], Awaitable[bool]]) -> bool:
        self._is_idle = True
        try:
            return await wait()
        finally:
            self._is_idle = False

    async def _snapshot_now(self, snapshot_now: Callable[[], Awaitable[None]]) -> None:
        self._requested += 1
        try:
            await snapshot_now()
        finally:
            self._answered += 1

    def _emit(self, emit: Callable[[Event], None], event: Event) -> None:
        if isinstance(event, SnapshotFailed):
            interval = self._node.config.heartbeat_interval / 1000
            self._retry_tick = self._ticks + snapshotter.RETRY_SECONDS / interval
        emit(event)

    def _offered(self, offered: Callable[[], list[int]]) -> list[int]:
        self._shared.update(indexes := offered())
        return indexes

    def _serve(self, serve: Callable[..., Any], index: int, *position: int) -> Any:
        self._shared.add(index)
        return serve(index, *position)

    def _on_applied(self, _entry: Entry | None) -> None:
        self._has_garbage = self._node.machine.store.has_garbage

    def _remove_some(self, remove_some: Callable[[], bool]) -> bool:
        more = remove_some()
        self._slices += 1
        self._has_garbage = self._node.machine.store.has_garbage
        return more

    def _on_tick(self, on_tick: Callable[[], None]) -> None:
        on_tick()
        self._ticks += 1
        if self._ticks % SAMPLE_TICKS == 0:
            found = list(self._neglected_work())
            for problem in found:
                if problem in self._neglected:
                    self._probe.fail(CHECK, problem)
            self._neglected = set(found)

    def _neglected_work(self) -> Iterator[str]:
        """Describe each piece of work that no task is doing. A description changes when there is progress."""
        node = self._node
        if self._has_garbage or node.compactor.discarding:
            yield f"stopped freeing compacted or replaced state after {self._slices} slices"
        if not self._is_idle or Part.SNAPSHOTS not in node._core.parts:
            return
        if self._answered < self._requested:
            yield f"has answered only {self._answered} of {self._requested} requests for a snapshot"
        yield from self._overdue_snapshot()
        if node.snapshots() and not (node._writer._queue or node.installer.fetcher.is_fetching):
            yield from self._unneeded_data()

    def _overdue_snapshot(self) -> Iterator[str]:
        newest = self._node._store.newest
        index, limit = newest.snapshot.index if newest else 0, self._node.config.snapshot_count
        if "snapshot-log-bytes" in self._probe.world.scenario.options:  # a large snapshot stretches the limit
            limit *= 2 * retention.MAX_LIMIT_FACTOR
        if self._probe.applied - index > limit and self._ticks > self._retry_tick:
            yield f"takes no snapshot, although it has applied more than {limit} entries after index {index}"

    def _unneeded_data(self) -> Iterator[str]:
        node, disk = self._node, self._probe.member.disk
        registered = [ref.snapshot for ref in node.wal._state.snapshots]
        newest = node.snapshots()[-1].snapshot.index
        tail = min(retention.TAIL_ENTRIES, node.config.snapshot_count)
        if self._own_core and not self._shared and (first := node.status().log.first_index) <= newest - tail:
            yield f"keeps entry {first} in memory, although it has a snapshot at index {newest}"
        if disk.failed_calls or not registered:
            return  # a failed call may leave a file behind until the next start
        needed = {f"{SNAPSHOTS}/{snapshot_name(snapshot)}" for snapshot in registered}
        shared = tuple(f"{SNAPSHOTS}/{index:016x}-" for index in self._shared)
        for path in disk.names:
            if path.endswith(SUFFIX) and path not in needed and not path.startswith(shared):
                yield f"keeps {path}, which neither its WAL nor a follower needs"
        segments, oldest = node.wal._segments, registered[0].index
        if len(segments) > 1 and segments[1].last_index < oldest and not node.snapshotter._clean_up_due:
            yield f"keeps {segments[0].path}, although its oldest snapshot is at index {oldest}"

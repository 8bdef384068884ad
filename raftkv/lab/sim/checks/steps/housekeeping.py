"""Step checks of a member's upkeep: snapshots, freeing the log, files and memory, and the periodic tasks.

A member that stops doing these serves correctly until its disk or memory is full, which a short run never
reaches. So the checks require that a background task has no work left when it goes idle.
"""

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from math import inf
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.members import SNAPSHOTS
from raftkv.lab.sim.world.world import DURATIONS
from raftkv.raft import Entry, Part, Snapshot
from raftkv.schema.kv import CompactionRequest
from raftkv.schema.maintenance import AlarmRequest, AlarmType
from raftkv.server.node.snapshots import retention, snapshotter, store
from raftkv.server.node.tasks.corruption import UNKNOWN_MEMBER, Checksum
from raftkv.server.storage.snapshots import SUFFIX, snapshot_name
from raftkv.trace import Event, SnapshotFailed, SnapshotTaken

CHECK = "housekeeping"
CORRUPTION = "corruption check"
COMPACTION = "automatic compaction"
PERIODIC = "periodic task"

ROUNDING_SECONDS = 0.001

SAMPLE_TICKS = 5
"""Ticks between two samples. Work that is neglected in two consecutive samples fails the run."""


class HousekeepingCheck(StepCheck):
    """Samples the snapshotter and the compactor of one incarnation."""

    def start(self) -> None:
        self._ticks = self._slices = 0
        self._neglected: set[str] = set()
        self._is_idle = self._has_garbage = False
        self._retry_tick = 0.0  # in ticks, because a jump of the clock does not advance timers
        self._requested = self._answered = 0  # snapshots that were asked for
        self._served: dict[int, float] = {}  # by snapshot: the member's clock when a follower last read it
        self._spared: set[int] = set()  # the snapshots that followers needed at the last clean-up, or since
        self._holds_log = False  # whether a follower was reading a snapshot when the log was last compacted
        self._failures = 0  # the disk's failed calls at the last sample
        self._left_behind: set[str] = set()  # the files that existed when a disk call failed
        self.probe.around_snapshotter_wait(self._wait)
        self.probe.around_compaction_slice(self._remove_some)
        intercept(self.node.snapshotter, "snapshot_now", self._snapshot_now)
        intercept(self.probe.store, "serve", self._serve)
        intercept(self.probe.store, "prune", self._prune)
        on(self.world.events, "happened", self._happened)

    async def _wait(self, wait: Callable[[], Awaitable[bool]]) -> bool:
        """Wrap the snapshotter's wait for work, and record that it is idle meanwhile."""
        self._is_idle = True
        try:
            return await wait()
        finally:
            self._is_idle = False

    async def _snapshot_now(self, snapshot_now: Callable[[], Awaitable[None]]) -> None:
        """Wrap a request for a snapshot and count its start and end, to notice one that is never answered."""
        self._requested += 1
        try:
            await snapshot_now()
        finally:
            self._answered += 1

    def _happened(self, node: int, event: Event) -> None:
        if node == self.member.number and isinstance(event, SnapshotFailed):
            self._retry_tick = self._ticks + snapshotter.RETRY_SECONDS / self.interval
        elif node == self.member.number and isinstance(event, SnapshotTaken):
            self._holds_log = bool(self._being_served())

    async def _serve(self, serve: Callable[..., Any], index: int, *position: int) -> Any:
        """Serve a chunk of the snapshot at ``index``, and record that a follower needs that file."""
        self._spared.add(index)
        self._served[index] = inf  # while the read lasts
        try:
            return await serve(index, *position)
        finally:
            self._served[index] = self.probe.local_time()

    def _being_served(self) -> set[int]:
        since = self.probe.local_time() - store.SERVED_SECONDS - ROUNDING_SECONDS
        return {index for index, at in self._served.items() if at >= since}

    def _prune(self, prune: Callable[[list[int]], Any], offered: list[int]) -> Any:
        self._spared = {*offered, *self._being_served()}
        return prune(offered)

    def applied(self, entry: Entry | Snapshot) -> None:
        self._has_garbage = self.node.machine.store.has_garbage

    def installed(self, snapshot: Snapshot) -> None:
        self.applied(snapshot)

    def _remove_some(self, remove_some: Callable[[], bool]) -> bool:
        """Run one slice of the compactor, and count it as progress."""
        more = remove_some()
        self._slices += 1
        self._has_garbage = self.node.machine.store.has_garbage
        return more

    def ticked(self) -> None:
        """Take a sample every few ticks, and fail on work that the last sample found neglected too."""
        self._ticks += 1
        if self._ticks % SAMPLE_TICKS == 0:
            found = list(self._neglected_work())
            for problem in found:
                if problem in self._neglected:
                    self.fail(CHECK, problem)
            self._neglected = set(found)

    def _neglected_work(self) -> Iterator[str]:
        """Describe each piece of work that is outstanding.

        A description changes when there is progress, so the same text in two samples means neglect.
        """
        node = self.node
        if leaked := self.probe.leaked_bytes():
            yield f"counts {leaked} as waiting, although there are none"
        if self._has_garbage or node.compactor.discarding:
            yield f"stopped freeing compacted or replaced state after {self._slices} slices"
        # The rest is the snapshotter's work, which is overdue only if that task is idle.
        if not self._is_idle:
            return
        if self._answered < self._requested:
            yield f"has answered only {self._answered} of {self._requested} requests for a snapshot"
        if Part.SNAPSHOTS in self.probe.core.parts:
            yield from self._overdue_snapshot()
        if node.snapshots():
            yield from self._log_not_compacted()
            # The file of a leader's snapshot exists before the WAL registers it.
            if not (self.probe.has_queued_writes or node.installer.fetcher.is_fetching):
                yield from self._files_not_deleted()

    def _overdue_snapshot(self) -> Iterator[str]:
        """Describe a snapshot that is due, unless the snapshotter is waiting to retry a failed one."""
        newest = self.probe.store.newest
        index = newest.snapshot.index if newest else 0
        limit = self.node.config.snapshot_count
        if newest and newest.size >= retention.MIN_SNAPSHOT_BYTES:  # a large snapshot stretches the limit
            limit *= 2 * retention.MAX_LIMIT_FACTOR
        if self.probe.index - index > limit and self._ticks > self._retry_tick:
            yield f"takes no snapshot, although it has applied more than {limit} entries after index {index}"

    def _log_not_compacted(self) -> Iterator[str]:
        """Describe entries that stay in memory, although they are well behind the newest snapshot."""
        node = self.node
        newest = node.snapshots()[-1].snapshot.index
        tail = min(retention.TAIL_ENTRIES, node.config.snapshot_count)  # kept for slow followers
        # Another core may keep more. Entries that were kept for a follower stay until the next snapshot.
        may_compact = self.world.applies("log compacted", self.is_own_core and not self._holds_log)
        if may_compact and (first := node.status().log.first_index) <= newest - tail:
            yield f"keeps entry {first} in memory, although it has a snapshot at index {newest}"

    def _files_not_deleted(self) -> Iterator[str]:
        """Describe the snapshot files and the WAL segment that neither recovery nor a follower needs.

        Recovery needs the snapshots that the WAL registers, and the log after the oldest of them. A file is
        excused if a follower may be fetching it (``_spared``), or if it existed when a disk call failed.
        """
        disk, segments = self.member.disk, self.probe.wal_segments
        if disk.failures != self._failures:  # a failed call may leave a file behind until the next start
            self._failures = disk.failures
            self._left_behind = {*disk.names, *(segment.path for segment in segments)}
        registered = [ref.snapshot for ref in self.probe.wal_state.snapshots]
        if not registered:
            return
        needed = {f"{SNAPSHOTS}/{snapshot_name(snapshot)}" for snapshot in registered}
        unneeded = [path for path in disk.names if path.endswith(SUFFIX) and path not in needed]
        oldest = registered[0].index
        # A segment's ``last_index`` is where the log ended when that segment began. If that is exactly
        # ``oldest``, the segment may have begun after the last clean-up. A start only schedules a clean-up.
        first_segment_is_covered = len(segments) > 1 and segments[1].last_index < oldest
        if first_segment_is_covered and not self.probe.is_clean_up_due:
            unneeded.append(segments[0].path)
        spared = tuple(f"{SNAPSHOTS}/{index:016x}-" for index in self._spared)
        unexcused = [
            path for path in unneeded if not path.startswith(spared) and path not in self._left_behind
        ]
        # This only counts, for the campaign's summary, how often no file was excused.
        self.world.applies("files deleted", len(unexcused) == len(unneeded))
        for path in unexcused:
            yield f"keeps {path}, which no follower needs, although its oldest snapshot is at index {oldest}"


class CorruptionAlarmCheck(StepCheck):
    """Checks that the leader's comparison of checksums raises an alarm exactly if one differs.

    The members' states are equal, so every second comparison is given one falsified checksum. The alarm that
    follows is not proposed, and the run is unchanged.
    """

    def start(self) -> None:
        self._rounds = 0
        self._expected: int | None = None  # the member that the next alarm must name
        intercept(self.node.corruption_check, "checksums", self._checksums)
        self.probe.around_corruption_alarm(self._propose)

    async def _checksums(self, collect: Callable[[], Awaitable[dict[int, Checksum]]]) -> dict[int, Checksum]:
        """Collect the members' checksums. In every second round, falsify one and expect an alarm for it."""
        # ``_expected`` is the member whose checksum was falsified. The alarm for it would have cleared it.
        if self._expected is not None:
            self.fail(CORRUPTION, "raised no alarm although a checksum differed")
        found = await collect()
        self._rounds += 1
        compact_revisions = {checksum.compact_revision for checksum in found.values()}
        is_comparable = len(found) > 1 and len(compact_revisions) == 1
        if self._rounds % 2 == 1 and is_comparable and not self.node.machine.alarms.raised(AlarmType.CORRUPT):
            member = list(found)[self._rounds % len(found)]  # vary the victim without drawing a number
            # Of two members, the leader cannot tell which one is wrong.
            self._expected = member if len(found) > 2 else UNKNOWN_MEMBER
            found[member] = found[member]._replace(value=found[member].value + 1)
        return found

    async def _propose(self, _propose: Callable[..., Any], alarm: AlarmRequest) -> None:
        if alarm.memberID != self._expected:
            self.fail(CORRUPTION, f"raised a CORRUPT alarm for member {alarm.memberID}, which is intact")
        self._expected = None


class AutoCompactionCheck(StepCheck):
    """Checks that automatic compaction keeps the history of its retention period."""

    def start(self) -> None:
        self._retention = int(self.world.scenario.options.get("auto-compaction-seconds", 0))
        self._reached: dict[int, float] = {}  # by revision: the member's clock when it first had it
        # Record the revision with which the member starts.
        self.applied(None)
        if self._retention:
            intercept(self.node, "propose_internal", self._propose)

    def applied(self, entry: Entry | Snapshot | None) -> None:
        self._reached.setdefault(self.node.machine.store.revision, self.probe.local_time())

    def installed(self, snapshot: Snapshot) -> None:
        self.applied(snapshot)

    def _propose(self, propose: Callable[[Any], Any], request: Any) -> Any:
        """Pass on a member's own proposal. A compaction's revision must be as old as the retention."""
        if isinstance(request, CompactionRequest):
            now = self.probe.local_time()
            # When the member first had that revision or a later one.
            since = next((at for revision, at in self._reached.items() if revision >= request.revision), now)
            if now - since < self._retention - ROUNDING_SECONDS:
                age = f"which is only {now - since:.3f} s old; the retention is {self._retention:g} s"
                self.fail(COMPACTION, f"compacts to revision {request.revision}, {age}")
        return propose(request)


class PeriodicTaskCheck(StepCheck):
    """Checks that a leader runs the tasks that its options turn on, at least once in two of their periods."""

    def start(self) -> None:
        options = self.world.scenario.options
        seconds = {option: int(options.get(option, 0)) for option in DURATIONS}
        self._periods = {option: period for option, period in seconds.items() if period}  # 0 is off
        self._idle_ticks = dict.fromkeys(self._periods, 0)  # a task is missing here while it runs
        if self._periods:
            intercept(self.node, "propose_internal", self._propose)
            intercept(self.node.corruption_check, "checksums", partial(self._run, "corruption-check-seconds"))

    def _propose(self, propose: Callable[[Any], Any], request: Any) -> Any:
        if isinstance(request, CompactionRequest):
            return self._run("auto-compaction-seconds", partial(propose, request))
        return propose(request)

    async def _run(self, option: str, task: Callable[[], Awaitable[Any]]) -> Any:
        """Run the periodic task of an option, and restart the count of its idle ticks afterwards."""
        del self._idle_ticks[option]
        try:
            return await task()
        finally:
            self._idle_ticks[option] = 0

    def ticked(self) -> None:
        """Count the ticks in which an established leader has not run each task, and fail after too many."""
        for option, ticks in self._idle_ticks.items():
            is_leading = self.node.is_leader() and self._has_applied_own_term()
            self._idle_ticks[option] = ticks + 1 if is_leading else 0
            idle_seconds = (ticks - 1) * self.interval  # the first tick may have come at once
            if idle_seconds > 2 * self._periods[option]:
                self.fail(PERIODIC, f"has led for {idle_seconds:.1f} s without the task of option {option}")

    def _has_applied_own_term(self) -> bool:
        return self.committed.term_at(self.probe.index) == self.node.term

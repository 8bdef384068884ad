"""Step checks of things that a member must do unprompted, and whose omission only slows or endangers it.

A missed wake-up is repaired by the next tick, a leader with a bad disk by the end of the fault, and a missing
storage id matters only after a wipe. No client would report any of them in a short run.
"""

# ruff: noqa: SLF001

from collections import deque
from collections.abc import Callable, Sequence
from math import inf
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.checks.steps.reads import ROUND
from raftkv.lab.sim.faults.lost_data import CHECK as WIPED
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import Consensus, Role, Status
from raftkv.raft.quorum import acknowledged_by_majority, is_majority
from raftkv.schema.maintenance import AlarmType
from raftkv.server.node import transfer
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL, WITH_STORAGE_IDS

WAKE_UP = "missed wake-up"
BAD_DISK = "leader with a bad disk"
RECORDS = "member records"

ROUNDING_SECONDS = 0.001

PROMPT_TICKS = 2
"""Followers are *prompt* if they acknowledge an entry within this many ticks."""

SLACK_TICKS = 3
"""Ticks that are added to each bound, for the phase of the clock."""


class WakeUpCheck:
    """Checks at each tick that a sleeping Ready loop or writer has no work, and that a stop ends all waits.

    ``core`` is the bare core if it is raftkv's own. Another one may have work left after a Ready.
    """

    def __init__(self, probe: Probe, core: Consensus | None) -> None:
        self._probe, self._node, self._core = probe, probe.node, core
        self._sleeping: set[str] = set()
        self._has_ticked = False  # the work that recovery leaves may wait for the first tick
        self._follow("Ready loop", probe.node._wake)
        self._follow("writer", probe.node._writer._wake)
        intercept(probe.node.ready_loop, "_tick", self._tick)
        intercept(probe.node, "stop", self._stop)

    def _follow(self, task: str, event: Any) -> None:
        async def wait(original: Callable[[], Any]) -> None:
            self._sleeping.add(task)
            try:
                await original()
            finally:
                self._sleeping.discard(task)

        intercept(event, "wait", wait)

    def _tick(self, tick: Callable[[], None]) -> None:
        node, writer = self._node, self._node._writer
        is_asleep = self._has_ticked and "Ready loop" in self._sleeping and not node._wake.is_set()
        self._has_ticked = True
        if is_asleep and (work := self._work_of_loop()):
            self._probe.fail(WAKE_UP, f"left {work} for the next tick without waking its Ready loop")
        is_asleep = "writer" in self._sleeping and not writer._wake.is_set()
        if is_asleep and writer._queue and not self._probe.member.disk.failed_calls:
            self._probe.fail(WAKE_UP, "queued a write without waking its WAL writer")
        tick()

    def _work_of_loop(self) -> str:
        node, loop, barrier = self._node, self._node.ready_loop, self._node._barrier
        if loop._inbox or loop._peer_events or loop._has_new_stream:
            return "input from a peer"
        if loop._committed or node.installer._fetched is not None:
            return "committed state"
        if barrier._queued and not barrier._in_flight:
            return "a read"
        if barrier._in_flight and 0 < barrier._index <= self._probe.applied:
            return "a confirmed read"
        if (loop.leader, loop.term) != (node._core.leader, node._core.current_term):
            return "a change of leader"
        # Without pending work this call changes nothing; with some, the run fails anyway.
        return "work of its core" if self._core is not None and self._core.ready() is not None else ""

    def _stop(self, stop: Callable[[], None]) -> None:
        node = self._node
        waits = [waiter.future for waiter in node._waiters] + node.snapshotter._requests
        waits += [future for _, future in node._barrier._queued + node._barrier._in_flight]
        waits += [future for futures in node.lessor._revocations.values() for future in futures]
        stop()
        if not all(future.done() for future in waits):
            self._probe.fail(WAKE_UP, "stopped without failing the requests that were waiting")


class LeaseClockCheck:
    """With lease reads, checks that a leader's core knows the time before it releases reads."""

    def __init__(self, probe: Probe) -> None:
        self._probe = probe
        self._interval = probe.node.config.heartbeat_interval / 1000
        self._reported = probe.local_time()
        intercept(probe.node._core, "tick", self._tick)
        intercept(probe.node._core, "ready", self._ready)

    def _tick(self, tick: Callable[[int], None], intervals: int = 1) -> None:
        self._reported += intervals * self._interval
        tick(intervals)

    def _ready(self, ready: Callable[[], Any]) -> Any:
        behind = self._probe.local_time() - self._reported
        if behind > self._interval + ROUNDING_SECONDS and self._probe.node.is_leader():
            self._probe.fail(ROUND, f"relies on its leader lease by a clock that is {behind:.3f} s behind")
        return ready()


class BadDiskCheck:
    """Checks that a leader tries to transfer its leadership when its disk is full, or stalls alone."""

    def __init__(self, probe: Probe) -> None:
        self._probe, self._node = probe, probe.node
        self._interval = probe.node.config.heartbeat_interval / 1000
        self._ticked_at = self._tried_at = -inf
        self._begin(0)
        intercept(probe.node, "on_tick", self._on_tick)
        intercept(probe.node._transfer, "transfer_to", self._transfer_to)
        intercept(probe.node.wal, "_append", self._append)

    def _begin(self, term: int) -> None:
        self._term = term
        self._full_ticks = self._stalled_ticks = 0
        self._last_indexes: deque[int] = deque([0], maxlen=PROMPT_TICKS)
        self._are_prompt = True  # throughout this term

    def _transfer_to(self, transfer_to: Callable[[int], None], target: int) -> None:
        self._tried_at = self._probe.local_time()
        transfer_to(target)

    def _append(self, append: Callable[[Any], Any], delta: Any) -> Any:
        self._stalled_ticks = 0
        return append(delta)

    def _on_tick(self, on_tick: Callable[[], None]) -> None:
        on_tick()
        now, status = self._probe.local_time(), self._node.status()
        gap, self._ticked_at = now - self._ticked_at, now
        if status.role is not Role.LEADER or len(status.configuration.voters) < 2:
            self._term = 0
            return
        if status.term != self._term:
            self._begin(status.term)
        self._are_prompt &= gap < 1.5 * self._interval
        self._count(status)
        ticks, since_tried = self._node.config.election_ticks, now - self._tried_at
        may_retry = since_tried > (transfer.RETRY_TIMEOUTS * ticks + SLACK_TICKS) * self._interval
        if self._full_ticks > ticks + SLACK_TICKS and may_retry:
            self._probe.fail(BAD_DISK, "keeps its leadership although its disk is full")
        latency = PROMPT_TICKS + 1
        is_stalled = self._stalled_ticks > max(ticks, transfer.STALL_RATIO * latency) + SLACK_TICKS
        if is_stalled and may_retry and self._are_prompt and latency < ticks:
            self._probe.fail(BAD_DISK, "keeps its leadership although only its own disk has stalled")

    def _count(self, status: Status) -> None:
        acknowledged = acknowledged_by_majority(
            status.configuration.voters,
            lambda voter: status.peers[voter].match_index if voter in status.peers else 0,
        )
        self._are_prompt &= acknowledged >= self._last_indexes[0]
        self._last_indexes.append(status.log.last_index)
        is_stalled = self._node.wal._saving and acknowledged > status.durable_index
        self._stalled_ticks = self._stalled_ticks + 1 if is_stalled else 0
        self._full_ticks = 0 if self._node.wal.has_space else self._full_ticks + 1


class RefusalCheck:
    """Checks that a member with a wiped disk stops once a majority of the voters have refused it."""

    def __init__(self, probe: Probe) -> None:
        self._probe = probe
        self._refusals: dict[int, str] = {}
        intercept(probe.node.handshake, "refused_by", self._refused_by)
        intercept(probe.node, "on_tick", self._on_tick)

    def _refused_by(self, refused_by: Callable[[int, str], None], peer: int, reason: str) -> None:
        self._refusals[peer] = reason
        refused_by(peer, reason)

    def _on_tick(self, on_tick: Callable[[], None]) -> None:
        on_tick()  # raises if the member stops
        node, refusing = self._probe.node, [peer for peer, reason in self._refusals.items() if reason]
        if refusing and not node.has_leader and is_majority(node.status().configuration.voters, refusing):
            self._probe.fail(WIPED, "keeps running although a majority of the voters have refused it")


def check_records(world: World, members: Sequence[Member]) -> None:
    """Check that a cluster that has been stable for a while has recorded its healthy ``members``."""
    for member in members:
        if (node := member.node) is None or node.machine.alarms.raised(AlarmType.CORRUPT):
            continue
        machine, missing = node.machine, ""
        listed = {one.id: one for one in machine.membership.members()}
        is_complete = set(listed) == {one.number for one in members} and node.is_leader()
        is_complete &= all(node.connected_for(one) is not None for one in listed if one != member.number)
        if machine.level.number < SUPPORTED_LEVEL and is_complete:
            missing = f"feature level {SUPPORTED_LEVEL}, which all members support"
        elif machine.level.number >= WITH_STORAGE_IDS and machine.storage_ids.of(member.number) is None:
            missing = "its storage id, so a wipe of its disk would go unnoticed"
        elif member.number not in listed or listed[member.number].name != member.name:
            missing = "its name and client URLs"
        if missing:
            world.fail(RECORDS, f"{member.name} is healthy, but the cluster has not recorded {missing}")

"""Step checks of things that a member must do unprompted, and whose omission only slows or endangers it.

A missed wake-up is repaired by the next tick, a leader with a bad disk by the end of the fault, and a missing
storage id matters only after a wipe. No client would report any of them in a short run.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.checks.steps.reads import ROUND
from raftkv.lab.sim.failure import CheckFailed
from raftkv.lab.sim.faults.lost_data import CHECK as WIPED
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import Entry, EntryKind, Message, Role, Status
from raftkv.raft.messages import PreVoteReply, RequestVoteReply
from raftkv.raft.quorum import acknowledged_by_majority, is_majority
from raftkv.server.node import transfer
from raftkv.server.node.node import Node
from raftkv.server.node.transport import Refusal
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL, WITH_NAMED_VOTERS, WITH_STORAGE_IDS
from raftkv.server.state.commands import RecordStorage, cluster_record_in

WAKE_UP = "missed wake-up"
BAD_DISK = "leader with a bad disk"
RECORDS = "member records"
STORM = "message storm"
PEERS = "peer addresses"
VOTING = "voting rule"

MAX_MESSAGES = 5_000
MAX_MESSAGES_PER_OPERATION = 4
"""Messages that a member may handle between two ticks; after a pause, those of all operations may arrive."""

ROUNDING_SECONDS = 0.001

PROMPT_TICKS = 2
"""Followers are *prompt* if they acknowledge an entry within this many ticks."""

SLACK_TICKS = 3
"""Ticks that are added to each bound, for the phase of the clock."""


class WakeUpCheck(StepCheck):
    """Checks at each tick that a sleeping Ready loop or writer has no work, and that a stop ends waits."""

    def start(self) -> None:
        """Wrap the calls in which the member's tasks wait, so that ``_sleeping`` names those that sleep."""
        self._sleeping: set[str] = set()
        self._has_ticked = False  # the work that recovery leaves may wait for the first tick
        intercept(self.probe.loop_wake, "wait", partial(self._sleep, "Ready loop"))
        intercept(self.probe.writer_wake, "wait", partial(self._sleep, "writer"))
        self.probe.around_wait_for_space(partial(self._sleep, "space"))
        intercept(self.node, "stop", self._stop)

    async def _sleep(self, task: str, wait: Callable[[], Any]) -> None:
        """Record that a task sleeps for as long as it is in ``wait``."""
        self._sleeping.add(task)
        try:
            await wait()
        finally:
            self._sleeping.discard(task)

    def ticking(self) -> None:
        """Just before a tick, check that neither the Ready loop nor the writer sleeps while it has work."""
        probe, sleeping = self.probe, self._sleeping
        loop_is_asleep = "Ready loop" in sleeping and not probe.loop_wake.is_set()
        if self._has_ticked and loop_is_asleep and (work := probe.work_of_loop() or self._work_of_core()):
            self.fail(WAKE_UP, f"left {work} for the next tick without waking its Ready loop")
        self._has_ticked = True
        writer_is_asleep = "writer" in sleeping and not probe.writer_wake.is_set()
        waits_for_space = "space" in sleeping
        if writer_is_asleep and not waits_for_space and probe.has_queued_writes:
            self.fail(WAKE_UP, "queued a write without waking its WAL writer")

    def _work_of_core(self) -> str:
        # Another core may have work left after a Ready. Without work, this call changes nothing.
        return "work of its core" if self.is_own_core and self.startup.core.ready() is not None else ""

    def _stop(self, stop: Callable[[], None]) -> None:
        waits = self.probe.waits()
        stop()
        if not all(future.done() for future in waits):
            self.fail(WAKE_UP, "stopped without failing the requests that were waiting")


class LeaseClockCheck(StepCheck):
    """With lease reads, checks that a leader's core knows the time before it releases reads."""

    def start(self) -> None:
        self._reported = self.probe.local_time()
        if self.node.config.lease_reads:
            intercept(self.probe.core, "tick", self._tick)
            intercept(self.probe.core, "ready", self._ready)

    def _tick(self, tick: Callable[[int], None], intervals: int = 1) -> None:
        self._reported += intervals * self.interval
        tick(intervals)

    def _ready(self, ready: Callable[[], Any]) -> Any:
        behind = self.probe.local_time() - self._reported
        if behind > self.interval + ROUNDING_SECONDS and self.node.is_leader():
            self.fail(ROUND, f"relies on its leader lease by a clock that is {behind:.3f} s behind")
        return ready()


class BadDiskCheck(StepCheck):
    """Checks that a leader tries to transfer its leadership when its disk is full, or stalls alone."""

    def start(self) -> None:
        self._ticked_at = self._tried_at = -inf
        self._begin(term=0)
        intercept(self.probe.transfer, "transfer_to", self._transfer_to)
        self.probe.around_append(self._append)

    def _begin(self, term: int) -> None:
        self._term = term
        self._full_ticks = self._stalled_ticks = 0
        self._last_indexes: deque[int] = deque([0], maxlen=PROMPT_TICKS)
        self._are_prompt = True  # throughout this term

    def _transfer_to(self, transfer_to: Callable[[int], None], target: int) -> None:
        self._tried_at = self.probe.local_time()
        transfer_to(target)

    def _append(self, append: Callable[[Any], Any], delta: Any) -> Any:
        self._stalled_ticks = 0
        return append(delta)

    def ticked(self) -> None:
        """Fail a leader whose disk has been bad for too long, and that has not tried a transfer lately.

        A disk is bad if it is full, or if it has stalled while the followers are *prompt*: throughout this
        term, a majority has acknowledged each entry within ``PROMPT_TICKS``.
        """
        now, status = self.probe.local_time(), self.node.status()
        gap, self._ticked_at = now - self._ticked_at, now
        if status.role is not Role.LEADER or len(status.configuration.voters) < 2:
            self._term = 0
            return
        if status.term != self._term:
            self._begin(status.term)
        is_late_tick = gap >= 1.5 * self.interval
        if is_late_tick:
            self._are_prompt = False  # ticks no longer measure the followers' latency
        self._count(status)
        election_ticks = self.node.config.election_ticks
        retry_seconds = (transfer.RETRY_TIMEOUTS * election_ticks + SLACK_TICKS) * self.interval
        may_retry = now - self._tried_at > retry_seconds
        if self._full_ticks > election_ticks + SLACK_TICKS and may_retry:
            self.fail(BAD_DISK, "keeps its leadership although its disk is full")
        follower_ticks = PROMPT_TICKS + 1  # the longest that a prompt follower takes
        allowed_ticks = max(election_ticks, transfer.STALL_RATIO * follower_ticks) + SLACK_TICKS
        followers_are_faster = self._are_prompt and follower_ticks < election_ticks
        # ``applies`` returns the condition, and counts how often this check is in force.
        applies = self.world.applies(BAD_DISK, may_retry and followers_are_faster)
        if applies and self._stalled_ticks > allowed_ticks:
            self.fail(BAD_DISK, "keeps its leadership although only its own disk has stalled")

    def _count(self, status: Status) -> None:
        """Count the consecutive ticks in which the disk is full, or lags behind a majority of followers."""
        # The highest index that a majority of the voters have acknowledged to the leader.
        acknowledged = acknowledged_by_majority(
            status.configuration.voters,
            lambda voter: status.peers[voter].match_index if voter in status.peers else 0,
        )
        if acknowledged < self._last_indexes[0]:  # the log's end of PROMPT_TICKS ago
            self._are_prompt = False
        self._last_indexes.append(status.log.last_index)
        is_stalled = self.probe.is_saving and acknowledged > status.durable_index
        self._stalled_ticks = self._stalled_ticks + 1 if is_stalled else 0
        self._full_ticks = 0 if self.node.wal.has_space else self._full_ticks + 1


class RefusalCheck(StepCheck):
    """Checks that a member with a wiped disk stops once a majority of the voters have refused it."""

    for_wiped = True

    def start(self) -> None:
        self._refusals: dict[int, Refusal | None] = {}
        intercept(self.node.peer_gate, "refused_by", self._refused_by)

    def _refused_by(self, refused_by: Callable[..., None], peer: int, refusal: Refusal | None) -> None:
        self._refusals[peer] = refusal
        refused_by(peer, refusal)

    def ticked(self) -> None:
        node, refusing = self.node, [peer for peer, refusal in self._refusals.items() if refusal]
        if refusing and not node.has_leader and is_majority(node.status().configuration.voters, refusing):
            self.fail(WIPED, "keeps running although a majority of the voters have refused it")


class VotingRuleCheck(StepCheck):
    """Checks that only the sponsor counts the vote of an open seat, which a wiped member could have taken.

    A voter has an *open seat* until the log has its storage id. The *sponsor* is the last leader that has
    committed an entry of its own term.
    """

    def start(self) -> None:
        self._is_sponsor = False
        intercept(self.probe.core, "step", self._step)

    def applied(self, entry: Entry) -> None:
        if self.world.observer.ledger.leaders.get(entry.term) != self.member.number:
            self._is_sponsor = False
        elif self.node.is_leader():
            self._is_sponsor = True

    def _step(self, step: Callable[[Message], None], message: Message) -> None:
        """Pass a message on to the core. Fail if it is a vote that the member should have dropped."""
        is_vote = isinstance(message, PreVoteReply | RequestVoteReply) and message.granted
        if is_vote and not self.world.failures and not self._may_count(message.source):
            problem = f"counted the vote of n{message.source}, whose storage id is not in its log"
            self.fail(VOTING, problem, members=(message.source,))
        step(message)

    def _may_count(self, voter: int) -> bool:
        """Return whether this member may count the vote of ``voter``.

        As a rule, its log must name the voter's storage id (the id of its data directory), in an applied or
        an unapplied entry. The *sponsor*, the last leader to commit an entry of its own term, is exempt. So
        are clusters of up to two voters, and those whose feature level predates the rule.
        """
        status, cluster = self.node.status(), history_of(self.world).states[self.probe.index].cluster
        voters, log = status.configuration.voters, status.log
        if voter in cluster.storage_ids or voter not in voters:
            return True
        if self._is_sponsor or cluster.level < WITH_NAMED_VOTERS or len(voters) <= 2:
            return True
        first_unapplied = self.probe.index + 1
        if log.first_index > first_unapplied:
            return True  # the storage id may be in a snapshot that is being installed
        unapplied = log.slice(first_unapplied, log.last_index) if first_unapplied <= log.last_index else ()
        records = [cluster_record_in(entry.data) for entry in unapplied if entry.kind == EntryKind.COMMAND]
        return any(isinstance(record, RecordStorage) and record.member == voter for record in records)


class PeerCheck(StepCheck):
    """Checks that the transport has each peer's current URLs. The simulated network itself needs none."""

    def ticking(self) -> None:
        """Check the peers' URLs, unless a membership change is in the log but not applied yet."""
        status = self.node.status()
        is_configuration_applied = status.configuration_index <= self.probe.index
        if self.world.applies(PEERS, is_configuration_applied):
            for peer in self.node.machine.membership.members():
                urls = self.probe.peer_urls.get(peer.id)
                if peer.id != status.node_id and urls != peer.peer_urls:
                    self.fail(PEERS, f"connects to n{peer.id} at {urls or 'no URL'}, not at {peer.peer_urls}")


class StormCheck(StepCheck):
    """Ends a message storm, in which simulated time would barely advance."""

    _count = 0  # messages since the last tick

    def ticked(self) -> None:
        self._count = 0

    def received(self, message: Message) -> None:
        self._count += 1
        limit = MAX_MESSAGES + MAX_MESSAGES_PER_OPERATION * len(self.world.scenario.operations)
        if self._count > limit and self.is_own_core:
            problem = f"received over {limit} messages in one tick, the last a {type(message).__name__}"
            self.fail(STORM, problem)
            raise CheckFailed(STORM, problem)  # stops the member, and with it the storm


def check_records(world: World, members: Sequence[Member]) -> None:
    """Check that a cluster that has been stable for a while has recorded its healthy ``members``."""
    healthy = {member.number for member in members}
    for member in members:
        if (node := member.node) is not None and (missing := _missing_record(member, node, healthy)):
            world.fail(
                RECORDS,
                f"{member.name} is healthy, but the cluster has not recorded {missing}",
                members=(member.number,),
            )


def _missing_record(member: Member, node: Node, healthy: set[int]) -> str:
    """Name what a member's state should have recorded by now but has not, or return ""."""
    machine = node.machine
    listed = {info.id: info for info in machine.membership.members()}
    reaches_all = all(node.connected_for(peer) is not None for peer in listed if peer != member.number)
    can_raise_level = node.is_leader() and set(listed) == healthy and reaches_all
    if machine.level.number < SUPPORTED_LEVEL and can_raise_level:
        return f"feature level {SUPPORTED_LEVEL}, which all members support"
    if machine.level.number >= WITH_STORAGE_IDS and machine.storage_ids.of(member.number) is None:
        return "its storage id, so a wipe of its disk would go unnoticed"
    if member.number not in listed or listed[member.number].name != member.name:
        return "its name and client URLs"
    return ""

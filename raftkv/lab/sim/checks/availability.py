"""Checks that a healthy quorum is available, at any time of a run and whatever happens to the other members.

The checks sample the members a few times per simulated second. Each demands something only after the members
and links that it concerns have been healthy (see ``health``) for longer than any retry of a correct member
takes. A cluster that is merely slow, because its limits are small, passes: replication must advance, and only
requests to a member that keeps up have a deadline.

Raft itself can miss the limit on elections under a harsh script. For example, a member whose clock runs three
times as fast, and which gets no answers, can keep winning the others' votes and so reset their timers.
"""

from collections import Counter, deque
from collections.abc import Collection
from dataclasses import dataclass
from math import ceil, inf

from raftkv.errors import (
    NodeStopped,
    NoLeader,
    NoSpace,
    NotCaughtUp,
    NotLeader,
    RequestTimedOut,
    TooManyRequests,
)
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.checks.health import Health
from raftkv.lab.sim.checks.steps.leases import LeaseChecks
from raftkv.lab.sim.checks.steps.starting import Starts
from raftkv.lab.sim.scenario import Fault, member_name
from raftkv.lab.sim.world.calls import ApiCall, ClientStream
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.members import MAX_DRIFT, NOT_HEALED, Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import NO_NODE, EntryKind, Message, Part, Role, Status
from raftkv.raft.messages import InstallSnapshot, PreVoteReply, TimeoutNow
from raftkv.raft.quorum import is_majority
from raftkv.schema.kv import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from raftkv.schema.maintenance import AlarmType
from raftkv.server.node.node import Node
from raftkv.server.state.commands import Command, decode_command

SAMPLE_SECONDS = 0.25

REQUIRED_PARTS = frozenset({Part.PRE_VOTE, Part.CHECK_QUORUM, Part.FORWARDING, Part.READ_INDEX})
"""A core without these parts may be disrupted by a minority or reject requests, so nothing is checked."""

# The following bounds are in election timeouts. Beyond each, the run fails.

ELECTION_TIMEOUTS = 10
"""For a healthy quorum to find a leader or at least to enter a new term, since a vote may be split."""

SPLIT_VOTE_TIMEOUTS = 30
"""For a healthy quorum to find a leader, however many terms that takes."""

SETTLE_TIMEOUTS = 3
"""After this long with a healthy quorum of followers, a leader is *established* and must stay."""

STEP_DOWN_TIMEOUTS = 4
"""For a leader that hears from no majority to step down. CheckQuorum takes up to two."""

TRANSFER_TIMEOUTS = 3
"""For a leadership transfer to complete or be aborted, which takes one."""

STALL_TIMEOUTS = 5
"""For a commit index or a follower that is behind to advance."""

SNAPSHOT_TIMEOUTS = 13
"""The same for a follower that needs a snapshot. A lost offer is repeated after ten."""

REQUEST_TIMEOUTS = 4
"""For a request to a member of an established leader. A lost proposal is resubmitted after two."""

FETCH_BACKOFF_SECONDS = 11.0
"""Seconds added while a follower is fetching a snapshot: it backs off for ten after a full disk."""

SLACK_SECONDS = 1.0
"""Seconds added to the bounds on requests, for sampling, clock drift and the disks."""

SLOW_CLOCK_FACTOR = 1.2
"""Factor by which a timeout may last longer, since a healthy member's clock may be slow."""

MAX_LAG_SAMPLES = 3
"""A member *keeps up* if it has applied all entries that the leader had this many samples ago.

The number grows with an election timeout above one second, as the delays that count as healthy do.
"""

MAX_IDLE_REJECTIONS = 2
"""Requests per run that an idle member may reject as too many: a peer's proposal can arrive in between."""

DROPPING_LIMITS = ("uncommitted-bytes", "unwritten-bytes", "in-flight-txn-cost")
"""Scenario options with which a healthy leader may drop or delay a write repeatedly."""

WRITES = (PutRequest, DeleteRangeRequest, TxnRequest, LeaseGrantRequest, LeaseRevokeRequest)

RESUBMITTED = (*WRITES, RangeRequest)
"""Requests that must complete under a new leader, even if they were sent before it was elected."""

WAITS: dict[type, int] = {
    **dict.fromkeys((PutRequest, LeaseGrantRequest, LeaseRevokeRequest), 1),
    **dict.fromkeys((DeleteRangeRequest, RangeRequest, TxnRequest), 2),
    **dict.fromkeys((LeaseKeepAliveRequest, LeaseTimeToLiveRequest), 3),
}
"""The requests that are checked, and how many request timeouts each may take even without a quorum."""


@dataclass(slots=True)
class _Request:
    """A request in flight. ``alone`` means that its member had no other proposal or unapplied entry.

    ``lease_expired`` is set for a keepalive that may have found its lease expired at the leader.
    """

    member: Member
    node: Node
    stream: ClientStream
    kind: type
    begun: float
    alone: bool
    may_wait_at_gate: bool
    lease_expired: bool = False


@dataclass(slots=True)
class _Leadership:
    """The leader of one term, and since when each member has followed it and has kept up with it."""

    number: int
    term: int
    node: Node
    follows_since: dict[int, float]
    keeps_up_since: dict[int, float]
    last_indexes: deque[int]  # of the leader's log at the latest samples, oldest first
    counted: bool = False  # for the coverage mark "healthy quorum during a fault"


def promises_availability(parts: Collection[Part]) -> bool:
    """Return whether these checks apply to a core with the given parts."""
    return all(part in parts for part in REQUIRED_PARTS)


class LostOffers(Listener):
    """The members whose last InstallSnapshot has not arrived, although they were running when it was sent."""

    def __init__(self, world: World) -> None:
        self._members = world.members
        self.targets: set[int] = set()

    def sent(self, message: Message) -> None:
        if type(message) is InstallSnapshot and (target := self._members.get(message.target)) and target.node:
            self.targets.add(message.target)

    def arrived(self, message: Message) -> None:
        if type(message) is InstallSnapshot:
            self.targets.discard(message.target)


class Availability(Listener):
    """The availability checks of one run."""

    def __init__(self, world: World, health: Health) -> None:
        self._world = world
        self._health = health
        self._timeout = self._health.timeout
        self._leadership: _Leadership | None = None
        self._unchanged: dict[object, tuple[object, float]] = {}  # see ``_since``
        self._stall_bounds: dict[int, float] = {}  # by member: the seconds allowed for its current stall
        self._requests: dict[ApiCall, _Request] = {}
        self._heard: dict[tuple[int, int], float] = {}  # by source and target: the last message's arrival
        self._pre_voted: dict[int, float] = {}  # by term: when the first pre-vote for it was granted
        self._timeout_now: dict[int, float] = {}  # by term: when the first TimeoutNow was sent
        self._transfer_requested = -inf
        self._corrupt_at = -inf  # the last sample at which the leader had the CORRUPT alarm
        self._idle_rejections = 0
        self._streams: Counter[Node | None] = Counter()
        self._may_drop_writes = any(name in world.scenario.options for name in DROPPING_LIMITS)
        world.loop.call_world_at(SAMPLE_SECONDS, self._sample)

    # ---------------------------------------------------------------- observing

    def serving(self, member: Member, stream: ClientStream) -> None:
        """Note that a member begins to serve a call: count a stream, or follow a unary request.

        Only the kinds of request in ``WAITS`` are followed, for the checks of their deadlines and errors.
        """
        kind, node = type(stream.call.request), member.node
        if not stream.is_unary:
            self._streams[node] += 1
        elif kind in WAITS and node is not None:
            # A request is *alone* if its member has no other call, waiting proposal or unapplied entry.
            is_idle = not node.waiting and node.status().log.last_index == node.applied_index
            # Under a quota, history that waits to be freed is a reason to reject a write, too.
            is_freeing = node.machine.settled_size_bytes < node.machine.size_bytes
            if is_freeing and node.config.quota_backend_bytes > 0:
                is_idle = False
            alone = is_idle and self._calls_at(member) == 1
            may_wait_at_gate = self._world.get(Starts).is_catching_up(member.number)
            self._requests[stream.call] = _Request(
                member, node, stream, kind, self._world.loop.now, alone, may_wait_at_gate
            )

    def served(self, member: Member, stream: ClientStream) -> None:
        if not stream.is_unary:
            self._streams[member.node] -= 1

    def _calls_at(self, member: Member) -> int:
        """Return the number of a member's open calls, without streams, which propose nothing."""
        return len(member.running.requests) - self._streams[member.node] if member.running else 0

    def injected(self, fault: Fault) -> None:
        if fault.kind in ("transfer", "move-leader"):
            self._transfer_requested = self._world.loop.now

    def sent(self, message: Message) -> None:
        if type(message) is PreVoteReply and message.granted:
            self._pre_voted.setdefault(message.term, self._world.loop.now)
        elif type(message) is TimeoutNow:
            self._timeout_now.setdefault(message.term, self._world.loop.now)

    def arrived(self, message: Message) -> None:
        self._heard[message.source, message.target] = self._world.loop.now

    def _sample(self) -> None:
        """Run all checks on the members' current statuses, and schedule the next sample."""
        world = self._world
        self._health.update()
        states = {
            number: member.node.status()
            for number, member in world.members.items()
            if member.node is not None
        }
        self._check_not_deposed(states)
        self._follow_leader(states)
        self._check_election(states)
        for state in states.values():
            self._check_leader(state)
        self._check_replication(states)
        self._check_requests()
        if world.healed_at is None:
            self._count_in_force()
        if not world.failures:
            world.loop.call_world_at(world.loop.now + SAMPLE_SECONDS, self._sample)

    def _count_in_force(self) -> None:
        """Count, for the campaign's summary, whether the checks that need an established leader apply now.

        A leader is *established* once a healthy quorum has followed it for ``SETTLE_TIMEOUTS``.
        """
        since, leadership = self._world.loop.now - SETTLE_TIMEOUTS * self._timeout, self._leadership
        is_established = leadership is not None and self._followers(leadership, since)
        if self._world.applies("availability", is_established):
            self._world.applies("deadline of writes", not self._may_drop_writes)

    def _since(self, subject: object, value: object) -> float:
        """Return the time since which every sample has had this value for ``subject``."""
        now = self._world.loop.now
        last_value, since = self._unchanged.setdefault(subject, (value, now))
        if last_value == value:
            return since
        self._unchanged[subject] = value, now
        return now

    def _follow_leader(self, states: dict[int, Status]) -> None:
        """Record the leader with the highest term, and which members follow it and keep up with it."""
        now = self._world.loop.now
        terms = [(state.term, number) for number, state in states.items() if state.role is Role.LEADER]
        term, number = max(terms, default=(0, NO_NODE))
        if number == NO_NODE or (node := self._world.members[number].node) is None:
            self._leadership = None
            return
        leadership = self._leadership
        if leadership is None or (leadership.node, leadership.term) != (node, term):
            leadership = self._leadership = _Leadership(
                number,
                term,
                node,
                follows_since={},
                keeps_up_since={},
                last_indexes=deque(maxlen=ceil(MAX_LAG_SAMPLES * max(1.0, self._timeout)) + 1),
            )
        if node.machine.alarms.raised(AlarmType.CORRUPT):
            self._corrupt_at = now
        leadership.last_indexes.append(states[number].log.last_index)
        members = states[number].configuration.members
        following = [peer for peer in members if peer in states and _follows(states[peer], leadership)]
        # A member keeps up if it has applied the log that the leader had at the oldest sample kept.
        keeping_up = [peer for peer in following if states[peer].applied_index >= leadership.last_indexes[0]]
        leadership.follows_since = {peer: leadership.follows_since.get(peer, now) for peer in following}
        leadership.keeps_up_since = {peer: leadership.keeps_up_since.get(peer, now) for peer in keeping_up}
        self._mark_quorum_during_fault(leadership, members)

    def _mark_quorum_during_fault(self, leadership: _Leadership, members: Collection[int]) -> None:
        """Count the coverage mark "healthy quorum during a fault", at most once per leadership.

        It needs a leader whose quorum has been healthy for a while, and a member or link that is faulty now.
        """
        world, now = self._world, self._world.loop.now
        if leadership.counted or any(member.gone == NOT_HEALED for member in world.members.values()):
            return
        is_established = self._followers(leadership, since=now - SETTLE_TIMEOUTS * self._timeout)
        # ``pair_since`` is when the last fault of the two or of their link ends: now or later if it lasts.
        has_fault = any(self._health.pair_since(leadership.number, peer) >= now for peer in members)
        if is_established and has_fault:
            leadership.counted = True
            world.hit("healthy quorum during a fault")

    def _followers(self, leadership: _Leadership, since: float) -> list[int]:
        """Return the leader and its healthy followers, if they have been a quorum since ``since``."""
        health = self._health
        found = [
            number
            for number, begun in leadership.follows_since.items()
            if max(begun, health.pair_since(leadership.number, number)) <= since
        ]
        is_stable = leadership.number in found and health.reconfigured_at <= since
        return found if is_stable and health.is_quorum(found) else []

    # ---------------------------------------------------------------- leaders

    def _check_election(self, states: dict[int, Status]) -> None:
        """Check that a healthy quorum without a leader soon enters a new term, and finally elects one."""
        now = self._world.loop.now
        leaderless_since, term_since = {}, {}
        for number, state in states.items():
            is_led = state.leader in states and states[state.leader].role is Role.LEADER
            # ``now`` differs at every sample, so it restarts the time.
            leaderless_since[number] = self._since(("leaderless", number), now if is_led else None)
            term_since[number] = self._since(("term", number), state.term)
        # The short deadline: for members that have neither found a leader nor entered a new term.
        start = now - ELECTION_TIMEOUTS * self._timeout
        stuck_in_term = {
            number for number in states if max(leaderless_since[number], term_since[number]) <= start
        }
        if stuck_in_term and self._fail_if_quorum_is_stuck(stuck_in_term, start, states):
            return
        # The long deadline: for members without a leader, however many terms they have tried.
        start = now - SPLIT_VOTE_TIMEOUTS * self._timeout
        if leaderless := {number for number in states if leaderless_since[number] <= start}:
            self._fail_if_quorum_is_stuck(leaderless, start, states)

    def _fail_if_quorum_is_stuck(self, stuck: set[int], start: float, states: dict[int, Status]) -> bool:
        """Fail the run, and return True, if ``stuck`` includes a quorum that was healthy since ``start``.

        A leader that only a part of the quorum can reach may stay, so all of its members must be stuck.
        """
        for quorum in self._health.quorums(start):
            if stuck.issuperset(quorum):
                roles = [
                    f"n{number} is {states[number].role.value} in term {states[number].term}"
                    for number in quorum
                ]
                seconds = self._world.loop.now - start
                detail = f"a healthy quorum has had no leader for {seconds:g} s: {'; '.join(roles)}"
                rivals = self._fast_rivals(quorum, start, states)
                for rival in rivals:
                    detail += (
                        f". {rival.name}, whose clock runs {rival.drift:g} times as fast, times out first "
                        "and wins their votes, but faults keep it from leading. Each vote resets the voter's "
                        "timer, so Raft itself cannot make progress while these faults last"
                    )
                members = (*quorum, *(rival.number for rival in rivals))
                self._world.fail("liveness of elections", detail, members=members)
                return True
        return False

    def _fast_rivals(self, quorum: Collection[int], start: float, states: dict[int, Status]) -> list[Member]:
        """Return the members with a fast clock that have a vote of the quorum, in a term since ``start``."""
        votes = {states[one].vote for one in quorum if self._since(("term", one), states[one].term) > start}
        members = self._world.members
        return [
            member for number, member in members.items() if number in votes and member.drift > 1 + MAX_DRIFT
        ]

    def _check_not_deposed(self, states: dict[int, Status]) -> None:
        """Check that an established leader stays, unless an election was prepared before or requested."""
        leadership = self._leadership
        if leadership is None or (state := states.get(leadership.number)) is None:
            return
        if state.role is Role.LEADER and state.term == leadership.term:
            return
        start = self._world.loop.now - SETTLE_TIMEOUTS * self._timeout - SAMPLE_SECONDS
        followers = self._followers(leadership, start)
        # A pre-vote or a TimeoutNow from before the healthy period may still arrive and start an election.
        old_pre_vote = any(at <= start and term > leadership.term for term, at in self._pre_voted.items())
        old_transfer = any(at <= start and term >= leadership.term for term, at in self._timeout_now.items())
        is_requested = self._transfer_requested >= start - TRANSFER_TIMEOUTS * self._timeout
        is_voter = leadership.number in state.configuration.voters
        if followers and is_voter and not (old_pre_vote or old_transfer or is_requested):
            self._world.fail(
                "disruption",
                f"n{leadership.number} lost its leadership of term {leadership.term}, although "
                f"{_names(followers)} were a healthy quorum and no transfer was requested",
                members=(leadership.number,),
            )

    def _check_leader(self, state: Status) -> None:
        """Check that a leader without a quorum steps down, and that a stuck transfer is aborted."""
        now, number = self._world.loop.now, state.node_id
        leads_since = self._since(("leads", number), (state.role, state.term, state.configuration))
        transfers_since = self._since(("transfer", number), (state.term, state.transferee))
        if state.role is not Role.LEADER:
            return
        healthy_since = self._health.member_since(number)
        start = now - STEP_DOWN_TIMEOUTS * self._timeout
        if max(leads_since, healthy_since) <= start:
            voters = state.configuration.voters
            heard = [
                peer for peer in voters if peer == number or self._heard.get((peer, number), 0.0) > start
            ]
            if not is_majority(voters, heard):
                silent = [peer for peer in voters if peer not in heard]
                self._world.fail(
                    "liveness of step-down",
                    f"n{number} is still the leader of term {state.term}, although it has received nothing "
                    f"from {_names(silent)} for {now - start:g} s",
                    members=(number,),
                )
        start = now - TRANSFER_TIMEOUTS * self._timeout
        is_overdue = max(transfers_since, healthy_since, self._transfer_requested) <= start
        if state.transferee != NO_NODE and is_overdue:
            self._world.fail(
                "liveness of transfers",
                f"n{number} has been transferring its leadership of term {state.term} to "
                f"n{state.transferee} for {now - start:g} s, and accepts no writes meanwhile",
                members=(number, state.transferee),
            )

    # ---------------------------------------------------------------- replication

    def _check_replication(self, states: dict[int, Status]) -> None:
        """Check that each healthy member that the leader reaches advances, and the commit index too."""
        if (leadership := self._leadership) is None:
            return
        leader = states[leadership.number]
        behind = []
        for number in leader.configuration.members:
            if (state := states.get(number)) is None:
                continue
            if state.durable_index < leader.log.last_index or state.applied_index < leader.commit_index:
                behind.append(number)
            if (seconds := self._stalled_for(leader, state, is_behind=number in behind)) is not None:
                self._world.fail(
                    "liveness of replication",
                    f"n{number} is healthy and connected to the leader n{leader.node_id} of term "
                    f"{leader.term}, but has been stuck at applied index {state.applied_index} for "
                    f"{seconds:g} s; the leader's commit index is {leader.commit_index}",
                    members=(number, leader.node_id),
                )
        self._check_commit_advances(leadership, states, behind)

    def _check_commit_advances(
        self, leadership: _Leadership, states: dict[int, Status], behind: list[int]
    ) -> None:
        """Check that a leader commits its next entry once a healthy quorum has held it for a while.

        ``behind`` lists the members that lack some of the leader's log or have not applied all that it has
        committed.
        """
        now, leader = self._world.loop.now, states[leadership.number]
        next_index = leader.commit_index + 1
        has_uncommitted = next_index <= leader.log.last_index
        stalled_since = self._since("commit", (leader.term, leader.commit_index, has_uncommitted))
        start = now - STALL_TIMEOUTS * self._timeout
        if not has_uncommitted or stalled_since > start:
            return
        # An entry of an earlier term is committed only with a later one, so then only a whole log counts.
        holders = [
            number
            for number in self._followers(leadership, start)
            if states[number].log.term(next_index) == leader.term or number not in behind
        ]
        held_since = self._since("holders", (stalled_since, holders))
        if self._health.is_quorum(holders) and held_since <= now - SLACK_SECONDS - self._timeout:
            self._world.fail(
                "liveness of replication",
                f"n{leader.node_id} leads the healthy quorum {_names(holders)} in term {leader.term}, "
                f"but has not committed entry {next_index} for {now - stalled_since:g} s",
                members=(leader.node_id,),
                log_index=next_index,
            )

    def _stalled_for(self, leader: Status, state: Status, *, is_behind: bool) -> float | None:
        """Return the seconds for which a member that is behind has made no progress, or None if tolerable.

        Progress is any change of ``position``. Time counts only since the last fault of the member, the
        leader or their link, and since the last change of the voters.
        """
        now, number = self._world.loop.now, state.node_id
        node, peer = self._world.members[number].node, leader.peers.get(number)
        assert node is not None, f"n{number} has a status"
        is_fetching = node.installer.fetcher.is_fetching
        # A fetched snapshot chunk, or a probe at another index, counts as progress too.
        chunks = self._world.network.counts["chunks"] if is_fetching else 0
        probed_index = peer.next_index if peer is not None and peer.state == "probe" else 0
        position = (leader.term, state.applied_index, state.durable_index, is_behind, chunks, probed_index)
        since = self._since(("position", number), position)
        bound = self._allowed_stall_seconds(leader, number, is_fetching=is_fetching)
        if since < now:  # the same stall goes on, and keeps the longest bound that it has had
            bound = max(bound, self._stall_bounds[number])
        self._stall_bounds[number] = bound
        since = max(since, self._health.pair_since(leader.node_id, number), self._health.reconfigured_at)
        return round(now - since, 1) if is_behind and now - since > bound else None

    def _allowed_stall_seconds(self, leader: Status, number: int, *, is_fetching: bool) -> float:
        """Return for how long a member may make no progress. That is longer if it needs a snapshot."""
        if is_fetching:
            return SNAPSHOT_TIMEOUTS * self._timeout + SLACK_SECONDS + FETCH_BACKOFF_SECONDS
        peer = leader.peers.get(number)
        if peer is not None and (peer.state == "snapshot" or peer.next_index < leader.log.first_index):
            return SNAPSHOT_TIMEOUTS * self._timeout + SLACK_SECONDS
        return STALL_TIMEOUTS * self._timeout + SLACK_SECONDS

    # ---------------------------------------------------------------- requests

    def _check_requests(self) -> None:
        """Check the errors of the requests that have ended, and the age of those that are still open."""
        requests, self._requests = self._requests, {}
        for call, request in requests.items():
            if request.member.node is not request.node:
                continue  # its member has stopped since
            if request.kind is LeaseKeepAliveRequest and self._may_find_expired(request, call.request.ID):
                request.lease_expired = True
            has_ended = call.clock_after is not None
            if has_ended:
                self._check_error(request, call)
            else:
                self._requests[call] = request
                self._check_not_overdue(request, call)
        self._check_leaks()

    def _may_find_expired(self, request: _Request, lease: int) -> bool:
        """Return whether the leader's lease has expired, and its keepalive may not have arrived before."""
        leader = self._leadership
        if leader is None or lease not in leader.node.machine.leases:
            return False
        is_due = self._world.loop.now - request.begun > self._timeout + SLACK_SECONDS
        if is_due and self._serving_leader(request.member, request.begun - SETTLE_TIMEOUTS * self._timeout):
            return False
        timers = self._world.get(LeaseChecks).get(leader.number)
        return timers is not None and timers.is_due(lease)

    def _check_not_overdue(self, request: _Request, call: ApiCall) -> None:
        """Check the two deadlines of a request that is still open.

        A member in a stable leader's healthy quorum must answer within ``bound``. Any healthy member, even
        without a quorum, must at least report a timeout within ``limit``.
        """
        now, member, node = self._world.loop.now, request.member, request.node
        bound = REQUEST_TIMEOUTS * self._timeout + SLACK_SECONDS
        if now - request.begun <= bound:
            return
        problem = f"{member.name} has not answered a {request.kind.__name__} from {request.begun:.3f} s"
        # A request that is not resubmitted has a deadline only if the leader was established before it.
        start = (
            now - bound if request.kind in RESUBMITTED else request.begun - SETTLE_TIMEOUTS * self._timeout
        )
        if self._has_deadline(request) and (leader := self._serving_leader(member, start)):
            cause = f"although it has been part of the healthy quorum of {leader} for {bound:g} s"
            self._world.fail("liveness of requests", f"{problem}, {cause}", **call.facts())
        # The number of request timeouts that this kind of request may take.
        waits = WAITS[request.kind]
        if request.may_wait_at_gate:
            waits += 1  # the member first waits until it has caught up
        if node.machine.auth.enabled:
            waits += 2 if call.metadata.token else 1  # a new token and a denial each need a read barrier
        limit = waits * node.config.request_timeout * SLOW_CLOCK_FACTOR + SLACK_SECONDS
        if now - max(request.begun, self._health.member_since(member.number)) > limit:
            self._world.fail("liveness of requests", f"{problem}, not even with a timeout", **call.facts())

    def _has_deadline(self, request: _Request) -> bool:
        """Return whether a healthy quorum must complete a request, in spite of the scenario's limits."""
        if request.lease_expired and request.begun <= self._corrupt_at:
            return False  # it waits for a revocation, which that alarm forbids
        if request.kind is LeaseKeepAliveRequest and "revokes-per-check" in self._world.scenario.options:
            return False  # it may wait for a revocation, which has to wait its turn
        # A keepalive is a write if it has to clear a checkpoint.
        return request.kind in (RangeRequest, LeaseTimeToLiveRequest) or not self._may_drop_writes

    def _check_error(self, request: _Request, call: ApiCall) -> None:
        """Check that a member of an established leader has not ended a request as unavailable or timed out.

        A leader is *established* once a healthy quorum has followed it for ``SETTLE_TIMEOUTS``.
        """
        error = call.answer
        is_unavailable = isinstance(error, NoLeader | NotLeader | NodeStopped | NoSpace)
        if isinstance(error, RequestTimedOut | NotCaughtUp):  # a wait at the gate ends as a read does
            may_have_lost_result = request.kind in WRITES and (
                self._has_skipped_entry(request.stream) or self._has_left_window(call)
            )
            is_unavailable = self._has_deadline(request) and not may_have_lost_result
        # The member had no other work. A few such rejections pass, as a peer's proposal may come in between.
        if isinstance(error, TooManyRequests) and request.alone:
            self._idle_rejections += 1
            is_unavailable = self._idle_rejections > MAX_IDLE_REJECTIONS
        if is_unavailable:
            start = request.begun - SETTLE_TIMEOUTS * self._timeout - SLACK_SECONDS
            if leader := self._serving_leader(request.member, start):
                self._world.fail(
                    "liveness of requests",
                    f"{request.member.name} rejected a {request.kind.__name__} from {request.begun:.3f} s "
                    f"({error}), although it was part of the healthy quorum of {leader}",
                    **call.facts(),
                )

    def _has_skipped_entry(self, stream: ClientStream) -> bool:
        """Return whether a snapshot that the member installed during a write contains that write's entry.

        The member then never learns the result.
        """
        call, writes = stream.call, history_of(self._world).writes
        skipped = (index for indexes in stream.skipped_entries for index in indexes if index > call.floor)
        return any(_is_command_of(call, writes[index].command) for index in skipped if index in writes)

    def _has_left_window(self, call: ApiCall) -> bool:
        """Return whether later writes moved the scenario's small deduplication window past a write.

        Its entry then counts as a duplicate, and the member cannot tell whether an earlier copy took effect.
        The window's size comes from the scenario, and the order of the entries from the committed log.
        """
        if (window := self._world.scenario.options.get("dedup-window")) is None:
            return False
        history = history_of(self._world)
        for entry in history.entries[call.floor : call.after]:  # those applied during the call
            if entry.kind == EntryKind.COMMAND and _is_command_of(
                call, command := decode_command(entry.data)
            ):
                since_call = range(call.floor + 1, entry.index)
                if history.request_ids.is_overtaken(command.request_id, int(window), since_call):
                    return True
        return False

    def _serving_leader(self, member: Member, since: float) -> str:
        """Name the leader under which a member has been able to serve since ``since``, or return ""."""
        leadership = self._leadership
        if leadership is None or member.number not in self._followers(leadership, since):
            return ""
        if self._transfer_requested + TRANSFER_TIMEOUTS * self._timeout > since:
            return ""  # a requested transfer may have blocked writes
        for number in (member.number, leadership.number):
            if leadership.keeps_up_since.get(number, inf) > since:
                return ""  # it has lagged in applying the log
        return f"n{leadership.number} in term {leadership.term}"

    def _check_leaks(self) -> None:
        """Check that no member has more waiters than open calls for longer than a request can take.

        A *waiter* is the member's record of a proposal that awaits its result, so a surplus one has leaked.
        """
        now = self._world.loop.now
        for number, member in self._world.members.items():
            if member.running is None or (node := member.node) is None:
                continue
            is_leaking = node.waiting > self._calls_at(member)
            start = now - node.config.request_timeout - SLACK_SECONDS
            # ``now`` differs at every sample, so it restarts the time.
            leaking_since = self._since(("waiters", number), None if is_leaking else now)
            if leaking_since <= start and self._serving_leader(member, start):
                detail = f"{member.name} has had more waiters than requests for {now - start:g} s"
                self._world.fail("bounds", f"{detail}, now {node.waiting}", members=(number,))


def _is_command_of(call: ApiCall, command: Command) -> bool:
    """Return whether a command in the log is what the member of a call proposes for it."""
    if command.request_id.member != call.member:
        return False
    if isinstance(call.request, LeaseGrantRequest):  # the member may choose its id, and raise its TTL
        return isinstance(command.request, LeaseGrantRequest) and call.request.ID in (0, command.request.ID)
    return bool(command.request == call.request)


def _follows(state: Status, leadership: _Leadership) -> bool:
    return (state.leader, state.term) == (leadership.number, leadership.term)


def _names(numbers: Collection[int]) -> str:
    return ", ".join(map(member_name, sorted(numbers)))

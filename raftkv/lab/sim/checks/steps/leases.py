"""Step checks of the lessor: who may renew and expire a lease, and when.

The leases are the model's. Times are read from the leader's own clock, so the bounds are exact whatever its
drift and jumps. The lessor's answers go to ``LeaseAnswers``, with which the model compares what clients got.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.api.model import Lease
from raftkv.lab.sim.api.record import LeaseAnswers
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.checks.steps.reads import Arrival, ReadCheck
from raftkv.lab.sim.world.calls import ApiCall, ClientStream
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.world import World
from raftkv.raft import Entry, EntryKind, Role, Snapshot
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseTimeToLiveRequest
from raftkv.schema.maintenance import AlarmType
from raftkv.server.node.tasks import lessor as lessor_limits
from raftkv.server.state.commands import CheckpointLeases, ExpireLease, decode_command
from raftkv.text.values import plain

EXPIRY = "lease expiry"
RENEWAL = "lease renewal"
OVERDUE = "lease overdue"
CHECKPOINT = "lease checkpoint"

EXPIRY_CHECK_SECONDS = 0.5
"""Seconds between two of the lessor's checks for expired leases."""

RETRY_SECONDS = 3.0
"""Seconds after which the lessor tries again to expire a lease that still exists."""

MAX_LATE_SECONDS = 2.0
"""Seconds after a lease's deadline within which an undisturbed leader must propose its expiry."""

BARRIER_ROUND_TRIPS = 3
"""Round trips that a barrier may take on a slow network, up to half an election timeout, without a stall."""

ROUNDING_SECONDS = 1e-6


@dataclass(slots=True)
class _Timer:
    """A lease's countdown on the leader: it lasts ``seconds`` plus ``grace`` from ``since``."""

    since: float
    seconds: int
    grace: float = 0.0
    healthy_ticks: int = 0  # consecutive, since the last keepalive or attempt to expire a lease
    unsaved_ticks: int = 0  # healthy ones, since the last keepalive or checkpoint
    most_leases: int = 0  # the peak number of leases while this one has waited for a checkpoint
    is_renewing: bool = False  # whether a keepalive has arrived since
    restored: int = 0  # the most seconds that an entry has given it since, by changing its checkpoint
    checkpoint_index: int = 0  # of its last proposed checkpoint
    expired: bool = False
    left: float = 0.0  # the seconds that the lessor gave it at the last tick
    lag: float = 0.0  # the seconds by which its countdown has fallen behind in consecutive healthy ticks


class LeaseChecks(dict[int, "LeaseCheck"]):
    """The check of each member's latest incarnation."""

    def __init__(self, _world: World) -> None:
        super().__init__()

    def only_call(self, request_type: type[Any], lease: int) -> ApiCall | None:
        """Return the one unanswered request of this type about a lease, or None if there are more or none.

        It may be at any member: the leader does not learn which call a forwarded request is for.
        """
        running = (check for check in self.values() if check.probe.incarnation.alive)
        calls = [
            call
            for check in running
            for stream in check.open_streams
            for call in stream.arrived
            if isinstance(call.request, request_type) and lease == call.request.ID and call.ended is None
        ]
        return calls[0] if len(calls) == 1 else None


class LeaseCheck(StepCheck):
    """Keeps its own timers while one incarnation leads, and compares the lessor's decisions with them."""

    def start(self) -> None:
        self._reads, self._machine, lessor = self.other(ReadCheck), self.node.machine, self.node.lessor
        self._answers = self.world.get(LeaseAnswers)
        self._grace = self.node.config.election_timeout / 1000
        self._term = 0  # in which the timers were started
        self._timers: dict[int, _Timer] = {}
        self._leases: dict[int, Lease] = {}
        self._corrupt_ticks = 0  # since the CORRUPT alarm was raised; a round of expiries may still finish
        self._read_leases()
        intercept(lessor, "keep_alive", self._keep_alive)
        intercept(lessor, "keep_alive_batch", self._keep_alive_batch)
        intercept(lessor, "confirm_for_queries", self._confirm_for_queries)
        self._queries: dict[ClientStream, tuple[Arrival, int]] = {}
        self.open_streams: set[ClientStream] = set()
        on(self.probe.connection, "opened", self._opened)
        on(self.probe.connection, "closed", self.open_streams.discard)
        on(self.probe.connection, "responded", self._responded)
        self._checks = self.world.get(LeaseChecks)
        self._checks[self.member.number] = self

    def is_due(self, lease: int) -> bool:
        """Return whether this member, as the leader, may consider a lease expired by now."""
        timer = self._timers.get(lease)
        if timer is None:
            return False
        return timer.expired or self.probe.local_time() >= timer.since + timer.seconds + timer.grace

    def _leading_term(self) -> int:
        status = self.node.status()
        return status.term if status.role is Role.LEADER else 0

    def leader_changed(self, leader: int, term: int) -> None:
        """Drop all timers. A new leader starts one for each lease, with an election timeout of grace."""
        self._term = term if leader == self.node.member_id else 0
        self._timers = {}
        if self._term:
            for number, lease in self._leases.items():
                self._timers[number] = _Timer(self.probe.local_time(), lease.seconds, self._grace)

    def applied(self, entry: Entry) -> None:
        if not self._machine.alarms.raised(AlarmType.CORRUPT):
            self._corrupt_ticks = 0  # the lessor may resume before the next tick
        self._read_leases()

    def installed(self, snapshot: Snapshot) -> None:
        self._read_leases()

    def _read_leases(self) -> None:
        """Take the leases from the model at the applied index, and on a leader update their timers."""
        if self.world.failures:
            return  # the member may be ahead of the committed log
        before, self._leases = self._leases, history_of(self.world).states[self.probe.index].leases
        if not self._term or before == self._leases:
            return
        self._timers = {number: timer for number, timer in self._timers.items() if number in self._leases}
        for number, lease in self._leases.items():
            is_new_grant = number not in before or before[number].index != lease.index
            if is_new_grant:
                self._timers[number] = _Timer(self.probe.local_time(), lease.ttl)
            elif (timer := self._timers.get(number)) is not None:
                # A change of its checkpoint may have given the lease more time than its timer began with.
                timer.restored = max(timer.restored, lease.seconds)
                # A new leader continues from the last checkpoint of its predecessors, which it may apply
                # only after its election. Its own checkpoints do not change what it owes.
                if timer.grace and self.committed.term_at(self.probe.index) != self._term:
                    timer.seconds = lease.seconds

    def refused(self, command: object) -> None:
        """Check a command of the lessor that this member refused to append to its log."""
        if isinstance(command, ExpireLease):
            self.world.hit("lease expiry refused")
            self._attempted(command)
            if self._can_append():
                self.fail(OVERDUE, f"refused to append the expiry of lease {command.id} without cause")
        elif isinstance(command, CheckpointLeases):
            self._check_checkpoints(command)

    def _can_append(self) -> bool:
        """Return whether this member still leads, and has no reason to refuse a proposal."""
        status = self.node.status()
        is_busy = status.transferee or self.probe.index < status.log.last_index
        leads = status.role is Role.LEADER and status.term == self._term
        return leads and self.node.wal.has_space and not is_busy

    def _check_checkpoints(self, command: CheckpointLeases) -> None:
        """Check that a checkpoint holds the time that its lease has left, rounded up. 0 clears one."""
        for checkpoint in command.checkpoints:
            lease, seconds = checkpoint.ID, checkpoint.remaining_TTL
            if not seconds or lease not in self._timers:
                continue
            self._timers[lease].unsaved_ticks = 0
            left = self.node.lessor.seconds_left(lease)
            if not left - ROUNDING_SECONDS <= seconds <= left + 1:
                self.fail(CHECKPOINT, f"saved {seconds} s for lease {lease}, which has {left:.3f} s left")

    def _attempted(self, command: ExpireLease) -> None:
        """Check that the lessor may try to expire a lease now, whether or not the attempt succeeds."""
        # In the alarm's first tick, a round of expiries may still finish.
        if self._corrupt_ticks > 1:
            self.fail(EXPIRY, f"tried to expire lease {command.id}, which the CORRUPT alarm forbids")
        timer = self._timers.get(command.id)
        if timer is None:
            return
        for other in self._timers.values():
            other.healthy_ticks = 0  # the lessor is at work, and limits its rate
        if not timer.expired:
            timer.expired = True
            self._check_not_early(command.id, timer, left=0.0)

    def _check_not_early(self, lease: int, timer: _Timer, left: float) -> None:
        """Check that a lease which expires in ``left`` seconds will have lasted as long as promised."""
        # ``grace`` is the extra time that a new leader gives every lease.
        promised = timer.seconds + timer.grace
        lasts = self.probe.local_time() + max(0.0, left) - timer.since
        if lasts < promised - ROUNDING_SECONDS:
            start = "its election" if timer.grace else "the last grant or renewal"
            self.fail(EXPIRY, f"expires lease {lease} {lasts:.3f} s after {start}, instead of {promised:g} s")

    def proposed(self, command: object) -> None:
        """Check a checkpoint or an expiry that the lessor has just appended to the log."""
        if isinstance(command, CheckpointLeases):
            self._check_checkpoints(command)
            self._check_appended(CHECKPOINT, command)
            for checkpoint in command.checkpoints:
                self._check_grant(CHECKPOINT, checkpoint.ID, command.seen)
                if (timer := self._timers.get(checkpoint.ID)) is not None:
                    timer.checkpoint_index = self.node.status().log.last_index
        elif isinstance(command, ExpireLease):
            self._attempted(command)
            self._check_expiry(command)
            self._check_grant(EXPIRY, command.id, command.seen)
            self._check_appended(EXPIRY, command)

    def _check_appended(self, check: str, command: ExpireLease | CheckpointLeases) -> None:
        """Check that the log ends in the command that was judged here, since the model trusts the log."""
        log = self.node.status().log
        last = log.slice(max(log.first_index, log.last_index), log.last_index)
        logged = [decode_command(entry.data).request for entry in last if entry.kind == EntryKind.COMMAND]
        if logged != [command]:
            self.fail(check, f"proposed the {plain(command)}, but its log does not end in that command")

    def _check_grant(self, check: str, lease: int, seen: int) -> None:
        """Check that a command will affect the lease's current grant, and no later one with the same id.

        ``seen`` is the applied index that the command carries. It affects only a grant up to that index.
        """
        if lease in self._leases and not self._leases[lease].index <= seen <= self.probe.index:
            granted = self._leases[lease].index
            self.fail(
                check, f"referred to lease {lease} as of index {seen}, but its grant is entry {granted}"
            )

    def _check_expiry(self, command: ExpireLease) -> None:
        if command.term != self._leading_term():
            self.fail(EXPIRY, f"expired lease {command.id} without being the leader of term {command.term}")
        elif self.committed.term_at(self.probe.index) != command.term:
            self.fail(EXPIRY, f"expired lease {command.id} before applying the entries of earlier leaders")

    async def _keep_alive(self, keep_alive: Callable[[int], Awaitable[int]], lease: int) -> int:
        arrival, term = self._keepalives_arrived([lease])
        seconds = await keep_alive(lease)
        self._check_renewal(lease, seconds, arrival, term)
        return seconds

    async def _keep_alive_batch(
        self, keep_alive: Callable[[list[int]], Awaitable[list[int | None]]], leases: list[int]
    ) -> list[int | None]:
        """Let the lessor renew several leases, and check each answer like that of a single keepalive."""
        arrival, term = self._keepalives_arrived(leases)
        answers = await keep_alive(leases)
        if any(lease in self._timers and self._timers[lease].expired for lease in leases):
            self.world.hit("expiring lease in a batch")
        for lease, seconds in zip(leases, answers, strict=True):
            if seconds is not None:  # otherwise it is sent again on its own
                self._check_renewal(lease, seconds, arrival, term)
        return answers

    def _keepalives_arrived(self, leases: list[int]) -> tuple[Arrival, int]:
        """Restart this check's timers for the leases whose keepalives have just arrived.

        Return what the check of the answer needs: the commit index and the ReadIndex rounds so far (an
        ``Arrival``), and the term that this member leads, or 0.
        """
        for lease in leases:
            if (timer := self._timers.get(lease)) is not None:
                timer.grace, timer.healthy_ticks = 0.0, 0  # the lessor restarts its timer on arrival
                timer.unsaved_ticks, timer.lag, timer.is_renewing = 0, 0.0, True
        return self._reads.arrival(), self._leading_term()

    def _check_renewal(self, lease: int, seconds: int, arrival: Arrival, term: int) -> None:
        """Check the answer ``seconds`` to a keepalive, 0 for an unknown lease, and restart the timer.

        ``arrival`` and ``term`` are from the time at which the keepalive came. A *checkpoint* is a log entry
        with a lease's remaining time, from which the next leader would count, so a renewal must clear it.
        """
        self._answers.add(LeaseKeepAliveRequest, lease, seconds)
        self._check_leader(term, f"answered a keepalive of lease {lease}")
        find_call = partial(self._checks.only_call, LeaseKeepAliveRequest, lease)
        self._reads.check(arrival, f"a keepalive of lease {lease}", find_call)
        granted = self._leases[lease].ttl if lease in self._leases else 0
        timer = self._timers.get(lease)
        has_pending_checkpoint = timer is not None and timer.checkpoint_index > self.probe.index
        if seconds != granted:
            self.fail(RENEWAL, f"renewed lease {lease} for {seconds} s, but its TTL is {granted} s")
        elif timer is not None and timer.expired:
            self.fail(RENEWAL, f"renewed lease {lease} after it had decided to expire it")
        elif seconds and (self._leases[lease].remaining or has_pending_checkpoint):
            self.fail(RENEWAL, f"renewed lease {lease}, but left a shorter checkpoint for the next leader")
        elif seconds:
            self._timers[lease] = _Timer(self.probe.local_time(), seconds)

    async def _confirm_for_queries(self, confirm: Callable[[], Awaitable[Any]]) -> Any:
        """Let the lessor answer queries for leases' times, and check that each is a linearizable read."""
        arrival, term = self._reads.arrival(), self._leading_term()
        time_to_live = await confirm()

        def checked(lease: int) -> tuple[int, int]:
            left, granted = time_to_live(lease)
            self._answers.add(LeaseTimeToLiveRequest, lease, left)
            self._check_leader(term, f"reported the remaining time of lease {lease}")
            find_call = partial(self._checks.only_call, LeaseTimeToLiveRequest, lease)
            self._reads.check(arrival, f"the remaining time of lease {lease}", find_call)
            return left, granted

        return checked

    def _opened(self, stream: ClientStream) -> None:
        self.open_streams.add(stream)
        if isinstance(stream.call.request, LeaseTimeToLiveRequest) and (term := self._leading_term()):
            self._queries[stream] = self._reads.arrival(), term

    def _responded(self, stream: ClientStream, response: Any) -> None:
        """Check that a client's query has not shared a confirmation that began before it arrived."""
        if (query := self._queries.pop(stream, None)) and query[1] == self._leading_term():
            self._reads.check(query[0], f"the remaining time of lease {response.ID}", lambda: stream.call)

    def _check_leader(self, term: int, did: str) -> None:
        if not term or term != self._leading_term():
            self.fail(RENEWAL, f"{did} without being the leader from the request to the response")

    def ticked(self) -> None:
        """Check that each lease's remaining time is right, and that none is overdue for expiry.

        Deadlines count only consecutive *healthy* ticks, in which nothing excuses the leader from its work.
        ``slowest_rate`` is the least by which the lessor's clock then advances per second.
        """
        is_corrupt = self._machine.alarms.raised(AlarmType.CORRUPT)
        self._corrupt_ticks = self._corrupt_ticks + 1 if is_corrupt else 0
        if not self._timers:
            return
        is_healthy, interval = self.world.applies(OVERDUE, self._is_healthy()), self.interval
        # The lessor's clock stops while a barrier is slow, for at most one interval per check if healthy.
        slowest_rate = (EXPIRY_CHECK_SECONDS + interval) / (EXPIRY_CHECK_SECONDS + 2 * interval)
        for lease, timer in self._timers.items():
            if not timer.expired:
                left = self.node.lessor.seconds_left(lease)
                self._check_not_early(lease, timer, left)
                self._check_not_extended(lease, timer, left)
                self._check_counts_down(lease, timer, left, interval * slowest_rate, is_healthy=is_healthy)
                timer.unsaved_ticks = timer.unsaved_ticks + 1 if is_healthy else 0
                self._check_saved(lease, timer, timer.unsaved_ticks * interval * slowest_rate)
            timer.healthy_ticks = timer.healthy_ticks + 1 if is_healthy else 0
            self._check_not_overdue(lease, timer, slowest_rate)

    def _check_counts_down(
        self, lease: int, timer: _Timer, left: float, expected: float, *, is_healthy: bool
    ) -> None:
        """Check that on a healthy leader, a lease's time falls by ``expected`` seconds a tick on average."""
        counted, timer.left = timer.left - left, left
        is_comparable = is_healthy and counted >= -ROUNDING_SECONDS  # otherwise it was restarted
        timer.lag = max(0.0, timer.lag + expected - counted) if is_comparable else 0.0
        if timer.lag > MAX_LATE_SECONDS:
            self.fail(OVERDUE, f"has stretched lease {lease} by over {MAX_LATE_SECONDS:g} s without a stall")
            timer.lag = 0.0

    def _check_not_overdue(self, lease: int, timer: _Timer, clock_rate: float) -> None:
        """Check that a healthy leader tries to expire a lease in time, and tries again if it remains.

        ``clock_rate`` is the least by which the lessor's clock advances per second. ``timer.expired`` means
        that the leader has tried already.
        """
        seconds, ttl = timer.healthy_ticks * self.interval, self._leases[lease].ttl
        due_after = RETRY_SECONDS if timer.expired else ttl + self._grace
        if seconds * clock_rate > due_after + MAX_LATE_SECONDS + self._network_seconds():
            since = "its last attempt" if timer.expired else "its last renewal"
            self.fail(
                OVERDUE, f"has not expired lease {lease} with TTL {ttl} s, {seconds:.1f} s after {since}"
            )
            timer.healthy_ticks = 0

    def _check_not_extended(self, lease: int, timer: _Timer, left: float) -> None:
        """Check that a lease has no more than its TTL left, or than its checkpoint under a new leader."""
        longest = self._leases[lease].ttl if timer.is_renewing else max(timer.seconds, timer.restored)
        if left > longest + self._grace + ROUNDING_SECONDS:
            self.fail(OVERDUE, f"gives lease {lease} another {left:.3f} s, although it had only {longest} s")

    def _check_saved(self, lease: int, timer: _Timer, unsaved_seconds: float) -> None:
        """Check that with ``--enable-lease-checkpoint`` a long lease's remaining time is logged regularly.

        ``unsaved_seconds`` is the leader's healthy time since the lease's last checkpoint or keepalive.
        """
        if not self.node.config.experimental_enable_lease_checkpoint or timer.is_renewing:
            return
        if timer.unsaved_ticks <= 1:
            timer.most_leases = 0  # a new wait has begun
        timer.most_leases = max(timer.most_leases, len(self._timers))
        # The lessor saves only so many leases at each of its checks, so a lease may have to wait its turn.
        checks_for_all = 1 + timer.most_leases // lessor_limits.MAX_CHECKPOINTS_PER_CHECK
        check_seconds = EXPIRY_CHECK_SECONDS + self._network_seconds()
        period = lessor_limits.CHECKPOINT_SECONDS + (checks_for_all + 1) * check_seconds
        if unsaved_seconds > period and self.node.lessor.seconds_left(lease) > period:
            self.fail(CHECKPOINT, f"has written no checkpoint of lease {lease} for {unsaved_seconds:.1f} s")
            timer.unsaved_ticks = 0

    def _is_healthy(self) -> bool:
        """Return whether nothing excuses this leader from expiring leases."""
        if self._leading_term() != self._term:
            return False
        if self.committed.term_at(self.probe.index) != self._term:
            return False  # it must first apply an entry of its own term
        barriers = self._reads.waiting  # their start times, oldest first
        waited = self.probe.local_time() - barriers[0] if barriers else 0.0
        return waited <= self.interval + self._network_seconds() and not self._corrupt_ticks

    def _network_seconds(self) -> float:
        """Return the part of a barrier's duration that the scenario's lasting delay explains."""
        round_trip = 2 * self.world.scenario.network.shortest
        return min(BARRIER_ROUND_TRIPS * round_trip, self._grace / 2)

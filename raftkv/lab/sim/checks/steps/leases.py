"""Step checks of the lessor: who may renew and expire a lease, and when.

Times are read from the leader's own clock, so the bounds are exact whatever its drift and jumps.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.checks.steps.reads import Arrival, ReadCheck
from raftkv.raft import Entry, Role
from raftkv.schema.maintenance import AlarmType
from raftkv.server.state.commands import ExpireLease, decode_command

EXPIRY = "lease expiry"
RENEWAL = "lease renewal"
OVERDUE = "lease overdue"

EXPIRY_CHECK_SECONDS = 0.5
"""Seconds between two of the lessor's checks for expired leases."""

MAX_LATE_SECONDS = 2.0
"""Seconds after a lease's deadline within which an undisturbed leader must propose its expiry."""

ROUNDING_SECONDS = 1e-6


@dataclass(slots=True)
class _Timer:
    """A lease's countdown on the leader: it lasts ``seconds`` plus ``grace`` from ``since``."""

    since: float
    seconds: int
    grace: float = 0.0
    healthy_ticks: int = 0  # consecutive, since the last keepalive arrived
    expired: bool = False


class LeaseCheck:
    """Keeps its own timers while one incarnation leads, and compares the lessor's decisions with them."""

    def __init__(self, probe: Probe, reads: ReadCheck) -> None:
        self._probe, self._reads, self._node = probe, reads, probe.node
        self._machine = probe.node.machine
        self._interval = probe.node.config.heartbeat_interval / 1000
        self._grace = probe.node.config.election_timeout / 1000
        self._term = 0  # in which the timers were started
        self._timers: dict[int, _Timer] = {}
        self._granted_at: dict[int, int] = {}  # by lease: the index of its grant
        self._counts = (0, 0)  # grants and revocations
        self._expiries = 0
        self._applied(None)
        probe.on_applied.append(self._applied)
        intercept(probe.node, "on_leader_change", self._leader_changed)
        intercept(probe.node, "on_tick", self._tick)
        intercept(probe.node.lessor, "keep_alive", self._keep_alive)
        intercept(probe.node.lessor, "keep_alive_batch", self._keep_alive_batch)
        intercept(probe.node.lessor, "time_to_live", self._time_to_live)
        intercept(probe.node.lessor, "_propose", self._propose)
        intercept(probe.node.lessor, "_take_over", self._take_over)
        self._is_suspended = False  # by the CORRUPT alarm, when the lessor last began to expire leases

    def _leading_term(self) -> int:
        status = self._node.status()
        return status.term if status.role is Role.LEADER else 0

    def _leader_changed(self, changed: Callable[[int, int], None], leader: int, term: int) -> None:
        leases, now = self._machine.leases, self._probe.local_time()
        self._term = term if leader == self._node.member_id else 0
        inherited = leases.ids() if self._term else []
        self._timers = {lease: _Timer(now, leases.remaining(lease), self._grace) for lease in inherited}
        changed(leader, term)

    def _applied(self, entry: Entry | None) -> None:
        leases = self._machine.leases
        if entry is not None and self._counts == (leases.grants, leases.revocations):
            return
        if entry is not None and leases.expiries != self._expiries:
            self._check_applied_expiry(entry)
        self._counts, self._expiries = (leases.grants, leases.revocations), leases.expiries
        before, self._granted_at = self._granted_at, {row[0]: row[3] for row in leases.content()}
        self._timers = {lease: timer for lease, timer in self._timers.items() if lease in leases}
        for lease, index in self._granted_at.items():
            if self._term and before.get(lease) != index:
                self._timers[lease] = _Timer(self._probe.local_time(), leases.remaining(lease))

    def _check_applied_expiry(self, entry: Entry) -> None:
        request = decode_command(entry.data).request
        if not isinstance(request, ExpireLease):
            return
        if request.term != entry.term:
            problem = f"expired lease {request.id} in term {entry.term} for the leader of term {request.term}"
            self._probe.fail(EXPIRY, problem)
        elif self._granted_at.get(request.id, 0) > request.seen:
            self._probe.fail(
                EXPIRY, f"applied the expiry of an earlier lease with id {request.id} to a new one"
            )

    async def _take_over(self, take_over: Callable[[int], Awaitable[None]], term: int) -> None:
        await take_over(term)
        self._is_suspended = bool(self._machine.alarms.raised(AlarmType.CORRUPT))

    def _propose(self, propose: Callable[[Any], None], command: Any) -> None:
        if not isinstance(command, ExpireLease):
            propose(command)
            return
        if self._is_suspended:
            self._probe.fail(EXPIRY, f"tried to expire lease {command.id}, which the CORRUPT alarm forbids")
        for other in self._timers.values():
            other.healthy_ticks = 0  # the lessor is at work, and limits its rate
        timer = self._timers.get(command.id)
        if timer is not None and not timer.expired:
            timer.expired = True
            seconds = min(timer.seconds, self._machine.leases.remaining(command.id)) + timer.grace
            passed = self._probe.local_time() - timer.since
            if passed < seconds - ROUNDING_SECONDS:
                start = "its election" if timer.grace else "the last grant or renewal"
                problem = f"expired lease {command.id} {passed:.3f} s after {start}, instead of {seconds:g} s"
                self._probe.fail(EXPIRY, problem)
        propose(command)
        if command.term != self._leading_term():
            self._probe.fail(
                EXPIRY, f"expired lease {command.id} without being the leader of term {command.term}"
            )
        elif self._probe.committed.term_before(self._probe.applied) != command.term:
            self._probe.fail(
                EXPIRY, f"expired lease {command.id} before applying the entries of earlier leaders"
            )

    async def _keep_alive(self, keep_alive: Callable[[int], Awaitable[int]], lease: int) -> int:
        arrival, term = self._keepalives_arrived([lease])
        seconds = await keep_alive(lease)
        self._check_renewal(lease, seconds, arrival, term)
        return seconds

    async def _keep_alive_batch(
        self, keep_alive: Callable[[list[int]], Awaitable[list[int | None]]], leases: list[int]
    ) -> list[int | None]:
        arrival, term = self._keepalives_arrived(leases)
        answers = await keep_alive(leases)
        for lease, seconds in zip(leases, answers, strict=True):
            if seconds is not None:  # otherwise it is sent again on its own
                self._check_renewal(lease, seconds, arrival, term)
        return answers

    def _keepalives_arrived(self, leases: list[int]) -> tuple[Arrival, int]:
        for lease in leases:
            if (timer := self._timers.get(lease)) is not None:
                timer.grace, timer.healthy_ticks = 0.0, 0  # the lessor restarts its timer on arrival
        return self._reads.arrival(), self._leading_term()

    def _check_renewal(self, lease: int, seconds: int, arrival: Arrival, term: int) -> None:
        self._check_leader(term, f"answered a keepalive of lease {lease}")
        self._reads.check(arrival, f"a keepalive of lease {lease}")
        granted, timer = self._machine.leases.granted(lease) or 0, self._timers.get(lease)
        if seconds != granted:
            self._probe.fail(RENEWAL, f"renewed lease {lease} for {seconds} s, but its TTL is {granted} s")
        elif timer is not None and timer.expired:
            self._probe.fail(RENEWAL, f"renewed lease {lease} after it had decided to expire it")
        elif seconds and self._machine.leases.has_checkpoint(lease):
            self._probe.fail(
                RENEWAL, f"renewed lease {lease}, but left a shorter checkpoint for the next leader"
            )
        elif seconds:
            self._timers[lease] = _Timer(self._probe.local_time(), seconds)

    async def _time_to_live(self, time_to_live: Callable[[int], Awaitable[Any]], lease: int) -> Any:
        arrival, term = self._reads.arrival(), self._leading_term()
        answer = await time_to_live(lease)
        self._check_leader(term, f"reported the remaining time of lease {lease}")
        self._reads.check(arrival, f"the remaining time of lease {lease}")
        return answer

    def _check_leader(self, term: int, did: str) -> None:
        if not term or term != self._leading_term():
            self._probe.fail(RENEWAL, f"{did} without being the leader from the request to the response")

    def _tick(self, tick: Callable[[], None]) -> None:
        tick()
        if not self._timers:
            return
        is_healthy, interval = self._is_healthy(), self._interval
        # The lessor's clock stops while a barrier is slow, for at most one interval per check if healthy.
        rate = (EXPIRY_CHECK_SECONDS + interval) / (EXPIRY_CHECK_SECONDS + 2 * interval)
        for lease, timer in self._timers.items():
            timer.healthy_ticks = timer.healthy_ticks + 1 if is_healthy and not timer.expired else 0
            seconds, ttl = timer.healthy_ticks * interval, self._machine.leases.granted(lease) or 0
            if seconds * rate > ttl + self._grace + MAX_LATE_SECONDS:
                problem = (
                    f"has not expired lease {lease} with TTL {ttl} s after {seconds:.1f} s without a renewal"
                )
                self._probe.fail(OVERDUE, problem)
                timer.healthy_ticks = 0

    def _is_healthy(self) -> bool:
        """Return whether nothing excuses this leader from expiring leases."""
        probe, waiting = self._probe, self._reads.waiting
        return (
            self._leading_term() == self._term == probe.committed.term_before(probe.applied)
            and not (waiting and probe.local_time() - waiting[0] > self._interval)
            and not any(True for _ in self._machine.alarms.content())
        )

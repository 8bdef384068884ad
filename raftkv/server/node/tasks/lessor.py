"""The lessor: renews leases and expires them by the leader's clock.

Only the leader tracks deadlines, and they are not replicated. A new leader gives each lease its full TTL
again (or the remaining TTL of its last checkpoint) plus an election timeout. So a lease never expires early;
how late it expires depends on the number of elections meanwhile. An expiry takes effect through a log entry
that is valid only in the leader's own term.

A keepalive is acknowledged only after a round of heartbeats in this term, shared with linearizable reads.
Otherwise a deposed leader could promise time that the new leader does not grant, as etcd's can.

A leader that cannot answer keepalives must not expire leases either. So each check for expired leases first
passes the same read barrier. If that takes longer than the network explains, the rest of the time does not
count against any lease.
"""

import heapq
from asyncio import AbstractEventLoop, Future, Timeout, sleep, timeout
from collections.abc import Awaitable, Callable
from hashlib import blake2b
from math import ceil
from typing import Any

import msgpack

from raftkv.errors import ClusterCorrupt, NodeStopped, NotLeader, RaftKvError, RequestTimedOut
from raftkv.schema.lease import LeaseCheckpoint
from raftkv.server.config import Config
from raftkv.server.node.tasks.timer_wheel import TimerWheel
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.commands import CheckpointLeases, ExpireLease, RaiseLevel, RecordStorage, RequestId
from raftkv.server.state.leases import Leases
from raftkv.server.state.machine import Machine

CHECK_SECONDS = 0.5
"""Seconds between two checks for expired leases, as in etcd."""

BARRIER_ROUND_TRIPS = 4
"""Round trips that a check's barrier may take before leases stop counting down.

It can wait for other reads' rounds before its own. The time is limited to half an election timeout, because
that much of a real stall counts against leases too.
"""

MAX_REVOKES_PER_CHECK = 500
"""Leases revoked per check, as in etcd; the rest wait for the next check."""

REVOKES_PER_SLICE = 50
"""Revocations proposed in one slice."""

REVOKE_RETRY_SECONDS = 3.0
"""Seconds after which a revocation is proposed again if the lease still exists."""

CHECKPOINT_SECONDS = 300.0
"""Seconds between two checkpoints of a lease's remaining TTL. A lease with less left gets no checkpoint."""

MAX_CHECKPOINTS_PER_CHECK = 1000
"""Leases checkpointed per check, in one entry; the rest wait for the next check."""

LEASES_PER_SLICE = 500
"""Leases that a new leader takes over, or that are sorted, in one slice."""

NO_TERM = 0

type LeaderCommand = ExpireLease | CheckpointLeases | RaiseLevel | RecordStorage


class LeaseClock:
    """A clock in seconds that stops unless ``extend`` is called at least every ``allowance`` seconds."""

    def __init__(self, time: Callable[[], float], allowance: float) -> None:
        self._time = time
        self._allowance = allowance
        self._stops_at = time() + allowance
        self._stopped_for = 0.0

    def now(self) -> float:
        """Return the time, without the periods in which the clock was stopped."""
        return min(self._time(), self._stops_at) - self._stopped_for

    def extend(self, extra: float = 0.0) -> None:
        """Keep the clock running for another ``allowance`` plus ``extra`` seconds."""
        time = self._time()
        self._stopped_for += max(0.0, time - self._stops_at)
        self._stops_at = time + self._allowance + extra


class Lessor:
    """Tracks lease deadlines while this node is the leader; does nothing on a follower."""

    def __init__(
        self,
        config: Config,
        loop: AbstractEventLoop,
        machine: Machine,
        latency: LoopLatency,
        *,
        leader_term: Callable[[], int],
        read_barrier: Callable[[], Awaitable[None]],
        propose: Callable[[LeaderCommand], None],
        propose_and_wait: Callable[[LeaderCommand], Awaitable[Any]],
        round_trip: Callable[[], float] = lambda: 0.0,
    ) -> None:
        """``leader_term()`` returns the term or raises NotLeader; ``read_barrier()`` confirms leadership.

        ``propose`` and ``propose_and_wait`` are the methods of ``LeaderProposals``. ``round_trip()`` returns
        the seconds in which a majority usually answers a heartbeat.
        """
        self._loop = loop
        self._clock = LeaseClock(loop.time, CHECK_SECONDS + config.heartbeat_interval / 1000)
        self._machine = machine
        self._latency = latency
        self._leader_term = leader_term
        self._read_barrier = read_barrier
        self._propose = propose
        self._propose_and_wait = propose_and_wait
        self._round_trip = round_trip
        self._timeout = config.request_timeout
        self._grace = config.election_timeout / 1000
        self._keeps_checkpoints = config.experimental_enable_lease_checkpoint
        self._revocations: dict[int, list[Future[None]]] = {}
        self._confirming: dict[Timeout, None] = {}  # barrier waits, which a step-down interrupts
        self._applied_term = NO_TERM
        self._retired: list[TimerWheel] = []
        self._begin(NO_TERM)

    def _begin(self, term: int) -> None:
        self._term = term
        self._since = self._clock.now()
        self._inherited: list[int] = []  # inherited leases that have no timer yet
        self._timers = TimerWheel(self._clock.now())
        self._expired: dict[int, None] = {}
        self._checkpoints = TimerWheel(self._clock.now())
        self._logged: dict[int, int] = {}  # lease -> number of its last proposed checkpoint
        self._proposed = 0

    @property
    def _leases(self) -> Leases:
        """The current lease table. Installing a snapshot replaces it."""
        return self._machine.leases

    # ---------------------------------------------------------------- events from the node

    def promote(self, term: int) -> None:
        """Start tracking deadlines: this node has become the leader of ``term``."""
        self.demote()
        self._begin(term)
        self._inherited = self._leases.ids()

    def demote(self) -> None:
        """Stop tracking deadlines: this node is not the leader."""
        self._fail_waiting(NotLeader(0))
        confirming, self._confirming = self._confirming, {}
        for wait in confirming:
            wait.reschedule(0)
        self._retired += [old for old in (self._timers, self._checkpoints) if len(old)]
        self._begin(NO_TERM)

    def stop(self) -> None:
        """Fail the keepalives that are waiting for a revocation with NodeStopped."""
        self._fail_waiting(NodeStopped("the member is stopping"))

    def applied(self, term: int) -> None:
        """Update the timers of newly granted and revoked leases. ``term`` is the last applied entry's."""
        self._applied_term = term
        for lease in self._leases.take_changed():
            self._timers.drop(lease)
            self._checkpoints.drop(lease)
            self._expired.pop(lease, None)
            self._logged.pop(lease, None)
            for future in self._revocations.pop(lease, ()):
                if not future.done():
                    future.set_result(None)
            if self._term != NO_TERM and (granted := self._leases.granted(lease)) is not None:
                self._start(lease, granted)  # not its checkpoint, which an unapplied entry may clear

    def _fail_waiting(self, error: RaftKvError) -> None:
        waiting, self._revocations = self._revocations, {}
        for futures in waiting.values():
            for future in futures:
                if not future.done():
                    future.set_exception(error)

    def _start(self, lease: int, seconds: float) -> None:
        self._timers.set(lease, self._clock.now() + seconds)
        if self._keeps_checkpoints:
            self._plan_checkpoint(lease, seconds)

    def _plan_checkpoint(self, lease: int, left: float) -> None:
        if left > CHECKPOINT_SECONDS:
            self._checkpoints.set(lease, self._clock.now() + CHECKPOINT_SECONDS)
        else:
            self._checkpoints.drop(lease)

    # ---------------------------------------------------------------- requests

    async def keep_alive(self, lease: int) -> int:
        """Renew a lease and return its TTL in seconds; 0 if it does not exist.

        An expired lease is not renewed: the call returns 0 once it has been revoked. Raises NotLeader
        (nothing was done), RequestTimedOut, NodeStopped.
        """
        self._renew_on_arrival(lease)
        term = await self._confirm_leadership()
        while (granted := self._leases.granted(lease)) is not None:
            if self._is_expired(lease):
                await self._wait_for_revocation(lease)
            elif self._has_checkpoint(lease):
                await self._clear_checkpoint(lease, term)
            else:
                self._start(lease, granted)
                return granted
            self._check_still_leader(term)
        return 0

    async def keep_alive_batch(self, leases: list[int]) -> list[int | None]:
        """Like ``keep_alive`` for several leases, with one confirmation of leadership.

        A lease that would have to wait for a log entry gets None, so that it does not delay the others.
        """
        for lease in leases:
            self._renew_on_arrival(lease)
        await self._confirm_leadership()
        return [self._renew_without_waiting(lease) for lease in leases]

    def _renew_without_waiting(self, lease: int) -> int | None:
        granted = self._leases.granted(lease)
        if granted is None:
            return 0
        if self._is_expired(lease) or self._has_checkpoint(lease):
            return None
        self._start(lease, granted)
        return granted

    def _has_checkpoint(self, lease: int) -> bool:
        """Return whether a checkpoint of the lease is applied or proposed."""
        return self._leases.has_checkpoint(lease) or lease in self._logged

    def _renew_on_arrival(self, lease: int) -> None:
        """Keep a lease from expiring while its keepalive waits; the client is answered after the barrier."""
        granted = self._leases.granted(lease)
        if granted is not None and self._term != NO_TERM and not self._is_expired(lease):
            self._timers.set(lease, self._clock.now() + granted)

    async def time_to_live(self, lease: int) -> tuple[int, int]:
        """Return a lease's remaining whole seconds and its granted TTL; (-1, 0) if it does not exist.

        The result assumes that some time has passed, even if a millisecond clock shows none. Raises
        NotLeader, RequestTimedOut, NodeStopped.
        """
        return (await self.confirm_for_queries())(lease)

    async def confirm_for_queries(self) -> Callable[[int], tuple[int, int]]:
        """Like ``time_to_live``, for all queries that have arrived: return the function that answers each.

        The confirmation of leadership covers that function only until the caller's next ``await``.
        """
        await self._confirm_leadership()
        return self._time_to_live

    def _time_to_live(self, lease: int) -> tuple[int, int]:
        granted = self._leases.granted(lease)
        if granted is None:
            return -1, 0
        return max(0, ceil(self.seconds_left(lease)) - 1), granted

    def seconds_left(self, lease: int) -> float:
        """Return the time until an existing lease expires, without confirming that this node still leads."""
        return self._deadline(lease) - self._clock.now()

    async def by_deadline(self) -> list[int]:
        """Return the ids of all leases. On the leader they are sorted by deadline, in slices."""
        leases = self._leases.ids()
        if self._term == NO_TERM:
            return leases
        runs = []
        for start in range(0, len(leases), LEASES_PER_SLICE):
            some = [lease for lease in leases[start : start + LEASES_PER_SLICE] if lease in self._leases]
            runs.append(sorted((self._deadline(lease), lease) for lease in some))
            await sleep(0)
        ordered: list[int] = []
        for _, lease in heapq.merge(*runs):
            ordered.append(lease)
            if len(ordered) % LEASES_PER_SLICE == 0:
                await sleep(0)
        return ordered

    async def _confirm_leadership(self) -> int:
        """Confirm with a majority that this node is still the leader, and return its term.

        Raises NotLeader as soon as this node steps down, so that the caller can try the new leader: with a
        stalled disk the barrier would not pass before the request timeout.
        """
        term = self._leader_term()
        try:
            async with timeout(None) as wait:
                self._confirming[wait] = None
                await self._read_barrier()
        except TimeoutError:
            raise NotLeader(0) from None
        finally:
            self._confirming.pop(wait, None)
        self._check_still_leader(term)
        return term

    def _check_still_leader(self, term: int) -> None:
        """Raise NotLeader unless this node is the leader of ``term`` and is tracking deadlines for it."""
        if self._leader_term() != term or self._term != term:
            raise NotLeader(0)

    def _deadline(self, lease: int) -> float:
        """Return a lease's deadline. An inherited lease without a timer has its full remaining TTL."""
        if lease in self._expired:
            return 0.0
        deadline = self._timers.deadline(lease)
        if deadline is not None:
            return deadline
        return self._since + self._leases.remaining(lease) + self._grace

    def _is_expired(self, lease: int) -> bool:
        return self._deadline(lease) <= self._clock.now()

    async def _wait_for_revocation(self, lease: int) -> None:
        """Wait until a lease is revoked. Raises NotLeader, RequestTimedOut, NodeStopped."""
        future: Future[None] = self._loop.create_future()
        self._revocations.setdefault(lease, []).append(future)
        try:
            async with timeout(self._timeout):
                await future
        except TimeoutError:
            raise RequestTimedOut("an expired lease was not revoked in time") from None
        finally:
            self._forget(lease, future)

    def _forget(self, lease: int, future: Future[None]) -> None:
        """Remove a waiter.

        Under the CORRUPT alarm an expired lease is never revoked, so they would pile up.
        """
        waiting = self._revocations.get(lease, [])
        if future in waiting:
            waiting.remove(future)
            if not waiting:
                del self._revocations[lease]

    async def _clear_checkpoint(self, lease: int, term: int) -> None:
        """Clear a lease's checkpoint before renewing it, so that the next leader grants the full TTL too."""
        number = self._logged.get(lease)
        command = CheckpointLeases(term, [LeaseCheckpoint(lease, 0)], self._machine.applied_index)
        if await self._propose_and_wait(command) is None:
            raise NotLeader(0)
        if self._term == term and self._logged.get(lease) == number:
            self._logged.pop(lease, None)

    # ---------------------------------------------------------------- the task

    async def run(self) -> None:
        """Check for expired leases periodically, until cancelled."""
        while True:
            await sleep(CHECK_SECONDS)
            if self._term == NO_TERM or not self._leases:
                self._extend_clock()
            elif await self._can_renew():
                self._extend_clock()
                await self._expire_due(self._term)
            await self._free_retired()

    def _extend_clock(self) -> None:
        """Let leases count down until the next check should have passed its barrier."""
        self._clock.extend(min(BARRIER_ROUND_TRIPS * self._round_trip(), self._grace / 2))

    async def _can_renew(self) -> bool:
        """Pass the barrier that a keepalive must pass; return whether that was possible."""
        try:
            await self._confirm_leadership()
        except NotLeader, RequestTimedOut, NodeStopped:
            return False
        return True

    async def _free_retired(self) -> None:
        """Free the timers of earlier terms in slices: freeing a million in one step takes 0.1 s."""
        while self._retired:
            with self._latency.timed("leases"):
                if not self._retired[0].discard_step():
                    del self._retired[0]
            await sleep(0)

    async def _expire_due(self, term: int) -> None:
        if self._applied_term != term:
            return  # entries of earlier leaders, which may renew or revoke leases, are not all applied yet
        await self._take_over(term)
        try:
            self._machine.alarms.check(ExpireLease(term, 0, 0))
        except ClusterCorrupt:
            return  # each revocation would be rejected when it is applied
        left = MAX_REVOKES_PER_CHECK
        while self._term == term and left > 0:
            with self._latency.timed("expiry"):
                due = self._timers.due(self._clock.now(), min(left, REVOKES_PER_SLICE))
                proposed = all([self._expire(lease) for lease in due])
            if not due or not proposed:
                break
            left -= len(due)
            await sleep(0)
        if self._keeps_checkpoints and self._term == term:
            with self._latency.timed("checkpoints"):
                self._log_checkpoints()

    async def _take_over(self, term: int) -> None:
        """Start timers for the leases inherited from earlier leaders, in slices."""
        while self._term == term and self._inherited:
            with self._latency.timed("leases"):
                some = self._inherited[-LEASES_PER_SLICE:]
                del self._inherited[-LEASES_PER_SLICE:]
                for lease in some:
                    if lease in self._leases and self._timers.deadline(lease) is None:
                        self._start(lease, self._deadline(lease) - self._clock.now())
            await sleep(0)

    def _expire(self, lease: int) -> bool:
        """Propose a lease's revocation and schedule a retry; return whether the proposal was appended."""
        self._expired[lease] = None
        self._timers.set(lease, self._clock.now() + REVOKE_RETRY_SECONDS)
        try:
            self._propose(ExpireLease(self._term, lease, self._machine.applied_index))
        except RaftKvError:
            self._timers.set(lease, self._clock.now())
            return False
        return True

    def _log_checkpoints(self) -> None:
        now = self._clock.now()
        checkpoints = []
        for lease in self._checkpoints.due(now, MAX_CHECKPOINTS_PER_CHECK):
            left = self._deadline(lease) - now
            if left > 0:
                checkpoints.append(LeaseCheckpoint(lease, ceil(left)))
                self._plan_checkpoint(lease, left)
        if not checkpoints:
            return
        self._proposed += 1
        try:
            self._propose(CheckpointLeases(self._term, checkpoints, self._machine.applied_index))
        except RaftKvError:
            return  # a missing checkpoint only makes a lease last longer
        for checkpoint in checkpoints:
            self._logged[checkpoint.ID] = self._proposed


def lease_id_of(request_id: RequestId) -> int:
    """Derive a random-looking lease id between 1 and 2**63 - 1 from a request id.

    Collisions between members or restarts are very unlikely, and a simulated run is repeatable.
    """
    digest = blake2b(msgpack.packb(request_id), digest_size=8).digest()
    return (int.from_bytes(digest, "big") >> 1) or 1

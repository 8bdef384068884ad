"""Runs one scenario, from the first start to the last check.

In the *safety phase*, faults are injected while clients run. Then a majority is healed and the other members
are abandoned. In the *liveness phase*, that majority must elect a leader, converge and serve within a time
limit. Healing only a majority exposes bugs that the return of every member would hide.
"""

import asyncio
import gc
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import Any

from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.checkers.history import HistoryError
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import Violation, read_is_fresh
from raftkv.lab.invariants.twists import twist_of
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.api.workload import ApiWorkload
from raftkv.lab.sim.checks import damaged_copies, final
from raftkv.lab.sim.checks.availability import Availability, LostOffers, promises_availability
from raftkv.lab.sim.checks.coverage import Coverage
from raftkv.lab.sim.checks.durability import DurabilityCheck
from raftkv.lab.sim.checks.health import Health
from raftkv.lab.sim.checks.steps import STEP_CHECKS
from raftkv.lab.sim.checks.steps.base import StepChecks
from raftkv.lab.sim.checks.steps.duties import check_records
from raftkv.lab.sim.checks.steps.reads import Readers
from raftkv.lab.sim.checks.steps.recovery import Disks
from raftkv.lab.sim.clients import PROBES, WRONG_ANSWER, SimClients, with_clock_faults
from raftkv.lab.sim.failure import NO_FACTS, CheckFailed, Facts
from raftkv.lab.sim.faults import healing
from raftkv.lab.sim.faults.driver import Driver, check_fault
from raftkv.lab.sim.faults.operator_requests import Operator
from raftkv.lab.sim.requests import first_repeat, longest_ttl
from raftkv.lab.sim.scenario import OFF, Operation, Scenario, client_number, member_name, member_number
from raftkv.lab.sim.scenario_file import refuse_foreign_keys, untested_lines
from raftkv.lab.sim.world import limits
from raftkv.lab.sim.world.calls import ApiCall
from raftkv.lab.sim.world.endless import interrupting_endless_loops
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.loop import OWNER, Deadlock, Livelock, SimLoop
from raftkv.lab.sim.world.members import CoreFactory, Member
from raftkv.lab.sim.world.world import World, describe_error
from raftkv.lab.workloads.port import ChangeHistory, Finding
from raftkv.raft import Part, Role, make_core
from raftkv.text.values import plain

LIVENESS_SECONDS = 20.0
"""Seconds that the healed members get to elect a leader, catch up and serve. After that the run fails.

The time for the election grows with an election timeout above one second. So do the others if an
InstallSnapshot has been lost, because the leader repeats it only after ten election timeouts.
"""

FINAL_OPERATIONS_SECONDS = 60.0
"""Seconds that clients get for their final operations, besides twice the longest TTL, to wait for expiry."""

FINAL_TIMEOUT_SECONDS = 15.0
"""Timeout in seconds of a final operation; longer than a watch needs to catch up."""

STABLE_SECONDS = 4.0
"""Seconds for which leader and term must stay unchanged at the end: twice the longest election timeout."""

MIN_HEAL_SECONDS = 0.05
"""Seconds that members need to start. A scenario that heals earlier is rejected."""

POLL_SECONDS = 0.05

MAX_BACKOFF_SECONDS = 2.0
"""Maximum back-off in seconds between retries of a final operation; it bounds the load of many clients."""


@dataclass(slots=True)
class Result:
    """The result of one run.

    ``check`` names the first check that failed ("" if none), ``detail`` describes the failure,
    ``facts`` says what it is about, and ``failed_at`` is its time. ``early`` means that it happened before
    healing, and ``at_end`` that a check of the whole history or state found it. ``note`` says if too few
    members could be healed to serve, and which lines of a script did less than they say.

    ``seconds`` and ``check_seconds`` are wall-clock times; all others are simulated seconds.
    ``safety_seconds`` runs until healing or the failure, and ``fault_seconds`` is the part of it with an
    active fault.
    """

    seed: int
    check: str = ""
    detail: str = ""
    note: str = ""
    failed_at: float = 0.0
    early: bool = False
    at_end: bool = False
    digest: str = ""
    seconds: float = 0.0
    simulated: float = 0.0
    operations: int = 0
    completed: int = 0
    safety_seconds: float = 0.0
    fault_seconds: float = 0.0
    marks: dict[str, int] = field(default_factory=dict)
    messages: dict[str, int] = field(default_factory=dict)
    coverage: dict[str, int] = field(default_factory=dict)
    pairs: dict[str, int] = field(default_factory=dict)  # of a state and an event; see ``pair_name``
    in_force: dict[tuple[str, bool], int] = field(default_factory=dict)  # see ``World.applies``
    check_seconds: dict[str, float] = field(default_factory=dict)
    facts: Facts = NO_FACTS
    tier: str = ""  # set by a campaign, like ``cpu_seconds``
    cpu_seconds: float = 0.0
    step: int = 0  # in a core-only schedule, which has no clock: the number of the command that failed

    @property
    def passed(self) -> bool:
        """Whether all checks passed."""
        return not self.check


def run_scenario(
    scenario: Scenario,
    make: CoreFactory = make_core,
    on_world: Callable[[World], object] = lambda world: None,
    *,
    safety_only: bool = False,
) -> Result:
    """Run a scenario in this thread. Raises ConfigError if it is invalid.

    ``on_world`` is called before any member starts, and may subscribe to the world's events.
    ``safety_only`` stops before healing, which saves time when looking for a failure in the safety phase.
    """
    begun = time.perf_counter()
    gc_was_enabled = gc.isenabled()
    gc.disable()  # finalizers must not run at points that differ between runs
    try:
        with limits.applied(scenario.options):
            result = _play(scenario, make, on_world, safety_only=safety_only)
    finally:
        if gc_was_enabled:
            gc.collect(0)  # all of the run's objects are still in the youngest generation
            gc.enable()
    result.seconds = time.perf_counter() - begun
    return result


def _play(
    scenario: Scenario, make: CoreFactory, on_world: Callable[[World], object], *, safety_only: bool
) -> Result:
    """Run a scenario on a new simulated event loop, and close that loop whatever happens."""
    loop = SimLoop()
    try:
        run = _Run(World(scenario, loop, make), make, on_world)
    except BaseException:
        loop.close()
        raise
    try:
        asyncio.set_event_loop(loop)
        # A member is stuck if its code keeps running (``OWNER`` is set) and simulated time does not advance.
        with interrupting_endless_loops(lambda: loop.now if OWNER.get() else None):
            loop.run_until_complete(run.play(safety_only=safety_only))
    except (Deadlock, Livelock) as error:  # raised by the loop itself, outside any task
        run.fail(CheckFailed("progress", str(error)))
    finally:
        run.world.close()
        asyncio.set_event_loop(None)
        loop.close()
    return run.result


class _Violations(Listener):
    """When each invariant was first violated. Its check fails a moment later, when the member has stopped."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.times: dict[str, float] = {}  # by the name of the check
        self.calls: dict[str, ApiCall] = {}  # likewise: the client's read that would have been stale

    def violated(self, step: Step, violation: Violation) -> None:
        check = f"rule {violation.rule.name}"
        if check in self.times:
            return
        self.times[check] = self._world.loop.now
        reads = self._world.get(Readers).by_member.get(step.node_id)
        if reads and violation.rule is read_is_fresh and (call := reads.call_misled_by(step)):
            self.calls[check] = call


class _Run:
    def __init__(self, world: World, make: CoreFactory, on_world: Callable[[World], object]) -> None:
        self.world, self.loop = world, world.loop
        self.scenario = scenario = world.scenario
        on_world(world)
        self.clients, self.driver = SimClients(world), Driver(world)
        self.workload = self.clients.workload
        for fault in scenario.faults:
            try:
                check_fault(fault)
            except ConfigError as error:
                raise scenario.error_at(fault, str(error)) from None
        if scenario.heal is not None and scenario.heal.at < MIN_HEAL_SECONDS:
            cause = f"heal at {scenario.heal.at:g}: members need {MIN_HEAL_SECONDS:g} s to start"
            raise scenario.error_at("heal", cause)
        self.coverage = Coverage(world)
        self.snapshots = final.SnapshotRecorder(world)
        self._lost_offers, self._violations = LostOffers(world), _Violations(world)
        self._liveness_seconds = LIVENESS_SECONDS
        for listener in (self._lost_offers, self._violations, *self._listeners(make)):
            world.subscribe(listener)
        self.result = Result(scenario.seed)
        self._healed: list[Member] = []
        if twist := twist_of(make):
            twist.check_size(scenario.nodes)
        self._has_witness = twist is not None and twist.has_witness
        self._lacks_majority = False  # too few members could be healed to serve

    def _listeners(self, make: CoreFactory) -> Iterator[Listener]:
        """Yield the checks that watch the whole run, in the order in which they see each event.

        The world itself checks Raft's invariants. ``_later_phases`` has the checks that follow healing.
        """
        world = self.world
        yield self.coverage
        health = Health(world)
        yield health
        if promises_availability(getattr(make, "parts", frozenset(Part))):
            yield Availability(world, health)
        else:
            world.applies("availability", condition=False)
        yield DurabilityCheck(world)
        yield StepChecks(world, STEP_CHECKS)
        yield world.get(Disks)  # shared with the step check of recovery
        yield self.snapshots

    @property
    def healed_voters(self) -> list[Member]:
        """The healed members that are still voters; a removal may have been in flight at healing."""
        voters = self.world.voters()
        return [member for member in self._healed if member.number in voters]

    async def play(self, *, safety_only: bool) -> None:
        """Run all phases, stopping at the first failed check."""
        try:
            await self._safety_phase()
            self._raise_if_failed()
            if not safety_only:
                await self._later_phases()
        except CheckFailed as failure:
            if failure.check == WRONG_ANSWER:
                # This raises ConfigError instead if a script used keys that are not its workload's.
                refuse_foreign_keys(self.scenario, failure.check)
            self.fail(failure)
        else:
            self._finish_result()
            notes = [self.result.note, *untested_lines(self.scenario, self.clients.fates)]
            self.result.note = "; ".join(filter(None, notes))

    async def _later_phases(self) -> None:
        """Heal the cluster, check that it serves if it has a majority, and run the final checks."""
        if await self._heal():
            await self._liveness_phase()
            check_records(self.world, self.healed_voters)
        else:
            await self._minority_phase()
        self._raise_if_failed()
        self.result.at_end = True  # stays set if one of the final checks raises
        self._final_checks()
        self.result.at_end = False

    def fail(self, failure: CheckFailed) -> None:
        """Record a failed check as the run's result."""
        self.result.check = failure.check
        self.result.detail = failure.detail
        self.result.facts = failure.facts
        if call := self._violations.calls.get(failure.check):
            self.result.facts = failure.facts._replace(
                client=call.client, request=plain(call.request), call=call.number, operation=call.operation
            )
        noticed_at = self.loop.now if failure.at is None else failure.at
        self.result.failed_at = self._violations.times.get(failure.check, noticed_at)
        self.result.early = self.world.healed_at is None
        self.world.events.failed()
        self._finish_result()

    async def _safety_phase(self) -> None:
        """Start the members and the clients, and inject each fault at its time until the healing."""
        for name in self.scenario.members:
            self.world.start(self.world.members[member_number(name)])
        operations_by_client: dict[str, list[Operation]] = {}
        for operation in self.scenario.operations:
            operations_by_client.setdefault(operation.client, []).append(operation)
        # Workloads other than kv and the API's, such as bank, first set up their initial state.
        if self.clients.has_separate_probes:
            self.clients.prepared = asyncio.create_task(self.clients.prepare())
        self._client_tasks = [
            asyncio.create_task(self.clients.client(name, operations))
            for name, operations in sorted(operations_by_client.items())
        ]
        end = self.scenario.safety_end
        for fault in self.scenario.faults:
            if fault.at < end:
                await self._until(fault.at)
                self.driver.inject(fault)
        await self._until(end)
        self.driver.stop_counting()

    async def _until(self, at: float) -> None:
        """Sleep until ``at``, looking for a failed check once per simulated second."""
        while self.loop.now < at:
            await asyncio.sleep(min(1.0, at - self.loop.now))
            self._raise_if_failed()

    def _raise_if_failed(self) -> None:
        """Raise the first failed check, or else an error that reached the event loop."""
        if not self.world.failures:
            self.driver.get(Operator).check_log()  # this may record a failure
        is_over = self.world.failures or self.loop.failures or self.loop.now >= self.scenario.safety_end
        if self.world.postponed and is_over:
            raise self.world.postponed
        if self.world.failures:
            raise self.world.failures[0]
        if self.loop.failures:
            raise self._unhandled_error()

    def _unhandled_error(self) -> CheckFailed:
        """Describe an error that reached the event loop.

        A RaftKvError may just follow from an injected fault, so any other error is reported first.
        """
        unexplained = [
            (owner, context)
            for owner, context in self.loop.failures
            if not isinstance(context.get("exception"), RaftKvError)
        ]
        owner, context = (unexplained or self.loop.failures)[0]
        error = context.get("exception")
        check = "loose end" if isinstance(error, RaftKvError) else "callback"
        detail = f"{owner.name if owner else 'the world'}: {context['message']}"
        if error is not None:
            detail += f": {describe_error(error)}"
            self.world.events.raised(error)
        return CheckFailed(check, detail, members=(member_number(owner.name),) if owner else ())

    # ---------------------------------------------------------------- healing

    async def _heal(self) -> bool:
        """Heal a majority and abandon the other members. Return False if no majority can be healed."""
        world = self.world
        world.note("heal")
        self.world.healed_at = self.loop.now
        if self.scenario.beyond_repair:  # any disk may be corrupt, so see which members can still start
            await healing.start_all(world)
            self._raise_if_failed()
        # With a witness, not every majority can elect a leader, so all members are healed.
        scenario = replace(self.scenario, heal=None) if self._has_witness else self.scenario
        self._healed = healing.choose_healed(world, scenario, self.driver.pending_voter_sets())
        has_majority = healing.has_majority(world, self.scenario, self._healed)
        if self._has_witness and len(self._healed) < len(world.voters()):
            has_majority = False
        world.events.healed(self._healed)
        healing.heal(world, self._healed, self.scenario.heal.others if self.scenario.heal else OFF)
        return has_majority

    async def _minority_phase(self) -> None:
        """Send requests to members that lack a majority. They may fail to respond, but must not be wrong."""
        self._lacks_majority = True
        self.world.hit("too few sound disks")
        self.result.note = f"too few disks are intact to serve: {healing.describe_gone(self.world)}"
        self.clients.serving = list  # returns [], so clients skip their operations, which would all time out
        await self._with_timeout("clients", asyncio.gather(*self._client_tasks))
        for member in self._healed:
            for client, words in self._last_requests(member.number):
                await self._request(client, member, words)
        self._raise_if_failed()

    # ---------------------------------------------------------------- liveness

    async def _liveness_phase(self) -> None:
        """Check that the healed members elect a leader, serve all clients, converge and stay stable."""
        scaled_seconds = LIVENESS_SECONDS * max(1.0, self.world.election_seconds)
        if self._lost_offers.targets:
            self._liveness_seconds = scaled_seconds
        deadline = self.loop.now + scaled_seconds
        self.clients.serving = lambda: self.healed_voters
        if not await self._comes_true(self._agree_on_leader, deadline):
            raise self._not_live(self._what_is_missing())
        await self._await_clients()
        await self._with_timeout("requests", self._probe())  # a write and a read at each member
        if self.clients.has_separate_probes:  # the workload has final operations of its own
            await self._finish_workload()
            deadline = max(deadline, self.loop.now)  # their time does not count against convergence
        deadline += 2 * self._liveness_seconds
        if not await self._comes_true(lambda: self._agree_on_leader() and self._have_converged(), deadline):
            raise self._not_live("replication")
        await self._check_stability()
        await self._comes_true(self._have_converged, inf)  # a lease's expiry may have added an entry

    async def _finish_workload(self) -> None:
        """Run the workload's final operations within their time limit."""
        seconds = FINAL_OPERATIONS_SECONDS + 2 * longest_ttl(self.scenario)
        try:
            await self._with_timeout("last words", self._run_final_operations(), seconds)
        except CheckFailed as never_ended:
            anomaly = self._first_anomaly()  # it may be why they never ended, and says more
            self.result.at_end = anomaly is not None
            raise anomaly or never_ended from None

    async def _comes_true(self, condition: Callable[[], bool], deadline: float) -> bool:
        """Poll until ``condition`` holds. Return False if the simulated time passes ``deadline`` first."""
        while not condition():
            self._raise_if_failed()
            if self.loop.now > deadline:
                return False
            await asyncio.sleep(POLL_SECONDS)
        return True

    async def _await_clients(self) -> None:
        """Wait for the clients to finish, and fail the run if they stop getting answers.

        Long watches can exceed ``_liveness_seconds``, so this is not a plain timeout. At that interval it
        checks that no request which began at ``settled_at`` or later has ended with an unknown outcome.
        Earlier ones may: a member that catches up can receive a snapshot in place of the request's entry.
        """
        settled_at = self.loop.now + self._liveness_seconds / 2
        clients = asyncio.gather(*self._client_tasks)

        def check_progress() -> None:
            if self.clients.unanswered_at >= settled_at:
                clients.cancel()
            elif not clients.done():
                self.loop.call_later(self._liveness_seconds, check_progress)

        self.loop.call_later(self._liveness_seconds, check_progress)
        try:
            await clients
        except asyncio.CancelledError:
            self._raise_if_failed()
            raise self._not_live("clients") from None
        self._raise_if_failed()

    async def _check_stability(self) -> None:
        """Check that leader and term stay unchanged while there are no faults."""
        before = self._leadership()
        await asyncio.sleep(STABLE_SECONDS)
        self._raise_if_failed()
        if (after := self._leadership()) != before:
            raise CheckFailed(
                "disruption",
                f"leader and term changed from {plain(before)} to {plain(after)} without a fault",
            )

    def _leadership(self) -> list[tuple[int, int]]:
        states = [member.node.status() for member in self.healed_voters if member.node is not None]
        return [(state.leader, state.term) for state in states]

    async def _with_timeout(self, what: str, work: Awaitable[Any], seconds: float | None = None) -> None:
        """Wait for ``work``. After ``seconds``, fail the check "liveness of ``what``".

        The default is ``_liveness_seconds``.
        """
        try:
            async with asyncio.timeout(seconds or self._liveness_seconds):
                await work
        except TimeoutError:
            self._raise_if_failed()
            raise self._not_live(what) from None
        self._raise_if_failed()

    async def _probe(self) -> None:
        """Write and then read all keys at each healed member, so that lost writes show in the history.

        Requests are retried: an outcome may still be unknown, for example when a snapshot replaces the entry.
        A member whose removal commits meanwhile is skipped.
        """
        for number, member in enumerate(self.healed_voters):
            for client, words in self._last_requests(number):
                while member in self.healed_voters and not await self._request(client, member, words):
                    self._raise_if_failed()
                    await asyncio.sleep(POLL_SECONDS)

    def _last_requests(self, number: int) -> Iterator[tuple[str, tuple[str, ...]]]:
        yield from zip(PROBES, self.clients.probes.last_words(number), strict=True)

    async def _run_final_operations(self) -> None:
        """Run every client's final operations against the healed members."""
        clients = [name for name in self.clients.sessions if name not in PROBES]
        await asyncio.gather(*map(self._end_client, clients))

    async def _end_client(self, client: str) -> None:
        """Run a client's final operations. Each is retried at the next member, with exponential back-off."""
        number = client_number(client)
        for words in self.workload.last_words(number):
            turn, pause = number, POLL_SECONDS
            while True:
                member = self.healed_voters[turn % len(self.healed_voters)]
                if await self._request(client, member, words, FINAL_TIMEOUT_SECONDS):
                    break
                self._raise_if_failed()
                await asyncio.sleep(pause)
                turn += 1
                pause = min(2 * pause, MAX_BACKOFF_SECONDS)

    async def _request(
        self, client: str, member: Member, words: tuple[str, ...], timeout_seconds: float = 0.0
    ) -> bool:
        """Run one operation at a member, and return whether it succeeded.

        A ``timeout_seconds`` of 0 selects the client's own timeout.
        """
        session = self.clients.sessions.get(client) or self.clients.new_session(client)
        operation = Operation(self.loop.now, client, member.name, words)
        return await self.clients.request(session, operation, timeout_seconds)

    def _agree_on_leader(self) -> bool:
        """Return whether exactly one healed member is leader and the others follow it."""
        nodes = [member.node for member in self.healed_voters]
        if any(node is None for node in nodes):
            return False
        states = [node.status() for node in nodes if node is not None]
        leaders = [state.node_id for state in states if state.role is Role.LEADER]
        return len(leaders) == 1 and all(state.leader == leaders[0] for state in states)

    def _what_is_missing(self) -> str:
        """Say why the healed members do not agree on a leader, as the X of the check "liveness of X".

        "members": one is down. "elections": the highest term has no leader. "followers": it has one, but not
        all the others follow it.
        """
        nodes = [member.node for member in self.healed_voters if member.node is not None]
        if len(nodes) < len(self.healed_voters):
            return "members"
        term = max((node.status().term for node in nodes), default=0)
        is_led = any(node.is_leader() and node.status().term == term for node in nodes)
        return "followers" if is_led else "elections"

    def _have_converged(self) -> bool:
        """Return whether all healed members have committed and applied the same whole log."""
        states = [member.node.status() for member in self.healed_voters if member.node is not None]
        indexes = set()
        for state in states:
            indexes |= {state.log.last_index, state.commit_index, state.applied_index}
        return len(indexes) == 1

    def _not_live(self, what: str) -> CheckFailed:
        members = tuple(member.number for member in self.healed_voters)
        return CheckFailed(f"liveness of {what}", self._describe_members(), members=members)

    def _describe_members(self) -> str:
        parts = []
        for member in self.healed_voters:
            if member.node is None:
                parts.append(f"{member.name} is down" + (f" ({member.gone})" if member.gone else ""))
                continue
            state = member.node.status()
            parts.append(
                f"{member.name} is {state.role.value} in term {state.term} with leader "
                f"{member_name(state.leader) or 'unknown'}, last index {state.log.last_index}, "
                f"commit index {state.commit_index}, applied index {state.applied_index}"
            )
        return "; ".join(parts)

    # ---------------------------------------------------------------- checks

    def _final_checks(self) -> None:
        """Check the histories, the snapshots, the members' states, and that corruption is detected."""
        snapshot_count = int(self.scenario.options.get("snapshot-count", "100000"))
        if (anomaly := self._first_anomaly()) is not None:
            raise anomaly
        self._timed("snapshot content", self.snapshots.check)
        for member in self._checked_members():
            if (node := member.node) is not None:
                self._timed("equal content", partial(final.check_content, node, history_of(self.world)))
                self._timed("bounds", partial(final.check_bounds, node, snapshot_count))
        check_copies = partial(
            damaged_copies.check_damaged_copies, self._checked_members(), self.scenario.seed
        )
        if (problem := self._timed(damaged_copies.CHECK, check_copies)) is not None:
            raise CheckFailed(damaged_copies.CHECK, problem)

    def _first_anomaly(self) -> CheckFailed | None:
        """Return the first anomaly in the clients' histories, or None."""
        if isinstance(self.workload, ApiWorkload):
            return self._timed("answers", self.workload.first_failure)
        truth = with_clock_faults(history_of(self.world).change_log(), self.scenario)
        findings = self._timed("answers", lambda: self._findings(truth))
        for finding in findings:
            if (anomaly := final.anomaly_of(finding, self.clients.number_at)) is not None:
                # This raises ConfigError instead if a script used keys that are not its workload's.
                refuse_foreign_keys(self.scenario, anomaly.check)
                return anomaly
        return None

    def _findings(self, truth: ChangeHistory) -> list[Finding]:
        """Return the checkers' verdicts on the clients' histories. ``truth`` is the store's change log.

        Inconclusive verdicts are left out if the run had no majority or no operations, where they are to be
        expected. Raises ConfigError if a checker rejects a history as malformed.
        """
        try:
            found = self.workload.check(truth)
        except HistoryError as error:
            # Point to the script's line that repeats a value which must be unique, if there is one.
            raise self.scenario.error_at(first_repeat(self.scenario), error.reason) from None
        # The probes, which write and read at each member after healing, may have a history of their own.
        if self.clients.has_separate_probes:
            found += self.clients.probes.check(truth)
        if self._lacks_majority or not self.scenario.operations:
            return [finding for finding in found if finding.verdict.validity is not Validity.UNKNOWN]
        return found

    def _checked_members(self) -> list[Member]:
        """Return the members to check: the healed voters, or all healed members if they lack a majority."""
        return self._healed if self._lacks_majority else self.healed_voters

    def _timed[T](self, name: str, work: Callable[[], T]) -> T:
        """Return the result of ``work``, and add its wall-clock time to that of the check ``name``."""
        begun = time.perf_counter()
        found = work()
        spent = self.result.check_seconds
        spent[name] = spent.get(name, 0.0) + time.perf_counter() - begun
        return found

    # ---------------------------------------------------------------- finishing

    def _finish_result(self) -> None:
        for member in self.world.members.values():
            self.coverage.check_final_state(member)
        self.driver.stop_counting()
        result = self.result
        result.operations = self.clients.operations
        result.completed = self.clients.completed
        result.digest = self.world.digest
        result.simulated = self.loop.now
        result.safety_seconds = self.driver.safety_seconds
        result.fault_seconds = self.driver.fault_seconds
        result.marks = dict(sorted(self.world.marks.items()))
        result.messages = dict(sorted(self.world.network.counts.items()))
        result.coverage = dict(sorted(self.world.coverage.items()))
        result.pairs = dict(self.world.pairs)
        result.in_force = dict(self.world.in_force)
        result.check_seconds["rules"] = self.world.observer.seconds

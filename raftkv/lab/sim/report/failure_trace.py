"""The detailed record of a failing run, from which ``report`` explains the failure.

A run is deterministic, so a failing one is simply repeated with this tracer, and passing runs cost nothing.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import RuleViolated
from raftkv.lab.sim.report.divergence import StateProbe
from raftkv.lab.sim.report.history import History, describe_configuration, describe_role
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.tracer import TimedObserver, Tracer
from raftkv.lab.sim.world.world import World
from raftkv.raft import Role, Status
from raftkv.trace import (
    Event,
)

MAX_FAULT_CHARS = 90


@dataclass(slots=True)
class Call:
    """A request that reached a member, and the member's state when it answered."""

    begun: float
    member: str
    message: Any
    committed: int  # the highest index that was committed anywhere when the request arrived
    ended: float | None = None
    state: Status | None = None
    response: Any = None
    error: BaseException | None = None


@dataclass(slots=True)
class ClientOperation:
    """An operation of a workload's client."""

    begun: float
    client: str
    via: str
    words: tuple[str, ...]
    ended: float | None = None
    outcome: str = ""


class _Observer(TimedObserver):
    def __init__(self, trace: "FailureTrace") -> None:
        super().__init__()
        self._trace = trace

    def observe(self, step: Step) -> None:
        """Record the step, and stop the recording if it violates an invariant."""
        self._trace.stepped(step)
        try:
            super().observe(step)
        except RuleViolated:
            self._trace.stop()
            raise


class FailureTrace(Tracer):
    """Records a run until its first failure. ``probe``, if given, samples the members' state machines."""

    world: World

    def __init__(self, probe: StateProbe | None = None) -> None:
        self.probe = probe
        self.history = History()
        self.calls: list[Call] = []
        self.operations: list[ClientOperation] = []
        self.errors: list[BaseException] = []
        self.states: dict[str, str] = {}
        """A description of each member at the failure."""

    def observer(self, clock: Callable[[], float]) -> TimedObserver:
        """See ``Tracer``."""
        return _Observer(self)

    def attach(self, world: World) -> None:
        """See ``Tracer``."""
        self.world = world
        world.on_request.append(self._on_request)

    def stop(self) -> None:
        """See ``Tracer``."""
        if not self.history.stopped:
            self.history.stopped = True
            for member in self.world.members.values():
                if self.probe is not None:
                    self.probe.finish(self.world.loop, member)
            self.states = {one.name: _describe_member(self.world, one) for one in self.world.members.values()}
        self.errors += [one["exception"] for _, one in self.world.loop.failures if "exception" in one]

    def stepped(self, step: Step) -> None:
        """Record a step of a core, unless a check has failed before it."""
        world = self.world
        if world.failures and not self.history.stopped:
            self.stop()
        self.history.stepped(world.loop.now, step)
        if self.probe is not None and step.before is None:
            member = world.members[step.node_id]  # its node is created just after its core
            world.loop.call_soon(self.probe.watch, world.loop, member, context=world.loop.world)

    def happened(self, now: float, name: str, event: Event) -> None:
        """See ``Tracer``."""
        self.history.happened(now, name, event)

    def crashed(self, now: float, name: str, outcome: str) -> None:
        """See ``Tracer``."""
        how = f"lost power (unsynced data kept: {outcome})" if outcome else "was killed"
        record = self.world.observer.ledger.members.get(int(name[1:]))
        if record is not None:
            vote = f"a vote for n{record.hard_state.vote}" if record.hard_state.vote else "no vote"
            how += f"; it had synced term {record.hard_state.term}, {vote} and {len(record.disk)} entries"
        self.history.note(now, "stop", name, how)

    def ended(self, now: float, name: str, reasons: list[BaseException]) -> None:
        """See ``Tracer``."""
        self.errors += reasons
        self.history.note(now, "exit", name, f"stopped: {reasons[0] if reasons else 'no error'}")

    def fault(self, now: float, kind: str, words: tuple[str, ...], seconds: float) -> None:
        """See ``Tracer``."""
        if kind not in ("start", "kill", "crash", "snapshot", "when"):  # their effects are noted
            text = " ".join((kind, *words))[:MAX_FAULT_CHARS] + (f" for {seconds:g} s" if seconds else "")
            self.history.note(now, "fault", "", f"fault: {text}", seconds)

    def healed(self, now: float, core: list[str]) -> None:
        """See ``Tracer``."""
        self.history.note(now, "heal", "", f"all faults of {', '.join(core)} ended")

    def requested(self, now: float, client: str, via: str, words: tuple[str, ...]) -> int:
        """See ``Tracer``."""
        self.operations.append(ClientOperation(now, client, via, words))
        return len(self.operations) - 1

    def responded(self, now: float, number: int, outcome: str, answer: object) -> None:
        """See ``Tracer``."""
        self.operations[number].ended, self.operations[number].outcome = now, outcome

    def _on_request(self, member: Member, message: Any, task: "asyncio.Task[Any]") -> None:
        world, node = self.world, member.node
        message = getattr(message, "request", message)  # the API workloads wrap their requests
        call = Call(world.loop.now, member.name, message, len(world.observer.ledger.committed))
        self.calls.append(call)

        def done(task: "asyncio.Task[Any]") -> None:
            if node is None or task.cancelled():
                return
            call.ended, call.state, call.error = world.loop.now, node.status(), task.exception()
            if call.error is None:
                call.response = task.result()
            else:
                self.errors.append(call.error)

        task.add_done_callback(done, context=world.loop.world)


def _describe_member(world: World, member: Member) -> str:
    """Describe a member's state, and what it is waiting for."""
    if member.running is None or (node := member.node) is None:
        return "is starting" if member.running else "is down" + (f" ({member.gone})" if member.gone else "")
    state = node.status()
    last, commit = state.log.last_index, state.commit_index
    text = f"is {describe_role(state)}, with last index {last}, commit {commit}, applied {node.applied_index}"
    unreachable = [
        one.name for one in world.members.values() if world.network.is_cut((member.number, one.number))
    ]
    is_leader = state.role is Role.LEADER
    facts = [
        (member.running.incarnation.paused, "it is paused"),
        (bool(unreachable), f"its messages to {' '.join(unreachable)} are lost"),
        (state.durable_index < last, f"it waits for its disk, which has {state.durable_index} entries"),
        (not node.wal.has_space, "its WAL has no space"),
        (node.installer.fetcher.is_fetching, "it is fetching a snapshot"),
        (bool(state.transferee), f"it is transferring leadership to n{state.transferee}"),
        (state.configuration_index > commit, f"uncommitted: {describe_configuration(state.configuration)}"),
        (is_leader and member.number not in state.configuration.voters, "it is not a voter"),
        (
            is_leader and state.log.term(commit) != state.term,
            "it has committed no entry of its term, so it cannot serve reads",
        ),
        (node.waiting > 0, f"{node.waiting} of its proposals wait to be applied"),
    ]
    for number, peer in state.peers.items():
        waits = (
            "waits for it to install a snapshot" if peer.state == "snapshot" else f"is in state {peer.state}"
        )
        where = f"matchIndex {peer.match_index}, nextIndex {peer.next_index}"
        facts.append(
            (peer.match_index < commit or peer.state != "replicate", f"for n{number} it {waits} ({where})")
        )
    return "; ".join([text, *(fact for applies, fact in facts if applies)])

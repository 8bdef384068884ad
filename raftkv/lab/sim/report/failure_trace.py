"""The detailed record of a failing run, from which ``report`` explains the failure.

A run is deterministic, so a failing one is simply repeated with this listener, and passing runs cost nothing.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import Violation
from raftkv.lab.sim.checks.reference import Reference
from raftkv.lab.sim.report.history import History, describe_configuration, describe_role
from raftkv.lab.sim.scenario import Fault, Operation
from raftkv.lab.sim.world.events import on
from raftkv.lab.sim.world.members import Member, Startup
from raftkv.lab.sim.world.world import World
from raftkv.raft import Entry, Role, Status

MAX_FAULT_CHARS = 90

STRIDE = 40
"""Entries between two comparisons of a member's state with the log, which are expensive."""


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
    requests: list[Any]
    ended: float | None = None
    outcome: str = ""


class Divergence(NamedTuple):
    """The first state of a member that differs from the log. At index ``previous`` it was still right."""

    at: float
    member: str
    applied: int
    previous: int
    difference: str


class FailureTrace(History):
    """Records a run until its first failure.

    With ``closely``, it compares the members' states with the log: at those indexes, and every ``STRIDE``.
    """

    world: World

    def __init__(self, closely: range | None = None) -> None:
        super().__init__(lambda: self.world.loop.now)
        self.divergence: Divergence | None = None
        self._closely = closely
        self._compared: dict[int, int] = {}  # by member: the last index at which it was right
        self.calls: list[Call] = []
        self.operations: list[ClientOperation] = []
        self._open: dict[int, ClientOperation] = {}  # by the id of the operation
        self.errors: list[BaseException] = []
        self.states: dict[str, str] = {}
        """A description of each member at the failure."""

    def follow(self, world: World) -> None:
        """Record the events of a world."""
        self.world = world
        world.subscribe(self)

    def failed(self) -> None:
        if not self.stopped:
            self.stopped = True
            for member in self.world.members.values():
                if member.node is not None and member.node.status().commit_index == member.node.applied_index:
                    self._compare(member, member.node.applied_index)
            self.states = {one.name: _describe_member(self.world, one) for one in self.world.members.values()}
        self.errors += [one["exception"] for _, one in self.world.loop.failures if "exception" in one]

    def violated(self, step: Step, violation: Violation) -> None:
        self.failed()

    def recovered(self, member: Member, startup: Startup) -> None:
        if member.node is not None and self._closely is not None:
            self._compared[member.number] = member.node.applied_index
            self._compare(member, member.node.applied_index)
            on(member.node.observer, "applied", partial(self._applied, member, self._closely))

    def _applied(self, member: Member, closely: range, entry: Entry) -> None:
        if entry.index in closely or entry.index % STRIDE == 0:
            self._compare(member, entry.index)

    def _compare(self, member: Member, index: int) -> None:
        if self._closely is not None and self.divergence is None and member.node and not member.wiped:
            previous, self._compared[member.number] = self._compared[member.number], index
            if found := self.world.get(Reference).difference(member.node.machine, index):
                self.divergence = Divergence(self.world.loop.now, member.name, index, previous, found)

    def crashed(self, node: int, outcome: str = "") -> None:
        how = f"lost power (unsynced data kept: {outcome})" if outcome else "was killed"
        if (record := self.world.observer.ledger.members.get(node)) is not None:
            vote = f"a vote for n{record.hard_state.vote}" if record.hard_state.vote else "no vote"
            how += f"; it had synced term {record.hard_state.term}, {vote} and {len(record.disk)} entries"
        self.note("stop", f"n{node}", how)

    def exited(self, member: Member, errors: list[BaseException]) -> None:
        self.errors += errors
        self.note("exit", member.name, f"stopped: {errors[0] if errors else 'no error'}")

    def injected(self, fault: Fault) -> None:
        if fault.kind not in ("start", "kill", "crash", "snapshot", "when"):  # their effects are noted
            self.note("fault", "", f"fault: {fault.text:.{MAX_FAULT_CHARS}}", fault.seconds)

    def healed(self, members: list[Member]) -> None:
        self.note("heal", "", f"all faults of {', '.join(member.name for member in members)} ended")

    def requested(self, operation: Operation, requests: list[Any]) -> None:
        self.operations.append(ClientOperation(self.world.loop.now, *operation[1:], requests))
        self._open[id(operation)] = self.operations[-1]

    def calls_of(self, operation: ClientOperation) -> list[Call]:
        """Return those requests of an operation that reached a member."""
        sent = {id(request) for request in operation.requests}
        return [call for call in self.calls if id(call.message) in sent and call.begun >= operation.begun]

    def responded(self, operation: Operation, outcome: str, answer: object) -> None:
        found = self._open.pop(id(operation))
        found.ended, found.outcome = self.world.loop.now, outcome

    def serving(self, member: Member, request: Any, task: "asyncio.Task[Any]") -> None:
        world, node = self.world, member.node
        message = getattr(request, "request", request)  # the API workloads wrap their requests
        call = Call(world.loop.now, member.name, message, len(world.observer.ledger.committed))
        self.calls += [] if self.stopped else [call]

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

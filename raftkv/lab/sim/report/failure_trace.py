"""The detailed record of a failing run, from which ``report`` explains the failure.

A run is deterministic, so a failing one is simply repeated with this listener, and passing runs cost nothing.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from raftkv.errors import NodeStopped, RequestError
from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import Violation
from raftkv.lab.sim.api.content import difference_from_model
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.faults.driver import KINDS, members_in
from raftkv.lab.sim.report.headline import one_line
from raftkv.lab.sim.scenario import Fault, Operation, member_name
from raftkv.lab.sim.world.calls import ClientStream
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.members import Member, Startup
from raftkv.lab.sim.world.states import STATES, MemberStates
from raftkv.lab.sim.world.world import World
from raftkv.raft import Configuration, Entry, EntryKind, Role, Status, Write
from raftkv.server.state.commands import decode_command
from raftkv.text.values import plain
from raftkv.trace import (
    DiskStalled,
    Event,
    LogTruncated,
    PeerLostEntries,
    SnapshotDamaged,
    SnapshotFailed,
    SnapshotInstalled,
    SnapshotOffered,
    SnapshotTaken,
    TornTailCut,
    VoteNotCounted,
    describe,
)

MAX_FAULT_CHARS = 90

MAX_VALUE_CHARS = 200
"""A message, request or response is truncated to this many characters."""

STRIDE = 40
"""Entries between two comparisons of a member's state with the log, which are expensive."""


EVENT_TOPICS: dict[type, str] = {
    LogTruncated: "truncation",
    SnapshotTaken: "snapshot",
    SnapshotOffered: "offer",
    SnapshotInstalled: "install",
    VoteNotCounted: "dropped vote",
    **dict.fromkeys((SnapshotFailed, SnapshotDamaged, TornTailCut, PeerLostEntries, DiskStalled), "disk"),
}
"""The members' events that can bear on a failure, with the topic of their notes."""


class Note(NamedTuple):
    """Something that happened to ``member``, or to the cluster if that is "". A fault lasts ``until``."""

    at: float
    topic: str
    member: str
    text: str
    until: float = 0.0
    targets: tuple[str, ...] = ()  # the members that a fault names


class TimedStep(NamedTuple):
    """A step of a core, and the last index of its log before and after it."""

    at: float
    step: Step
    last_before: int
    last_after: int


class StepTrace(Listener):
    """Records steps and events until ``stopped`` is set. Times are seconds, or the numbers of commands."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.notes: list[Note] = []
        self.steps: list[TimedStep] = []
        self.stopped = False
        self._last_indexes: dict[int, int] = {}

    def note(
        self, topic: str, member: str, text: str, seconds: float = 0.0, targets: tuple[str, ...] = ()
    ) -> None:
        """Add a note about ``member``, or the cluster if "". A fault lasts ``seconds`` at ``targets``."""
        if not self.stopped:
            self.notes.append(Note(self._clock(), topic, member, text, self._clock() + seconds, targets))

    def happened(self, node: int, event: Event) -> None:
        """Note an event of a member, if it can bear on a failure."""
        if (topic := EVENT_TOPICS.get(type(event))) is not None:
            text = describe(event, member_name, member_name(node))
            self.note(topic, member_name(node), f"found that {text}" if text.startswith("the ") else text)

    def crashed(self, node: int, outcome: str = "") -> None:
        self.note("stop", member_name(node), "crashed")

    def stepped(self, step: Step) -> None:
        """Record a step, and note a restart, an election, a transfer or a new configuration."""
        if self.stopped:
            return
        before, after, name = step.before, step.after, member_name(step.node_id)
        last, previous = after.log.last_index, self._last_indexes.get(step.node_id)
        self.steps.append(TimedStep(self._clock(), step, last if previous is None else previous, last))
        self._last_indexes[step.node_id] = last
        log = f"last index {last} and commit index {after.commit_index}"
        if before is None:
            if previous is not None:  # not its first start
                base = f"the snapshot at index {after.snapshot.index}" if after.snapshot else "no snapshot"
                vote = f"a vote for n{after.vote}" if after.vote else "no vote"
                self.note("start", name, f"restarted in term {after.term} with {vote}, {base}, {log}")
        elif after.role is Role.LEADER and before.role is not Role.LEADER:
            self.note("election", name, f"became leader of term {after.term}, with {log}")
        elif before.role is Role.LEADER and after.role is not Role.LEADER:
            self.note("step-down", name, f"stepped down as leader of term {before.term}")
        elif after.configuration != before.configuration:
            topic = "configuration" if after.role is Role.LEADER else "adoption"
            where = f"switched to the configuration at index {after.configuration_index}"
            self.note(topic, name, f"{where}: {describe_configuration(after.configuration)}")
        elif after.transferee and after.transferee != before.transferee:
            self.note("transfer", name, f"began to transfer its leadership to n{after.transferee}")


def describe_configuration(configuration: Configuration) -> str:
    """List the voters and the learners."""
    voters = " ".join(map(member_name, configuration.voters))
    learners = " ".join(map(member_name, configuration.learners))
    return f"voters {voters or 'none'}" + (f", learners {learners}" if learners else "")


def describe_role(state: Status) -> str:
    """Describe a member's role and term, and its leader if it is a follower."""
    if state.role is not Role.FOLLOWER:
        return f"{state.role.value} in term {state.term}"
    leader = f"of {member_name(state.leader)}" if state.leader else "without a leader"
    return f"follower {leader} in term {state.term}"


@dataclass(slots=True)
class ServedRequest:
    """A request that reached a member, and the member's state when it answered."""

    begun: float
    member: str
    client: int
    operation: int
    message: Any
    committed: int  # the highest index that was committed anywhere when the request arrived
    ended: float | None = None
    state: Status | None = None
    response: Any = None
    error: BaseException | None = None


class TracedOperation(NamedTuple):
    """An operation of a workload's client, and when it really began."""

    begun: float
    operation: Operation


class Divergence(NamedTuple):
    """The first state of a member that differs from the log. At index ``previous`` it was still right."""

    at: float
    member: str
    applied: int
    previous: int
    difference: str


class FailureTrace(StepTrace):
    """Records a run until its first failure.

    With ``closely``, it compares the members' states with the log: at those indexes, and every ``STRIDE``.
    """

    world: World

    def __init__(self, closely: range | None = None) -> None:
        """Begin an empty trace. With ``closely``, it also compares the members' states with the model.

        That happens at the log indexes in ``closely``, and at every ``STRIDE``-th. None compares nothing.
        """
        super().__init__(lambda: self.world.loop.now)
        self.divergence: Divergence | None = None
        self._closely = closely
        self._compared: dict[int, int] = {}  # by member: the last index at which it was right
        self.calls: dict[int, ServedRequest] = {}  # by the number of the call
        self.operations: dict[int, TracedOperation] = {}  # by their numbers
        self.errors: list[BaseException] = []
        self.states: dict[str, str] = {}
        """A description of each member at the failure."""
        self._postponed_states: dict[str, str] = {}

    def follow(self, world: World) -> None:
        """Record the events of a world."""
        self.world = world
        world.subscribe(self)

    def failed(self) -> None:
        """Stop recording at the first failure, and keep a description of each member at that moment."""
        if not self.stopped:
            self.stopped = True
            for member in self.world.members.values():
                if member.node is not None and member.node.status().commit_index == member.node.applied_index:
                    self._compare(member, member.node.applied_index)
            self.states = self._postponed_states if self.world.postponed else self._describe_members()

    def postponed(self) -> None:
        self._postponed_states = self._describe_members()

    def _describe_members(self) -> dict[str, str]:
        return {member.name: _describe_member(self.world, member) for member in self.world.members.values()}

    def raised(self, error: BaseException) -> None:
        self.errors.append(error)

    def violated(self, step: Step, violation: Violation) -> None:
        self.failed()

    def recovered(self, member: Member, startup: Startup) -> None:
        """Watch the node of a member that has just started. If states are compared, begin with this one."""
        assert member.node is not None, f"{member.name} has not started"
        on(member.node.steps, "refused", partial(self._refused, member))
        intercept(member.node.applier, "install_snapshot", partial(self._install, member))
        if self._closely is not None:
            self._compared[member.number] = member.node.applied_index
            self._compare(member, member.node.applied_index)
            on(member.node.steps, "applied", partial(self._applied, member, self._closely))

    def _refused(self, member: Member, command: object) -> None:
        self.note("refused command", member.name, f"could not append its own command {short(command)}")

    def _install(self, member: Member, install: Callable[[Write], None], write: Write) -> None:
        self._note_half_done(member, "began to install a snapshot")
        install(write)

    def going_down(self, member: Member) -> None:
        self._note_half_done(member, "went down")

    def _note_half_done(self, member: Member, what: str) -> None:
        if unfinished := _unfinished_work(self.world, member):
            self.note(what, member.name, f"{what} with unfinished work: {'; '.join(unfinished)}")

    def _applied(self, member: Member, closely: range, entry: Entry) -> None:
        if entry.index in closely or entry.index % STRIDE == 0:
            self._compare(member, entry.index)

    def _compare(self, member: Member, index: int) -> None:
        """Compare a member's state with the model at ``index``, and keep the run's first difference."""
        is_looking = self._closely is not None and self.divergence is None
        if not is_looking or member.node is None or member.is_shut_out:
            return
        previous = self._compared[member.number]
        self._compared[member.number] = index
        if difference := difference_from_model(member.node.machine, index, history_of(self.world)):
            self.divergence = Divergence(self.world.loop.now, member.name, index, previous, difference)

    def crashed(self, node: int, outcome: str = "") -> None:
        """Note a crash, and what the member had on disk. ``outcome`` is "" if only the process was killed."""
        how = f"lost power (unsynced data kept: {outcome})" if outcome else "was killed"
        if (record := self.world.observer.ledger.members.get(node)) is not None:
            vote = f"a vote for n{record.hard_state.vote}" if record.hard_state.vote else "no vote"
            how += f"; it had synced term {record.hard_state.term}, {vote} and {len(record.disk)} entries"
        self.note("stop", f"n{node}", how)

    def exited(self, member: Member, errors: list[BaseException]) -> None:
        self.note("exit", member.name, f"stopped: {plain(errors[0]) if errors else 'no error'}")

    def injected(self, fault: Fault) -> None:
        """Note a fault, with the members that it names and its duration."""
        if fault.kind not in ("start", "kill", "crash", "snapshot", "when"):  # their effects are noted
            named = members_in(fault.words)
            targets = tuple(member.name for member in self.world.members.values() if member.name in named)
            seconds = fault.seconds
            if KINDS[fault.kind].lasts and not seconds:  # it lasts until the healing
                seconds = self.world.scenario.safety_end - self.world.loop.now
            self.note("fault", "", f"fault: {fault.text:.{MAX_FAULT_CHARS}}", seconds, targets)

    def healed(self, members: list[Member]) -> None:
        self.note("heal", "", f"all faults of {', '.join(member.name for member in members)} ended")

    def requested(self, operation: Operation, number: int) -> None:
        self.operations[number] = TracedOperation(self.world.loop.now, operation)

    def serving(self, member: Member, stream: ClientStream) -> None:
        if not self.stopped and stream.is_unary:
            call, committed = stream.call, self.world.observer.ledger.committed.end
            self.calls[call.number] = ServedRequest(
                self.world.loop.now, member.name, call.client, call.operation, call.request, committed
            )

    def served(self, member: Member, stream: ClientStream) -> None:
        """Record the answer to a request and the member's state, and note an unusual error."""
        request, answer = self.calls.get(stream.call.number), stream.call.answer
        if request is None or member.node is None or answer is None:
            return
        request.ended, request.state = self.world.loop.now, member.node.status()
        if not isinstance(answer, Exception):
            request.response = answer
            return
        request.error = answer
        # A RequestError is the request's regular result. NodeStopped only follows from the member's exit.
        if not isinstance(answer, RequestError | NodeStopped):
            self.note(
                "refused call", member.name, f"ended the request {short(request.message)} with: {answer}"
            )


def short(value: object) -> str:
    """Return a value as one line of at most ``MAX_VALUE_CHARS``."""
    text = one_line(plain(value))
    return text if len(text) <= MAX_VALUE_CHARS else f"{text[:MAX_VALUE_CHARS]}..."


def describe_entry(entry: Entry) -> str:
    """Describe an entry and its request."""
    what = short(decode_command(entry.data).request) if entry.kind == EntryKind.COMMAND else "no command"
    return f"entry {entry.index} of term {entry.term}: {what}"


def _unfinished_work(world: World, member: Member) -> list[str]:
    """Describe the notable states that a member is in, such as having applied only a part of an entry."""
    states = world.get(MemberStates)
    texts = {state: STATES[state].text for state in states.of(member.number)}
    if (probe := states.probe_of(member.number)) is not None and probe.half_applied is not None:
        texts["half-applied"] = f"it has applied a part of {describe_entry(probe.half_applied)}"
    return list(texts.values())


def _describe_member(world: World, member: Member) -> str:
    """Describe a member's state, and what it is waiting for."""
    if member.running is None:
        return f"is down ({member.gone})" if member.gone else "is down"
    node = member.node
    if node is None:
        return "is starting"
    state = node.status()
    last, commit = state.log.last_index, state.commit_index
    text = f"is {describe_role(state)}, with last index {last}, commit {commit}, applied {node.applied_index}"
    unreachable = [
        other.name for other in world.members.values() if world.network.is_cut((member.number, other.number))
    ]
    is_leader = state.role is Role.LEADER
    possible_obstacles = [
        (member.running.incarnation.paused, "it is paused"),
        (bool(unreachable), f"its messages to {' '.join(unreachable)} are lost"),
        (state.durable_index < last, f"it waits for its disk, which has {state.durable_index} entries"),
        (not node.wal.has_space, "its WAL has no space"),
        (bool(state.transferee), f"it is transferring leadership to n{state.transferee}"),
        (state.configuration_index > commit, f"uncommitted: {describe_configuration(state.configuration)}"),
        (is_leader and member.number not in state.configuration.voters, "it is not a voter"),
        (
            is_leader and state.log.term(commit) != state.term,
            "it has committed no entry of its term, so it cannot serve reads",
        ),
        (node.waiting > 0, f"{node.waiting} of its proposals wait to be applied"),
    ]
    obstacles = [obstacle for applies, obstacle in possible_obstacles if applies]
    return "; ".join([text, *_unfinished_work(world, member), *obstacles, *_lagging_peers(state)])


def _lagging_peers(state: Status) -> list[str]:
    """Describe each follower that lacks committed entries, or to which a leader is not replicating."""
    texts = []
    for number, peer in state.peers.items():
        if peer.match_index >= state.commit_index and peer.state == "replicate":
            continue
        waits = (
            "waits for it to install a snapshot" if peer.state == "snapshot" else f"is in state {peer.state}"
        )
        texts.append(f"for n{number} it {waits} (matchIndex {peer.match_index}, nextIndex {peer.next_index})")
    return texts

"""A test cluster of bare cores, whose network, disks and clocks advance only on command.

``CoreCluster`` is the host of every core and follows the contract exactly. It sends ``Ready.messages``
immediately, sends ``Write.after`` once the Write is durable, and applies committed entries in order. A Write
becomes durable when ``persist`` is called, or immediately with ``instant_disks``; a crash loses the others.
Each link has a queue in which messages wait until they are delivered, dropped or duplicated. A snapshot's
file is modelled as the list of entries that it covers, and arrives with its InstallSnapshot.

The invariants of ``raftkv.lab.invariants`` are checked after every step. Any core works that implements
``raftkv.raft.Consensus`` and is constructed like ``make_core``.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from itertools import permutations
from random import Random
from typing import Any, Protocol

from raftkv import trace
from raftkv.errors import MemberRemoved, ProposalDropped
from raftkv.lab.invariants.ledger import (
    ChangeProposed,
    Compacted,
    Event,
    Persisted,
    Proposed,
    ReadAsked,
    Received,
    Reported,
    Started,
    Step,
    Ticked,
    TransferAsked,
)
from raftkv.lab.invariants.rules import Observer, RuleViolated
from raftkv.lab.rafttest.describe import (
    describe_configuration,
    describe_entries,
    describe_event,
    describe_message,
    describe_write,
    name,
)
from raftkv.raft import (
    Change,
    Configuration,
    Consensus,
    Entry,
    EntryKind,
    HardState,
    Message,
    Part,
    PeerEvent,
    ReadState,
    Ready,
    Role,
    Snapshot,
    Status,
    Write,
    bootstrap_entry,
    decode_configuration,
    make_core,
)
from raftkv.raft.messages import AppendEntries, RequestPreVote, RequestVote, TimeoutNow
from raftkv.trace import Emit, LeaderChanged

ELECTION_TICKS = 10

MAX_READY = 1000
"""Maximum number of Readys after one call. A core that returns more fails the test as an endless loop."""

MAX_IN_FLIGHT = 2000
"""A round of delivery that adds more messages than this to those in flight counts as a flood."""

Link = tuple[int, int]
Narrate = Callable[[str], None]


class CoreMaker(Protocol):
    """Factory that creates a core from its disk state: ``make_core``, or a class with that signature.

    ``snapshot`` and ``lease_reads`` are passed only when they are set.
    """

    def __call__(
        self,
        node_id: int,
        entries: Sequence[Entry],
        hard_state: HardState,
        /,
        *,
        rng: Random,
        election_ticks: int,
        emit: Emit,
        snapshot: Snapshot | None = ...,
        lease_reads: bool = ...,
    ) -> Consensus:
        """Return the core of member ``node_id``."""


def parts_of(make: CoreMaker) -> frozenset[Part]:
    """Return the features that a factory's cores declare, or all features if it declares nothing."""
    parts: frozenset[Part] = getattr(make, "parts", frozenset(Part))
    return parts


class Impossible(AssertionError):
    """A command cannot be executed in this state, for example because its member is down."""


class NotLive(AssertionError):
    """The cluster makes no progress although nothing prevents it."""


class LongestTimeouts(Random):
    """A ``Random`` that always picks the longest election timeout, so the script decides who times out."""

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        """Return the highest possible value."""
        return (start if stop is None else stop) - 1

    def random(self) -> float:
        """Return the highest possible value."""
        return 1 - 2**-53

    def _randbelow(self, n: int) -> int:
        """Return the highest value.

        ``choice`` and ``shuffle`` would loop forever on a constant ``random``.
        """
        return n - 1


class SimulatedDisk:
    """The state of a member that survives a crash."""

    def __init__(self, hard_state: HardState, entries: Sequence[Entry]) -> None:
        self.hard_state = hard_state
        self.entries = list(entries)
        self.snapshot: Snapshot | None = None

    @property
    def base(self) -> int:
        """The snapshot's last index, or 0. ``entries`` begin after it."""
        return self.snapshot.index if self.snapshot is not None else 0

    def store(self, write: Write) -> None:
        """Apply one Write."""
        self.hard_state = write.hard_state or self.hard_state
        if write.snapshot is not None:
            assert write.snapshot.index > self.base, f"{write.snapshot} replaces {self.snapshot}"
            self.snapshot, self.entries = write.snapshot, []
        if write.truncate_from:
            assert write.truncate_from > self.base, f"{write} truncates into {self.snapshot}"
            del self.entries[write.truncate_from - self.base - 1 :]
        for entry in write.entries:
            last = self.base + len(self.entries)
            assert entry.index == last + 1, (
                f"a Write with truncate_from {write.truncate_from} appends entry {entry.index}, "
                f"but the disk ends at entry {last}"
            )
            self.entries.append(entry)

    def publish(self, snapshot: Snapshot) -> None:
        """Store the member's own snapshot, unless the disk already has a newer one."""
        if snapshot.index > self.base:
            self.entries = [entry for entry in self.entries if entry.index > snapshot.index]
            self.snapshot = snapshot


class CoreMember:
    """One member: its disk, its core while it is running, and the state of its host."""

    def __init__(self, node_id: int, disk: SimulatedDisk) -> None:
        self.node_id = node_id
        self.disk = disk
        self.core: Consensus | None = None
        self.writes: deque[Write] = deque()
        self.applied: list[Entry] = []
        self.reads: list[ReadState] = []
        self.configuration: Configuration | None = None  # the last one in a Ready
        self.making: Snapshot | None = None  # a snapshot that is not on disk yet
        self.removed = False  # it received a RemovedNotice and never restarts

    def cut(self) -> Snapshot:
        """Return the metadata of a snapshot of the state machine's current state."""
        last = self.applied[-1]
        changes = [entry for entry in self.applied if entry.kind == EntryKind.CONFIGURATION]
        configuration, _context = decode_configuration(changes[-1].data)
        return Snapshot(last.index, last.term, configuration)

    @property
    def running(self) -> Consensus:
        """The core. Raises Impossible if the member is down."""
        if self.core is None:
            raise Impossible(f"{name(self.node_id)} is down")
        return self.core

    @property
    def status(self) -> Status:
        """The core's status. Raises Impossible if the member is down."""
        return self.running.status()


class Members(dict[int, CoreMember]):
    """The members by id."""

    def __missing__(self, node: int) -> CoreMember:
        raise Impossible(f"there is no {name(node)}")


def figure_log(terms: Sequence[int], voters: Sequence[int]) -> list[Entry]:
    """Build a log from a row of terms, as in the paper's figures. The first is the bootstrap entry."""
    assert terms and terms[0] == 1, "every log begins with the bootstrap entry of term 1"
    rest = [
        Entry(term, index, EntryKind.COMMAND, b"%d.%d" % (index, term))
        for index, term in enumerate(terms[1:], 2)
    ]
    return [bootstrap_entry(voters, b""), *rest]


class Tracer:
    """Hooks for observing a cluster, for example to draw a timeline. They do nothing unless overridden."""

    def stepped(self, step: Step) -> None:
        """Observe a call of a core and its effects, before the invariants are checked."""

    def happened(self, node: int, event: trace.Event) -> None:
        """Observe a trace event from a core. The step that caused it follows."""

    def sent(self, message: Message) -> None:
        """Observe that one copy of a message is sent."""

    def arrived(self, message: Message) -> None:
        """Observe that a message arrives, just before its target processes it."""

    def lost(self, message: Message, why: str) -> None:
        """Observe that a message is lost."""

    def crashed(self, node: int) -> None:
        """Observe that a member crashes."""


NO_TRACER = Tracer()
"""The default hooks, which do nothing."""


class CoreCluster:
    """A Raft group of members 1 to ``size``, their links, and an observer that checks every step."""

    def __init__(
        self,
        size: int,
        *,
        make: CoreMaker = make_core,
        rng: Random | None = None,
        instant_disks: bool = True,
        narrate: Narrate | None = None,
        lease_reads: bool = False,
        observer: Callable[[], Observer] = Observer,
        parts: frozenset[Part] | None = None,
    ) -> None:
        self.make = make
        self.parts = parts_of(make) if parts is None else parts  # the optional features of the core
        self.lease_reads = lease_reads
        self.files: dict[Snapshot, tuple[Entry, ...]] = {}  # the entries that each snapshot covers
        self.rng = rng or LongestTimeouts()
        self.instant_disks = instant_disks
        self.narrate = narrate
        self.observer = observer()
        self.tracer = NO_TRACER
        self.voters = tuple(range(1, size + 1))
        self.links: defaultdict[Link, deque[Message]] = defaultdict(deque)
        self.links |= {(one, other): deque() for one in self.voters for other in self.voters if one != other}
        self.cut: set[Link] = set()
        self.held: dict[str, Message] = {}  # by label: messages taken off their link until ``release``
        self.members = Members()
        self.now = 0
        """The number of heartbeat intervals that have passed for all members together."""
        self.clocks: dict[int, int] = {}
        """The last of those intervals for which each member has had its tick."""
        self.paused: set[int] = set()
        self.bare_majority: list[int] = []
        """The members that the last ``settle among`` left running, if it could do without any."""
        self._limits: dict[str, int] = {}  # attributes to set on every core
        for node in self.voters:
            # Every log begins with the committed bootstrap entry, of term 1.
            disk = SimulatedDisk(HardState(term=1, vote=0, commit=1), figure_log([1], self.voters))
            self.members[node] = CoreMember(node, disk)
        self._last_context = 0  # the id of the latest read
        self._is_batching = False  # while set, a step does not take the Readys of its core
        for node in self.voters:
            self._adopt_disk(node)  # the observer accepts it as given
            self.restart(node)

    # ---------------------------------------------------------------- members

    def set_log(self, node: int, terms: Sequence[int], hard_state: HardState | None = None) -> None:
        """Restart ``node`` with a log that has these terms, without checking how it could have arisen."""
        entries = figure_log(terms, self.voters)
        hard_state = hard_state or HardState(term=terms[-1], vote=0, commit=1)
        self.members[node].disk = SimulatedDisk(hard_state, entries)
        self.members[node].core = None
        self._adopt_disk(node)
        self.restart(node)

    def start(self, node: int) -> None:
        """Start a new member with an empty disk. A membership change must add it to the cluster."""
        if node in self.members:
            raise Impossible(f"{name(node)} already exists")
        self.members[node] = CoreMember(node, SimulatedDisk(HardState(), []))
        self.restart(node)

    def _adopt_disk(self, node: int) -> None:
        disk = self.members[node].disk
        self.observer.ledger.adopt(node, disk.hard_state, disk.entries)

    def crash(self, node: int, kept: int = 0) -> None:
        """Crash a member. The first ``kept`` of its Writes in flight reach the disk."""
        member = self.members[node]
        if member.core is None or kept > len(member.writes):
            raise Impossible(f"{name(node)} is down, or has fewer writes in flight")
        for write in list(member.writes)[:kept]:
            member.disk.store(write)
        member.writes.clear()
        self.paused.discard(node)
        member.core = member.making = None
        self.observer.ledger.crashed(node, kept=kept)
        self.tracer.crashed(node)

    def restart(self, node: int) -> None:
        """Start a member from the state on its disk."""
        member = self.members[node]
        if member.core is not None:
            raise Impossible(f"{name(node)} is running")
        if member.removed:
            raise Impossible(f"{name(node)} was removed")
        disk, entries = member.disk, tuple(member.disk.entries)
        # The state machine is the list of applied entries. It begins with those that the snapshot covers.
        member.applied = list(self.files[disk.snapshot]) if disk.snapshot is not None else []
        member.reads.clear()
        self.clocks[node] = self.now
        options: dict[str, Any] = {"lease_reads": True} if self.lease_reads else {}
        if disk.snapshot is not None:
            options["snapshot"] = disk.snapshot
        member.core = self.make(
            node,
            entries,
            disk.hard_state,
            rng=self.rng,
            election_ticks=ELECTION_TICKS,
            emit=lambda event: self._emit(node, event),
            **options,
        )
        self._set_limits(member.core)
        # The start is checked like any step, but has no earlier status and no call to make.
        self._run_step(
            node, before=None, event=Started(disk.hard_state, entries, disk.snapshot), call=lambda: None
        )

    def limit(self, attribute: str, value: int) -> None:
        """Set an attribute of every core that has it, now and at each restart."""
        self._limits[attribute] = value
        for node in self.running():
            self._set_limits(self.members[node].running)

    def _set_limits(self, core: Consensus) -> None:
        for attribute, value in self._limits.items():
            if hasattr(core, attribute):
                setattr(core, attribute, value)

    def _emit(self, node: int, event: trace.Event) -> None:
        self.tracer.happened(node, event)
        follows_itself = isinstance(event, LeaderChanged) and event.leader == node
        if self.narrate and not follows_itself:
            self.narrate(describe_event(node, event))

    def running(self) -> list[int]:
        """Return the members that are up."""
        return [node for node, member in self.members.items() if member.core is not None]

    def awake(self) -> list[int]:
        """Return the members that are up and not paused."""
        return [node for node in self.running() if node not in self.paused]

    def down(self) -> list[int]:
        """Return the members that are down and have not been removed."""
        return [node for node, member in self.members.items() if member.core is None and not member.removed]

    def leaders(self) -> list[int]:
        """Return the members that believe they are the leader."""
        return [node for node in self.running() if self.members[node].status.role is Role.LEADER]

    # ---------------------------------------------------------------- clocks that advance together

    def pass_interval(self, *, in_turn: bool = False) -> None:
        """Let one heartbeat interval pass: tick every member that is neither paused nor a tick ahead.

        With ``in_turn``, all messages are delivered after each member's tick.
        """
        self.now += 1
        for node in self.awake():
            # ``core`` is None if one of those deliveries told the member of its removal.
            if self.clocks[node] < self.now and self.members[node].core is not None:
                self.clocks[node] = self.now
                self.tick(node)
                if in_turn:
                    self.stabilize()

    def tick_ahead(self, node: int) -> None:
        """Give a member the tick of the next interval early."""
        if self.clocks.get(node, 0) > self.now:
            raise Impossible(f"{name(node)} is already ahead")
        self.tick(node)
        self.clocks[node] = self.now + 1

    def pause(self, node: int) -> None:
        """Stop a member's clock until ``resume``."""
        if node not in self.awake():
            raise Impossible(f"{name(node)} is down or paused")
        self.paused.add(node)

    def resume(self, node: int) -> None:
        """Resume a paused member, with a single tick that tells its core how many intervals have passed."""
        if node not in self.paused:
            raise Impossible(f"{name(node)} is not paused")
        self.paused.remove(node)
        intervals = self.now + 1 - self.clocks[node]  # those that it missed, and the next one early
        self.clocks[node] = self.now + 1
        if intervals:
            self.wake(node, intervals)

    # ---------------------------------------------------------------- calls of the core

    def tick(self, node: int, count: int = 1) -> None:
        """Advance the clock of ``node`` by ``count`` heartbeat intervals."""
        for _ in range(count):
            self._call(node, Ticked(), self.members[node].running.tick)

    def wake(self, node: int, intervals: int) -> None:
        """Resume ``node`` after a pause of ``intervals``, with one tick that reports the pause's length."""
        core = self.members[node].running
        self._call(node, Ticked(intervals), lambda: core.tick(intervals))

    def timeout(self, node: int) -> None:
        """Tick ``node`` until its election timer fires."""
        if not self.tick_until_timeout(node):
            raise NotLive(f"{name(node)} does not stand for election")

    def tick_until_timeout(self, node: int) -> bool:
        """Tick ``node`` for at most four election timeouts. Return whether it started an election."""
        term = self.members[node].status.term
        for _ in range(4 * ELECTION_TICKS):
            requested_votes = self._call(node, Ticked(), self.members[node].running.tick)
            status = self.members[node].status
            if requested_votes or status.role is Role.LEADER or status.term > term:
                return True
        return False

    def stand(self, node: int) -> None:
        """Make ``node`` start an election immediately, by giving it a TimeoutNow (thesis §3.10)."""
        core = self.members[node].running
        message = TimeoutNow(node, node, core.current_term)
        self._call(node, Received(message), lambda: core.step(message))

    def propose(self, node: int, data: bytes) -> None:
        """Propose a command at ``node``; raises NoLeader or TooManyRequests."""
        self._call(node, Proposed(data), lambda: self.members[node].running.propose(data))

    def read(self, node: int) -> int:
        """Request a read index at ``node`` and return the read's context. Raises NoLeader."""
        self._last_context += 1
        context = self._last_context
        self._call(node, ReadAsked(context), lambda: self.members[node].running.read_index(context))
        return context

    def change(self, node: int, change: Change) -> None:
        """Propose a membership change at ``node``. Raises the errors of ``propose_change``."""
        core = self.members[node].running
        self._call(node, ChangeProposed(change), lambda: core.propose_change(change, b""))

    def transfer(self, node: int, target: int) -> None:
        """Ask ``node`` to transfer leadership to ``target``. Raises the errors of ``transfer_leadership``."""
        core = self.members[node].running
        self._call(node, TransferAsked(target), lambda: core.transfer_leadership(target))

    def begin_snapshot(self, node: int) -> None:
        """Take a snapshot of the state machine of ``node``, without storing it yet."""
        member = self.members[node]
        if member.core is None or not member.applied:
            raise Impossible(f"{name(node)} is down, or has nothing to take a snapshot of")
        member.making = member.cut()  # its metadata
        self.files[member.making] = tuple(member.applied)  # its contents

    def end_snapshot(self, node: int, keep: int = 0) -> None:
        """Store the snapshot and compact the log, keeping the last ``keep`` entries that it covers."""
        member = self.members[node]
        snapshot, member.making = member.making, None
        if snapshot is None:
            raise Impossible(f"{name(node)} has not begun a snapshot")
        member.disk.publish(snapshot)
        first = max(1, snapshot.index + 1 - keep)
        core = member.running
        self._call(node, Compacted(snapshot, first), lambda: core.compacted(snapshot, first))

    def snapshot(self, node: int, keep: int = 0) -> None:
        """Take and store a snapshot in one step."""
        self.begin_snapshot(node)
        self.end_snapshot(node, keep)

    def report(self, node: int, peer: int, event: PeerEvent) -> None:
        """Give ``node`` a transport hint about ``peer``."""
        self._call(node, Reported(peer, event), lambda: self.members[node].running.report(peer, event))

    def report_lost_snapshots(self) -> None:
        """Report every snapshot that a leader waits for as failed. Call it when nothing is in flight."""
        for node in self.leaders():
            for peer, progress in self.members[node].status.peers.items():
                if progress.state == "snapshot":
                    self.report(node, peer, PeerEvent.SNAPSHOT_FAILED)

    def persist(self, node: int, count: int | None = None) -> None:
        """Make the oldest ``count`` Writes of ``node`` (default: all) durable, in one acknowledgement."""
        member = self.members[node]
        if count is not None and count > len(member.writes):
            raise Impossible(f"{name(node)} has fewer writes in flight")
        if count is None:
            count = len(member.writes)
        done = [member.writes.popleft() for _ in range(count)]
        if not done:
            return
        for write in done:
            member.disk.store(write)
            if write.snapshot is not None:  # a leader's snapshot replaces the state machine
                member.applied = list(self.files[write.snapshot])
                member.running.applied(write.snapshot.index)
        number = done[-1].number
        after = tuple(message for write in done for message in write.after)  # those that waited for the disk
        self._call(node, Persisted(number), lambda: member.running.persisted(number), after)

    # ---------------------------------------------------------------- the network

    def deliver(self, source: int, target: int, position: int = 0) -> None:
        """Deliver the message at ``position`` in a link's queue. It is lost if its target is down."""
        self._arrive(self._take(source, target, position))

    def deliver_batch(self, target: int) -> None:
        """Deliver all messages in flight to ``target``, and call ``ready`` only after the last one."""
        # One item for each message that is in flight now.
        sources = [source for (source, to), queue in self.links.items() if to == target for _ in queue]
        try:
            for number, source in enumerate(sources, 1):
                self._is_batching = number < len(sources)
                self.deliver(source, target)
        finally:
            self._is_batching = False

    def hold(self, label: str, source: int, target: int, position: int = 0) -> None:
        """Take a message off its link until ``release``. It outlasts partitions and restarts."""
        if label in self.held:
            raise Impossible(f"a message is already held as {label}")
        self.held[label] = self._take(source, target, position)

    def release(self, label: str) -> None:
        """Deliver a held message, even if its link is cut."""
        if label not in self.held:
            raise Impossible(f"no message is held as {label}")
        self._arrive(self.held.pop(label))

    def _arrive(self, message: Message) -> None:
        target = message.target
        core = self.members[target].core if target in self.members else None
        if self.narrate:
            self.narrate(describe_message(message, is_lost=core is None))
        if core is None:
            self.tracer.lost(message, f"{name(target)} is down")
            return
        self.tracer.arrived(message)
        self._call(target, Received(message), lambda: core.step(message))

    def drop(self, source: int, target: int, position: int = 0) -> None:
        """Drop the message at ``position`` in a link's queue."""
        message = self._take(source, target, position)
        self.tracer.lost(message, "dropped")
        if self.narrate:
            self.narrate(describe_message(message, is_lost=True))

    def duplicate(self, source: int, target: int, position: int = 0) -> None:
        """Append a copy of a message to its link's queue."""
        queue = self.links[source, target]
        if position >= len(queue):
            raise Impossible(f"there is no such message in flight from {name(source)} to {name(target)}")
        queue.append(queue[position])
        self.tracer.sent(queue[position])

    def inject(self, message: Message) -> None:
        """Deliver a message that no member sent."""
        self.tracer.sent(message)
        self._arrive(message)

    def shorten(self, position: int, message: AppendEntries, count: int) -> AppendEntries:
        """Replace the message at ``position`` on its link by one with its first ``count`` entries."""
        shorter = message._replace(entries=message.entries[:count])
        self.tracer.lost(message, "shortened")
        self.tracer.sent(shorter)
        self.links[message.source, message.target][position] = shorter
        return shorter

    def _take(self, source: int, target: int, position: int) -> Message:
        queue = self.links[source, target]
        if position >= len(queue):
            raise Impossible(f"there is no such message in flight from {name(source)} to {name(target)}")
        message = queue[position]
        del queue[position]
        return message

    def partition(self, *sides: Sequence[int]) -> None:
        """Cut every link between members on different sides. Messages in flight on them are lost."""
        side_of = {node: number for number, side in enumerate(sides) for node in side}
        for source, target in permutations(side_of, 2):
            if side_of[source] != side_of[target]:
                self.cut_link(source, target)

    def cut_link(self, source: int, target: int) -> None:
        """Make a link drop all messages until ``heal``."""
        self.cut.add((source, target))
        for message in self.links[source, target]:
            self.tracer.lost(message, "the link was cut")
        self.links[source, target].clear()

    def heal(self) -> None:
        """Restore all links."""
        self.cut.clear()

    def busy_links(self) -> list[Link]:
        """Return the links that have messages in flight."""
        return [link for link, queue in self.links.items() if queue]

    def deliver_round(self) -> None:
        """Deliver every message now in flight, link by link. Replies wait for the next round."""
        counts = {link: len(queue) for link, queue in self.links.items()}
        for link, count in counts.items():
            for _ in range(count):
                self.deliver(*link)
        before = sum(counts.values())
        if sum(map(len, self.links.values())) > before + MAX_IN_FLIGHT:
            raise NotLive("the members flood each other with messages")

    def stabilize(self, rounds: int = 1000) -> None:
        """Persist and deliver until nothing is in flight. No time passes."""
        for _ in range(rounds):
            for node in self.running():
                self.persist(node)
            if not self.busy_links():
                return
            self.deliver_round()
        raise NotLive("the members never stop sending messages, although no time passes")

    # ---------------------------------------------------------------- one step

    def _call(
        self, node: int, event: Event, call: Callable[[], None], after: tuple[Message, ...] = ()
    ) -> bool:
        """Call a core and process its effects. Return whether it requested votes."""
        before = self.members[node].status
        return self._run_step(node, before, event, call, after)

    def _run_step(
        self,
        node: int,
        before: Status | None,
        event: Event,
        call: Callable[[], None],
        after: tuple[Message, ...] = (),
    ) -> bool:
        """Make one call of a core, carry out its effects, and check the invariants.

        ``before`` is the core's status before the call, and ``after`` the messages that waited for the writes
        which this step reports as durable. A refused proposal is raised only after the checks. Return whether
        the core requested votes, now or once its write is durable.
        """
        member, refusal = self.members[node], None
        try:
            call()
        except ProposalDropped as error:
            refusal = error
        except MemberRemoved:
            self._stop_removed(member)
            return False
        try:
            effects = [] if self._is_batching else self._drain(member)
        except RuleViolated:  # ``CoreAudit`` has rejected this step, so a report must show it
            self.tracer.stepped(Step(node, before, event, member.status, (), ()))
            raise
        sent = (*after, *(message for ready in effects for message in ready.messages))
        step = Step(node, before, event, member.status, tuple(effects), sent)
        self.tracer.stepped(step)
        self._send(sent)
        self.observer.observe(step)
        if refusal is not None:
            raise refusal
        if self.instant_disks:
            self.persist(node)
        written = [message for ready in effects if ready.write for message in ready.write.after]
        return any(isinstance(message, RequestVote | RequestPreVote) for message in (*sent, *written))

    def _stop_removed(self, member: CoreMember) -> None:
        """Permanently stop a member that has received a RemovedNotice."""
        _, committed = self.observer.ledger.configurations[-1]
        assert member.node_id in committed.removed, f"{name(member.node_id)} is not removed"
        self.crash(member.node_id)
        member.removed = True
        if self.narrate:
            self.narrate(f"{name(member.node_id)} was removed and stops")

    def _drain(self, member: CoreMember) -> list[Ready]:
        """Take all Readys from a core: queue their writes, apply their entries, and return them."""
        effects: list[Ready] = []
        while (ready := member.running.ready()) is not None:
            effects.append(ready)
            if len(effects) >= MAX_READY:
                raise NotLive(f"ready() of {name(member.node_id)} never returns None")
            if ready.write is not None:
                member.writes.append(ready.write)
            member.applied += ready.committed
            member.reads += ready.reads
            if ready.committed:
                member.running.applied(ready.committed[-1].index)
            if self.narrate:
                self._narrate_effects(member, ready, self.narrate)
            member.configuration = ready.configuration or member.configuration
        return effects

    def _narrate_effects(self, member: CoreMember, ready: Ready, narrate: Narrate) -> None:
        node = member.node_id
        # A member's first configuration is not narrated, only a change.
        if member.configuration and ready.configuration not in (None, member.configuration):
            narrate(f"{name(node)} goes by {describe_configuration(ready.configuration)}")
        if ready.write is not None and not self.instant_disks:
            narrate(describe_write(node, ready.write))
        if ready.committed:
            narrate(f"{name(node)} applies {describe_entries(ready.committed)}")
        for context, index in ready.reads:
            narrate(f"{name(node)} may serve read {context} at {index}")

    def _send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            link = message.source, message.target
            self.tracer.sent(message)
            if link in self.cut:
                self.tracer.lost(message, "the link is cut")
            else:
                self.links[link].append(message)

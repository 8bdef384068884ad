"""The observed history of a cluster, against which the invariants are checked.

A ``Step`` describes one call of a core: its input, its output, and the member's ``Status`` before and after.
The ``Ledger`` accumulates the steps of all members, across restarts. It knows what each disk holds (from the
Writes and their acknowledgements, not from the core's claims), the leader of each term, every vote, and the
committed entry at each index. Recording a step examines only that member's changed entries, never a whole
log.

Logs and disks are modelled as if nothing had been compacted: a snapshot is expanded to the committed entries
that it covers. An observer that started later does not know those entries, and trusts the snapshot.

With a ``window``, the ledger keeps only that many entries that are committed, durable and applied, and as
many votes, leaders and reads. Its memory is then bounded, so it can observe a live member indefinitely.
"""

from collections import deque
from collections.abc import Sequence
from typing import Any, NamedTuple

from raftkv.lab.invariants.partial_log import PartialLog
from raftkv.raft.membership import decode_configuration
from raftkv.raft.messages import Message, RequestVote, RequestVoteReply
from raftkv.raft.ready import Ready, Write
from raftkv.raft.types import (
    NO_NODE,
    Change,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    LogView,
    PeerEvent,
    Role,
    Snapshot,
    Status,
)

_VOTING = (RequestVote, RequestVoteReply)


class Started(NamedTuple):
    """The member started with this state from its disk. ``entries`` begin after ``snapshot``."""

    hard_state: HardState
    entries: Sequence[Entry]
    snapshot: Snapshot | None = None


class Ticked(NamedTuple):
    """``tick`` was called."""

    intervals: int = 1


class Received(NamedTuple):
    """``step`` was called."""

    message: Message


class Proposed(NamedTuple):
    """``propose`` was called."""

    data: bytes


class ReadAsked(NamedTuple):
    """``read_index`` was called."""

    context: int


class ChangeProposed(NamedTuple):
    """``propose_change`` was called."""

    change: Change


class TransferAsked(NamedTuple):
    """``transfer_leadership`` was called."""

    target: int


class Compacted(NamedTuple):
    """``compacted`` was called."""

    snapshot: Snapshot
    first_index: int


class Reported(NamedTuple):
    """``report`` was called."""

    peer: int
    event: PeerEvent | None = None


class Persisted(NamedTuple):
    """``persisted`` was called: every Write up to ``number`` is durable."""

    number: int


History = list[tuple[int, Configuration]]
"""Configurations in log order, each with the index of its entry."""

Event = (
    Started
    | Ticked
    | Received
    | Proposed
    | ReadAsked
    | ChangeProposed
    | TransferAsked
    | Compacted
    | Reported
    | Persisted
)


class Step(NamedTuple):
    """One call of a core. ``before`` is None for a start. ``sent`` are the messages actually sent.

    ``Status.log`` is a live view, so only ``after.log`` is meaningful.
    """

    node_id: int
    before: Status | None
    event: Event
    after: Status
    effects: tuple[Ready, ...]
    sent: tuple[Message, ...]

    @property
    def goes_on_leading(self) -> bool:
        """Whether the member was the leader of the same term before and after the step."""
        before, after = self.before, self.after
        return before is not None and before.role is after.role is Role.LEADER and before.term == after.term

    @property
    def begins_to_lead(self) -> bool:
        """Whether the member became leader in this step."""
        return self.after.role is Role.LEADER and not self.goes_on_leading

    @property
    def restarted_peer(self) -> int:
        """The peer whose restart this step reports, or NO_NODE."""
        event = self.event
        return event.peer if type(event) is Reported and event.event is PeerEvent.RESTARTED else NO_NODE

    @property
    def committed(self) -> list[Entry]:
        """The entries that the core returned to be applied."""
        entries: list[Entry] = []
        for ready in self.effects:
            entries += ready.committed
        return entries

    @property
    def installed(self) -> Snapshot | None:
        """The snapshot that replaces the state machine in this step, if any."""
        for ready in reversed(self.effects):
            if ready.write is not None and ready.write.snapshot is not None:
                return ready.write.snapshot
        return None


class DiskState(NamedTuple):
    """A member's disk at one moment: the durable state and the Writes in flight."""

    hard_state: HardState
    entries: PartialLog
    pending: tuple[Write, ...]


class MemberRecord:
    """The observed state of one member: its disk, its log, and what its last step changed."""

    def __init__(self) -> None:
        self.hard_state = HardState()  # on disk
        self.disk = PartialLog()
        self.pending: deque[Write] = deque()  # the Writes in flight
        self.log = PartialLog()  # in the core's memory
        self.configurations: History = []  # the configurations in the log
        self.changed_from = 1  # the first index that the last step changed, or the one after the log's end
        self.truncated = False  # whether the last step deleted or replaced entries
        self.truncated_by: Event | None = None  # the last event that did; its effects may be a later step
        self.changed = False  # whether the last step may have changed the log
        self.rebased = False  # whether the last step changed the log's first index
        self._first_index = 1
        self.applied = 0  # the highest index that it has applied
        self.applied_before = 0  # the value of ``applied`` before the entries of the last step
        self.leads = 0  # the term in which it is the leader, or 0
        self.led = 0  # the value of ``leads`` before the last step
        self.surviving: tuple[HardState, PartialLog] | None = None  # the disk at the last restart
        self.peer_disks_before_rollback: dict[int, PartialLog] = {}  # until it learns of the peer's restart
        self.restarts_delivered: set[int] = set()  # restarted peers from which a new message has arrived
        self.losses_seen = 0  # the value of ``Ledger.losses`` at this member's last step
        self.peers_may_lack = True  # whether any disk lost data since this member's last step

    def disk_state(self) -> DiskState:
        """Return a copy of the disk's observed state."""
        return DiskState(self.hard_state, self.disk.copy(), tuple(self.pending))

    def learn_of_restart(self, step: Step) -> bool:
        """Forget a peer's old disk if ``step`` tells this member that the peer has restarted.

        After a peer's disk is rolled back to an earlier copy, this member may rely on the old one until it
        gets a report of the restart, or a message from the new process. Return whether a disk was forgotten.
        """
        peer = step.restarted_peer  # NO_NODE unless the step is such a report
        if type(step.event) is Received and step.event.message.source in self.restarts_delivered:
            peer = step.event.message.source
        self.restarts_delivered.discard(peer)
        return self.peer_disks_before_rollback.pop(peer, None) is not None

    def take_effects(self, effects: Sequence[Ready]) -> None:
        """Record the new Writes in flight, and how far the member has applied its log."""
        for ready in effects:
            if (write := ready.write) is not None:
                self.pending.append(write)
                if write.snapshot is not None:
                    self.applied = self.applied_before = write.snapshot.index  # applying continues after it
        for ready in effects:
            for entry in ready.committed:
                self.applied = max(self.applied, entry.index)

    def make_durable(self, number: int, committed: PartialLog) -> bool:
        """Apply the Writes up to ``number`` to the disk. Return whether that may have deleted entries."""
        may_have_deleted = False
        while self.pending and self.pending[0].number <= number:
            write = self.pending.popleft()
            lowers_term = write.hard_state is not None and write.hard_state.term < self.hard_state.term
            if write.truncate_from or write.snapshot is not None or lowers_term:
                may_have_deleted = True
            self.hard_state = write.hard_state or self.hard_state
            self.disk = after_write(self.disk, write, committed)
        return may_have_deleted

    def disk_after(self, kept: int, committed: PartialLog) -> PartialLog:
        """Return the entries on disk if the first ``kept`` Writes in flight complete."""
        disk = self.disk.copy()
        for write in list(self.pending)[:kept]:
            disk = after_write(disk, write, committed)
        return disk

    @staticmethod
    def recovered_disk(started: Started, committed: PartialLog) -> PartialLog:
        """Return the entries on disk, according to the state that the member recovered."""
        disk = PartialLog()
        if started.snapshot is not None:
            disk = covered_by(started.snapshot, committed)
        disk.replace(len(disk), started.entries)
        return disk

    def follow_log(self, log: LogView, committed: PartialLog) -> None:
        """Update the copy of the core's ``log``, and record what the last step changed in it."""
        first, last = log.first_index, log.last_index
        self.rebased = first != self._first_index
        self._first_index = first
        has_same_bounds = not self.rebased and first <= last == self.log.end
        # The common case: the last entry is unchanged, so by Log Matching the whole log is.
        is_unchanged = has_same_bounds and self.log.ends_with(log.slice(last, last))
        if is_unchanged or self._is_only_compacted(log, first - 1, last):
            self.changed_from = last + 1
            self.truncated = self.changed = False
        else:
            self._follow_changes(log, committed)
            self.changed = True

    def _is_only_compacted(self, log: LogView, base: int, last: int) -> bool:
        """Return whether the core's ``log`` differs from the copy in ``self.log`` at most by a compaction.

        ``base`` is the last compacted index of ``log``, and ``last`` its last index. By Log Matching, it is
        enough to compare the last entry, and the term at ``base``.
        """
        known = self.log
        has_same_length = known.end == last
        both_hold_last_entry = last > base and last > known.start
        if not (has_same_length and both_hold_last_entry and known.ends_with(log.slice(last, last))):
            return False
        return base <= known.start or known.term_at(base) == log.term(base)

    def _follow_changes(self, log: LogView, committed: PartialLog) -> None:
        """Update ``self.log``, the copy of the core's ``log``, from the last index at which the two agree.

        The copy ignores the core's compactions. If a snapshot has replaced the log, the copy gets the
        ``committed`` entries that the snapshot covers.
        """
        base = log.first_index - 1  # the last compacted index
        # Walk back while the entries differ. The copy has index i at position i - 1.
        agreed = min(self.log.end, log.last_index)
        while agreed > max(base, self.log.start) and [self.log[agreed - 1]] != log.slice(agreed, agreed):
            agreed -= 1
        from_snapshot: Sequence[Entry] = ()
        if base > self.log.start and (agreed < base or self.log.term_at(base) != log.term(base)):
            # The copy lacks the last compacted entry, so a snapshot has replaced the log.
            covered = covered_by(Snapshot(base, log.term(base) or 0, Configuration(voters=())), committed)
            agreed = self._agreed(covered, agreed)
            from_snapshot = covered[agreed:]
        self.changed_from, self.truncated = agreed + 1, agreed < len(self.log)
        self.log.replace(agreed, [*from_snapshot, *log.slice(max(agreed, base) + 1, log.last_index)])
        self._follow_configurations()

    def _agreed(self, covered: PartialLog, index: int) -> int:
        """Return the last index up to ``index`` at which ``self.log`` agrees with a snapshot's entries.

        ``covered`` are those entries. If none was observed, ``self.log`` is reset to begin after them.
        """
        if covered.start == len(covered):  # it knows their number, but holds none
            self.log.begin_after(covered.start, covered.start_term)
            return covered.start
        while covered.start < index <= len(covered) and self.log[index - 1] != covered[index - 1]:
            index -= 1
        return index

    def _follow_configurations(self) -> None:
        """Read the configurations again from the part of the log that has changed."""
        while self.configurations:
            index, _configuration = self.configurations[-1]
            if index < self.changed_from:
                break
            self.configurations.pop()
        self.configurations += configurations_in(self.log[self.changed_from - 1 :])

    @property
    def configuration(self) -> Configuration:
        """The last configuration in the log."""
        if not self.configurations:
            return Configuration(voters=())
        _index, latest = self.configurations[-1]
        return latest

    def holds(self, entry: Entry) -> bool:
        """Whether this entry is on the disk."""
        return self.disk.holds(entry)

    def holds_log_up_to(self, index: int) -> bool:
        """Return whether the disk matches the member's in-memory log up to ``index`` (at least 1)."""
        if index <= self.log.start:
            return index <= self.disk.end
        return index <= self.log.end and self.holds(self.log[index - 1])

    def restart(self, started: Started, committed: PartialLog) -> None:
        """Reset to the recovered state. Writes that were not durable are lost."""
        self.surviving = (self.hard_state, self.disk) if self.disk else None  # what it should have recovered
        self.hard_state, self.disk = started.hard_state, self.recovered_disk(started, committed)
        self.leads = 0  # it leads no term
        self.peer_disks_before_rollback, self.restarts_delivered = {}, set()
        self.applied = started.snapshot.index if started.snapshot is not None else 0
        self.pending.clear()

    def forget(self, end: int) -> None:
        """Discard the entries up to index ``end``, and the configurations that were replaced by then."""
        self.log.forget(end)
        self.disk.forget(end)
        self.configurations = active_from(self.configurations, end)


class Ledger:
    """The observed history of all members, across restarts."""

    def __init__(self, window: int | None = None) -> None:
        self.window = window
        self.members: dict[int, MemberRecord] = {}
        self.entries: dict[int, dict[int, tuple[Entry, int]]] = {}
        """By index and term: the entry that was first seen there, and the term of the one before it."""
        self.committed = PartialLog()
        self.configurations: History = []  # the committed configurations
        self.newly_committed = 0  # the number of entries that the last step added to ``committed``
        self.commits: dict[int, int] = {}  # by term: the highest index first seen committed in that term
        self.leaders: dict[int, int] = {}  # by term
        self.votes: dict[tuple[int, int], int] = {}  # by voter and term: the candidate
        self.read_floors: dict[tuple[int, int], int] = {}  # by member and read: the commit index when asked
        self.reads_forgotten = False  # whether ``read_floors`` may lack a read that was requested
        self.forgotten_votes: set[tuple[int, int, int]] = set()  # voter, term, candidate; see ``wiped``
        self.losses = 0  # counts the times a disk may have lost entries or was first seen

    def adopt(
        self,
        node_id: int,
        hard_state: HardState,
        entries: Sequence[Entry],
        snapshot: Snapshot | None = None,
    ) -> None:
        """Accept a member's disk without checking its history, such as a log set up by a test."""
        record = self.members[node_id] = MemberRecord()
        self.losses += 1
        record.hard_state = hard_state
        if snapshot is not None:
            record.disk.begin_after(snapshot.index, snapshot.term)
        record.disk.replace(len(record.disk), entries)
        record.log = record.disk.copy()
        record.configurations = configurations_in(entries)
        self._enter(record.log, first=1)  # remember the entries, for Log Matching

    def crashed(self, node_id: int, *, kept: int = 0) -> None:
        """Record a crash in which the first ``kept`` Writes in flight had reached the disk."""
        record = self.members[node_id]
        self.losses += 1
        if kept:
            record.make_durable(record.pending[kept - 1].number, self.committed)
        record.pending.clear()
        record.leads = 0
        others = [other for other in self.members.values() if other is not record]
        for entry in record.log[len(record.disk) :]:
            # A single voter can append entries in a term that is not durable yet. If no other member saw
            # the entries, the term may be reused for different entries.
            if entry.term > record.hard_state.term and not any(other.log.holds(entry) for other in others):
                self.entries.get(entry.index, {}).pop(entry.term, None)

    def rolled_back(self, node_id: int, earlier: DiskState) -> None:
        """Record that a stopped member's disk was replaced with an earlier copy.

        Until another member learns of the restart, its matchIndex describes the disk that was replaced.
        """
        record = self.members[node_id]
        for other in self.members.values():
            other.peer_disks_before_rollback.setdefault(node_id, record.disk)
            other.restarts_delivered.discard(node_id)
        record.hard_state, record.disk = earlier.hard_state, earlier.entries.copy()
        record.pending = deque(earlier.pending)
        self.losses += 1

    def wiped(self, node_id: int) -> None:
        """Record that a stopped member begins again with an empty disk, as one that is joining may."""
        self.rolled_back(node_id, DiskState(HardState(), PartialLog(), ()))
        for (voter, term), candidate in list(self.votes.items()):
            if voter == node_id:
                self.forgotten_votes.add((voter, term, candidate))
                del self.votes[voter, term]

    def recovered(self, node_id: int, started: Started) -> None:
        """Record an unobserved crash, inferring from the recovered state which Writes had completed.

        The disk holds a prefix of the Writes in flight. On a full disk, the term and vote may have been
        stored ahead of the entries.
        """
        record = self.members[node_id]
        states = [write.hard_state for write in record.pending if write.hard_state is not None]
        possible_votes = [state.term_and_vote for state in (record.hard_state, *states)]
        for kept in range(len(record.pending) + 1):
            possible_disk = record.disk_after(kept, self.committed)
            explains_log = possible_disk == record.recovered_disk(started, self.committed)
            if explains_log and started.hard_state.term_and_vote in possible_votes:
                self.crashed(node_id, kept=kept)
                record.hard_state = started.hard_state
                return
        self.crashed(node_id)  # no prefix explains it, so the invariants compare it with the known disk

    def record(self, step: Step) -> None:
        """Add a step, before the invariants are checked. On a conflict, the earlier observation is kept."""
        node_id, _before, event, after, effects, sent = step
        if (member := self.members.get(node_id)) is None:
            member = self.members[node_id] = MemberRecord()
            self.losses += 1
        self._record_event(member, step)
        # If a disk may have lost entries since this member's last step, its matchIndexes need a new check.
        member.peers_may_lack = member.losses_seen != self.losses
        member.losses_seen = self.losses
        member.follow_log(after.log, self.committed)
        if member.truncated:
            member.truncated_by = event
        member.applied_before = member.applied
        if effects:
            member.take_effects(effects)
        if member.changed:
            self._enter(member.log, member.changed_from)  # remember the new entries, for Log Matching
        if sent:
            self._enter_votes(sent)
        member.led = member.leads
        member.leads = after.term if after.role is Role.LEADER else 0  # the term that it leads, or 0
        if member.leads:
            self.leaders.setdefault(member.leads, node_id)
        self._record_committed(member.log, after)

    def _record_event(self, member: MemberRecord, step: Step) -> None:
        """Record what a step's input says about disks and reads, and count each possible loss of entries."""
        event = step.event
        if type(event) is Persisted:
            may_have_deleted = member.make_durable(event.number, self.committed)
            if may_have_deleted:
                self.losses += 1
        elif type(event) is ReadAsked:
            # The read must see everything that is committed by now.
            self.read_floors[step.node_id, event.context] = self.committed.end
        elif type(event) is Started:
            self.losses += 1
            member.restart(event, self.committed)
        # Once a member learns that a rolled-back peer has restarted, the peer's old disk no longer counts.
        elif member.peer_disks_before_rollback and member.learn_of_restart(step):
            self.losses += 1

    def _record_committed(self, log: PartialLog, status: Status) -> None:
        """Extend the committed log with the entries of a member's ``log`` up to its commit index."""
        known = self.committed.end  # the highest index that was seen committed before this step
        self.newly_committed = 0
        if status.commit_index <= known and log.start <= known:
            return
        if log.start > known:  # its snapshot covers entries that were never observed
            self.committed.begin_after(log.start, log.start_term)
        end = self.committed.end
        if status.commit_index > end:
            self.committed.replace(end, log[end : status.commit_index])
            self.configurations += configurations_in(self.committed[end:])
        self.newly_committed = self.committed.end - known
        if self.newly_committed:
            self.commits[status.term] = self.committed.end

    def committed_before(self, term: int) -> int:
        """Return the highest index that was committed in a term before ``term``."""
        return max((index for in_term, index in self.commits.items() if in_term < term), default=0)

    def forget(self) -> None:
        """Discard history older than the window. This scans everything, so it is done in batches.

        The last ``window`` entries that are committed, and that every member has stored and applied, are
        kept.
        """
        if self.window is None:
            return
        first = self.committed.start  # the last index that is discarded already
        settled = [min(record.applied, len(record.disk)) for record in self.members.values()]
        end = min([len(self.committed), *settled]) - self.window  # the last index that may be discarded
        is_batch_full = end - first > self.window // 4
        if is_batch_full:
            for index in range(first + 1, end + 1):
                self.entries.pop(index, None)
            self.committed.forget(end)
            self.configurations = active_from(self.configurations, end)
            for record in self.members.values():
                record.forget(end)
        if len(self.read_floors) > self.window:
            self.reads_forgotten = True
        for table in (self.votes, self.leaders, self.read_floors, self.commits):
            keep_newest(table, self.window)

    def configuration_at(self, index: int) -> Configuration:
        """Return the latest committed configuration at or before ``index``."""
        for since, configuration in reversed(self.configurations):
            if since <= index:
                return configuration
        return Configuration(voters=())

    def _enter(self, log: PartialLog, first: int) -> None:
        """Remember each entry from index ``first`` on with its predecessor's term, for Log Matching."""
        position = max(first - 1, log.start)
        previous = log.term_before(position)
        for entry in log[position:]:
            self.entries.setdefault(entry.index, {}).setdefault(entry.term, (entry, previous))
            previous = entry.term

    def _enter_votes(self, sent: Sequence[Message]) -> None:
        for message in sent:
            if isinstance(message, _VOTING) and (candidate := vote_in(message)) != NO_NODE:
                self.votes.setdefault((message.source, message.term), candidate)


def after_write(disk: PartialLog, write: Write, committed: PartialLog) -> PartialLog:
    """Return the entries on disk after a Write. May modify ``disk``.

    A snapshot in the Write replaces the log by the ``committed`` entries that it covers.
    """
    if write.snapshot is not None:
        disk = covered_by(write.snapshot, committed)
    if write.truncate_from:
        disk.replace(write.truncate_from - 1, entries=())
    disk.replace(len(disk), write.entries)  # append
    return disk


def covered_by(snapshot: Snapshot, committed: PartialLog) -> PartialLog:
    """Return the entries that a snapshot covers. Those that were not observed count as discarded."""
    if len(committed) < snapshot.index or committed.start >= snapshot.index:
        return PartialLog((), snapshot.index, snapshot.term)
    return PartialLog(committed[: snapshot.index], committed.start, committed.start_term)


def active_from(configurations: History, index: int) -> History:
    """Return the configuration that is active at ``index``, and all later ones."""
    earlier = [since for since, _ in configurations if since <= index]
    first = earlier[-1] if earlier else 0
    return [(since, configuration) for since, configuration in configurations if since >= first]


def keep_newest(known: dict[Any, Any], size: int) -> None:
    """Delete all but the ``size`` most recently inserted keys."""
    while len(known) > size:
        del known[next(iter(known))]


def configurations_in(entries: Sequence[Entry]) -> History:
    """Return the configurations in ``entries``, each with its index."""
    found, change = [], EntryKind.CONFIGURATION
    for entry in entries:
        if entry.kind == change:
            configuration, _context = decode_configuration(entry.data)
            found.append((entry.index, configuration))
    return found


def vote_in(message: Message) -> int:
    """Return the candidate that ``message`` shows its sender to have voted for, or NO_NODE."""
    match message:
        case RequestVote():
            return message.source
        case RequestVoteReply() if message.granted:
            return message.target
        case _:
            return NO_NODE

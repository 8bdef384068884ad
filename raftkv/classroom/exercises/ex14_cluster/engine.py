"""The base class for exercise 14.

``Server`` extends ``raftkv.raft.figure2`` with what a real member needs beyond Figure 2: linearizable reads,
and forwarding of commands and reads to the leader. ``RaftWithoutRules`` removes the methods that the student
writes.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from raftkv.classroom.exercise import NotWritten
from raftkv.classroom.nobody import AcceptsNone
from raftkv.errors import ConfigError, NoLeader
from raftkv.raft.figure2 import Figure2
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    Message,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.raft.quorum import is_majority
from raftkv.raft.reads import ReadRequest
from raftkv.raft.ready import ReadState, Ready
from raftkv.raft.types import NO_NODE, Entry, EntryKind, HardState, Part, Role, Snapshot
from raftkv.trace import Emit, discard

if TYPE_CHECKING:
    from random import Random


class Server(AcceptsNone, Figure2):
    """A core that can run in a real member. It has no snapshots and no membership changes."""

    parts: ClassVar[frozenset[Part]] = frozenset({Part.FORWARDING, Part.READ_INDEX})

    def __init__(
        self,
        node_id: int,
        entries: Sequence[Entry],
        hard_state: HardState,
        *,
        rng: "Random",
        election_ticks: int = 10,
        emit: Emit = discard,
        snapshot: Snapshot | None = None,
        lease_reads: bool = False,
    ) -> None:
        """Start from the persisted state. Raises ConfigError for a snapshot or lease reads."""
        if snapshot is not None or lease_reads:
            raise ConfigError("this core has no snapshots (see --snapshot-count) and no lease reads")
        self._waiting_reads: list[ReadRequest] = []
        self._pending_round: tuple[int, int, list[ReadRequest]] | None = None  # round, read index, reads
        self._acked_rounds: dict[int, int] = {}  # latest acknowledged round, by peer
        self._round = 0
        self._read_states: list[ReadState] = []
        self._read_term = 0  # the term that the read state belongs to
        self._has_new_entries = False
        super().__init__(node_id, entries, hard_state, rng=rng, election_ticks=election_ticks, emit=emit)
        self._commit_before_step = self.commit_index  # an answer may raise commitIndex before it merges

    def tick(self, intervals: int = 1) -> None:
        """See ``Consensus``. Also resend the pending heartbeat round, in case it was lost."""
        super().tick(intervals)
        if self._pending_round is not None:
            self._send_round()

    def step(self, message: Message) -> None:
        """Handle forwarded proposals, reads and transfers here, and pass Figure 2's messages to the base."""
        match message:
            case ForwardProposals() if self.role is Role.LEADER:
                for data in message.commands:
                    self.propose(data)
            case ReadIndex() if self.role is Role.LEADER:
                self._waiting_reads.append(ReadRequest(message.source, message.contexts))
            case ReadIndexReply():
                self._read_states += [ReadState(context, message.index) for context in message.contexts]
            case TimeoutNow() if self.role is not Role.LEADER:
                self.campaign()
            case Heartbeat() | HeartbeatReply():
                self._on_round(message)
            case RequestVote() | RequestVoteReply() | AppendEntries() | AppendEntriesReply():
                # The base class would pass NO_NODE, and this answer expects None for "no leader".
                if message.term > self.current_term and self.nobody_as("leader") is None:
                    self.become_follower(message.term, self.nobody_as("leader"))
                last_index, last_term = self.log.last_index, self.log.last_term
                self._commit_before_step = self.commit_index
                super().step(message)
                if self.log.term(last_index) != last_term:  # queued replies may acknowledge deleted entries
                    self._drop_replies_to_earlier_leaders()

    def _drop_replies_to_earlier_leaders(self) -> None:
        self._outbox = [
            one
            for one in self._outbox
            if not (isinstance(one, AppendEntriesReply) and one.term < self.current_term)
        ]

    def propose(self, data: bytes) -> None:
        if self.role is Role.LEADER:
            self.append(EntryKind.COMMAND, data)
        else:
            self.send(ForwardProposals(self.node_id, self._known_leader(), self.current_term, (data,)))

    def read_index(self, context: int) -> None:
        if self.role is Role.LEADER:
            self._waiting_reads.append(ReadRequest(self.node_id, (context,)))
        else:
            self.send(ReadIndex(self.node_id, self._known_leader(), self.current_term, (context,)))

    def _known_leader(self) -> int:
        if self.leader == NO_NODE:
            raise NoLeader("no leader is known")
        return self.leader

    def ready(self) -> Ready | None:
        """See ``Consensus``. Entries appended since the last Write are sent as one batch."""
        self._serve_reads()
        if self._has_new_entries and not self._writing:
            self._has_new_entries = False
            if self.role is Role.LEADER:
                for peer in self.peers:
                    self.send_append(peer)
        ready = super().ready()
        # Add the reads that have been confirmed since the last call.
        reads, self._read_states = tuple(self._read_states), []
        if not reads:
            return ready
        if ready is None:
            return Ready(messages=(), write=None, committed=(), reads=reads, configuration=None)
        return ready._replace(reads=reads)

    def _on_round(self, message: Heartbeat | HeartbeatReply) -> None:
        """Handle a heartbeat or its reply, which confirm the leadership for reads (thesis §6.4)."""
        if message.term > self.current_term:
            # No leader is known yet: None or NO_NODE, whichever the student's code uses.
            self.become_follower(message.term, self.nobody_as("leader"))
        if isinstance(message, HeartbeatReply):
            if message.term == self.current_term:
                self._acked_rounds[message.source] = max(
                    self._acked_rounds.get(message.source, 0), message.round
                )
            return
        is_from_leader = message.term == self.current_term
        if is_from_leader:
            self.restart_timer()
            self.take_role(Role.FOLLOWER, message.source)
        # The reply to a leader of an older term confirms no round, and only tells it the new term.
        round_ = message.round if is_from_leader else 0
        self.send(HeartbeatReply(self.node_id, message.source, self.current_term, round_))

    def _serve_reads(self) -> None:
        """Run ReadIndex (thesis §6.4): once an entry of this term is committed, confirm with a majority."""
        # A round counts only while this server leads the term in which it began.
        if self.role is not Role.LEADER or self._read_term != self.current_term:
            self._pending_round, self._read_term = None, self.current_term  # the clients will retry
            self._acked_rounds.clear()
            if self.role is not Role.LEADER:
                self._waiting_reads = []
        # One round of heartbeats at a time serves all the reads that were waiting when it began.
        may_read = self.log.term(self.commit_index) == self.current_term
        if self._waiting_reads and self._pending_round is None and may_read:
            self._round += 1
            self._pending_round = (self._round, self.commit_index, self._waiting_reads)
            self._waiting_reads = []
            self._send_round()
        if self._pending_round is not None:
            round_, index, reads = self._pending_round
            confirmed = [peer for peer, acked in self._acked_rounds.items() if acked >= round_]
            if is_majority(self.configuration.voters, [self.node_id, *confirmed]):
                self._pending_round = None
                for read in reads:
                    self._release_read(read, index)

    def _send_round(self) -> None:
        for peer in self.peers:
            self.send(Heartbeat(self.node_id, peer, self.current_term, commit=0, round=self._round))

    def _release_read(self, read: ReadRequest, index: int) -> None:
        if read.source == self.node_id:
            self._read_states += [ReadState(context, index) for context in read.contexts]
        else:
            self.send(ReadIndexReply(self.node_id, read.source, self.current_term, read.contexts, index))

    # ---------------------------------------------------------------- for the student to call

    @property
    def peers(self) -> list[int]:
        """The ids of all other servers."""
        return self._peers()

    def send(self, message: Message) -> None:
        """Queue a message. It is sent once all state changes so far are fsynced."""
        if isinstance(message, AppendEntries):
            message = message._replace(entries=tuple(message.entries))  # ``log.slice`` returns a list
        self._outbox.append(message)

    def append(self, kind: EntryKind, data: bytes) -> None:
        """Append an entry of the current term to the leader's log. It is replicated shortly after."""
        self._append(kind, data)
        self._has_new_entries = True

    def truncate_from(self, index: int) -> None:
        """Delete the entries from ``index`` on, if there are any."""
        if index > self.log.last_index:
            return
        assert index > self._commit_before_step, f"entry {index} is committed"
        self.log.truncate_from(index)

    def restart_timer(self) -> None:
        """Reset the election timer to a new random timeout. When it expires, ``campaign`` is called."""
        self._reset_timer()

    def take_role(self, role: Role, leader: int | None) -> None:
        """Set the role and the known leader, which may be None or NO_NODE."""
        self._change_role(role, leader or NO_NODE)


class RaftWithoutRules(Server):
    """``Server`` without the rules of Figure 2, which the student writes."""

    def become_follower(self, term: int, leader: int) -> None:
        """Convert to follower in ``term``, which may be higher than currentTerm."""
        raise NotWritten("become_follower")

    def campaign(self) -> None:
        """Convert to candidate and start an election."""
        raise NotWritten("campaign")

    def grant_vote(self, message: RequestVote) -> bool:
        """Return whether to vote for the candidate."""
        raise NotWritten("grant_vote")

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        """Handle a RequestVote reply."""
        raise NotWritten("on_vote_reply")

    def become_leader(self) -> None:
        """Convert to leader."""
        raise NotWritten("become_leader")

    def send_append(self, peer: int) -> None:
        """Send a follower an AppendEntries that starts at its nextIndex."""
        raise NotWritten("send_append")

    def on_append_entries(self, message: AppendEntries) -> None:
        """Handle an AppendEntries and reply to it."""
        raise NotWritten("on_append_entries")

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        """Handle an AppendEntries reply."""
        raise NotWritten("on_append_reply")

    def advance_commit(self) -> None:
        """Advance the leader's commitIndex as far as possible."""
        raise NotWritten("advance_commit")

"""Figure 2 of the Raft paper (Figure 3.1 of the thesis) as a working core, and nothing more.

Read this file beside the figure: its sections follow the figure's boxes. It has leader election, log
replication and the commit rule. It has no PreVote, pipelining, forwarding, snapshots or membership changes;
``core.py`` adds those. It passes the same tests of basic Raft as the full core, which shows that the
``Consensus`` interface demands nothing beyond the paper.

Persistence is as simple as it can be. Every message waits for the next Write, so nothing is sent before the
state behind it has been fsynced. Only one Write is in flight at a time.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from raftkv.errors import BadTransferee, ChangeRefused, ConfigError, NoLeader, NotLeader
from raftkv.raft.log import RaftLog
from raftkv.raft.membership import ConfigurationHistory
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Message,
    RequestVote,
    RequestVoteReply,
)
from raftkv.raft.quorum import VoteResult, acknowledged_by_majority, vote_result
from raftkv.raft.ready import Ready, Write
from raftkv.raft.types import (
    NO_NODE,
    Change,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Part,
    PeerEvent,
    PeerStatus,
    Role,
    Snapshot,
    Status,
)
from raftkv.trace import Emit, LeaderChanged, RoleChanged, VoteCast, discard

if TYPE_CHECKING:
    from random import Random

MAX_ENTRIES = 64
"""Maximum number of entries in one AppendEntries. The rest go in later messages."""


class Figure2:
    """One member's Raft state machine. Implements ``raftkv.raft.contract.Consensus``."""

    parts: ClassVar[frozenset[Part]] = frozenset()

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
        """Start as a follower from the state on disk. ``entries`` begin with the initial configuration."""
        if snapshot is not None:
            raise ConfigError("this core cannot start from a snapshot")
        self.node_id = node_id
        self.configuration = ConfigurationHistory(0, Configuration(()), entries).latest
        # Persistent state on all servers.
        self.current_term, self.voted_for = hard_state.term, hard_state.vote
        self.log = RaftLog(entries)
        # Volatile state on all servers.
        self.commit_index = min(hard_state.commit, self.log.last_index)
        self.last_applied = 0
        self.role, self.leader = Role.FOLLOWER, NO_NODE
        # Volatile state on leaders.
        self.next_index: dict[int, int] = {}
        self.match_index: dict[int, int] = {}
        # Not in the figure: vote counting, the election timer, and the state of the next Ready.
        self._votes: dict[int, bool] = {}
        self._rng, self._election_ticks, self._emit = rng, election_ticks, emit
        self._elapsed = self._timeout = 0
        self._durable = self._stored = hard_state
        self._write_number = 0
        self._writing = False
        self._outbox: list[Message] = []
        self._last_returned = 0
        self._configuration_reported = False
        self._reset_timer()

    # ---------------------------------------------------------------- Rules for Servers: all servers

    def tick(self, intervals: int = 1) -> None:
        """Send heartbeats as a leader. Otherwise start an election if the election timeout has elapsed."""
        if self.role is Role.LEADER:
            for peer in self._peers():
                self.send_append(peer)
            return
        self._elapsed += 1
        if self._elapsed >= self._timeout and self.node_id in self.configuration.voters:
            self.campaign()

    def step(self, message: Message) -> None:
        """Convert to follower if the message has a term above currentTerm (paper §5.1), then handle it."""
        if message.source not in self.configuration.voters:
            return
        match message:
            case RequestVote() | RequestVoteReply() | AppendEntries() | AppendEntriesReply():
                if message.term > self.current_term:
                    self.become_follower(message.term, NO_NODE)
        match message:
            case RequestVote():
                self.on_request_vote(message)
            case RequestVoteReply() if message.term == self.current_term:
                self.on_vote_reply(message)
            case AppendEntries():
                self.on_append_entries(message)
            case AppendEntriesReply() if message.term == self.current_term:
                self.on_append_reply(message)

    def become_follower(self, term: int, leader: int) -> None:
        """Convert to follower in ``term``. A new term clears votedFor. ``leader`` may be NO_NODE."""
        if term > self.current_term:
            self.current_term, self.voted_for = term, NO_NODE
        if self.role is Role.LEADER:
            self._reset_timer()
        self._change_role(Role.FOLLOWER, leader)

    # ---------------------------------------------------------------- Rules for Servers: candidates

    def campaign(self) -> None:
        """Increment currentTerm, vote for self, reset the timer, send RequestVote to all (paper §5.2)."""
        self.current_term += 1
        self.voted_for = self.node_id
        self._reset_timer()
        self._change_role(Role.CANDIDATE, NO_NODE)
        for peer in self._peers():
            last = self.log.last_index, self.log.last_term
            self._outbox.append(RequestVote(self.node_id, peer, self.current_term, *last))
        self._votes = {}
        self._count_vote(self.node_id, granted=True)

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        """Count a vote, and become leader with votes from a majority (paper §5.2)."""
        if self.role is Role.CANDIDATE:
            self._count_vote(message.source, granted=message.granted)

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        self._votes[voter] = granted
        if vote_result(self.configuration.voters, self._votes) is VoteResult.WON:
            self.become_leader()

    def become_leader(self) -> None:
        """Initialize nextIndex and matchIndex, and send the first AppendEntries to every peer.

        The no-op entry is not in the figure (see paper §8, thesis §6.4). A leader can only commit entries of
        earlier terms by committing one of its own, and this one saves it from waiting for a client.
        """
        self._change_role(Role.LEADER, self.node_id)
        self.next_index = dict.fromkeys(self._peers(), self.log.last_index + 1)
        self.match_index = dict.fromkeys(self._peers(), 0)
        self._append(EntryKind.NOOP, b"")
        for peer in self._peers():
            self.send_append(peer)

    # ---------------------------------------------------------------- RequestVote RPC

    def on_request_vote(self, message: RequestVote) -> None:
        """Reply false if term < currentTerm (rule 1). Otherwise let ``grant_vote`` decide (rule 2)."""
        granted = message.term == self.current_term and self.grant_vote(message)
        if granted:
            self.voted_for = message.source
            self._reset_timer()
        self._emit(VoteCast(message.source, message.term, granted, pre_vote=False))
        self._outbox.append(RequestVoteReply(self.node_id, message.source, self.current_term, granted))

    def grant_vote(self, message: RequestVote) -> bool:
        """Return whether votedFor is null or the candidate, and its log is at least as up-to-date.

        The first condition gives Election Safety (paper §5.2, thesis §3.4). The second is the election
        restriction, which gives Leader Completeness (paper §5.4.1, thesis §3.6.1).
        """
        candidate_log = (message.last_log_term, message.last_log_index)
        own_log = (self.log.last_term, self.log.last_index)
        return self.voted_for in (NO_NODE, message.source) and candidate_log >= own_log

    # ---------------------------------------------------------------- AppendEntries RPC

    def send_append(self, peer: int) -> None:
        """Send AppendEntries with the entries from nextIndex on. With no entries, it is a heartbeat."""
        prev_index = self.next_index[peer] - 1
        prev_term = self.log.term(prev_index)
        assert prev_term is not None, f"nextIndex {prev_index + 1} is outside {self.log}"
        entries = tuple(self.log.slice(prev_index + 1, prev_index + MAX_ENTRIES))
        self._outbox.append(
            AppendEntries(
                self.node_id,
                peer,
                self.current_term,
                prev_index,
                prev_term,
                entries,
                self.commit_index,
            )
        )

    def on_append_entries(self, message: AppendEntries) -> None:
        """Follow the five receiver rules of AppendEntries (paper §5.3, thesis §3.5).

        1. Reply false if term < currentTerm.
        2. Reply false if the log has no entry at prevLogIndex with prevLogTerm. This gives Log Matching.
        3. Delete an entry that conflicts with a new one, and all that follow it.
        4. Append the new entries that are not in the log yet.
        5. Raise commitIndex to min(leaderCommit, index of the last new entry).
        """
        if message.term < self.current_term:
            self._reply(message.source, 0, success=False)
            return
        self._reset_timer()
        self._change_role(Role.FOLLOWER, message.source)
        if self.log.term(message.prev_index) != message.prev_term:
            self._reply(message.source, message.prev_index, success=False)
            return
        self.merge_entries(message.entries)
        last_new = message.prev_index + len(message.entries)
        self.commit_index = max(self.commit_index, min(message.commit, last_new))
        self._reply(message.source, last_new, success=True)

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        """Apply receiver rules 3 and 4. Only a conflict truncates, so a delayed message does no harm."""
        for entry in entries:
            term = self.log.term(entry.index)
            if term is not None and term != entry.term:
                assert entry.index > self.commit_index, f"entry {entry.index} is committed"
                self.log.truncate_from(entry.index)
                # A reply that is still waiting for its Write may acknowledge the deleted entries.
                self._outbox = [m for m in self._outbox if not isinstance(m, AppendEntriesReply)]
            if term != entry.term:
                self.log.append(entry)

    def _reply(self, leader: int, index: int, *, success: bool) -> None:
        # After a rejection, the leader tries the entry before ``index``, or the end of a shorter log.
        hint = 0 if success else min(index - 1, self.log.last_index)
        self._outbox.append(
            AppendEntriesReply(self.node_id, leader, self.current_term, success, index, max(hint, 0), 0)
        )

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        """On success, update nextIndex and matchIndex. On failure, lower nextIndex and retry (paper §5.3)."""
        peer = message.source
        if self.role is not Role.LEADER:
            return
        if message.success:
            self.match_index[peer] = max(self.match_index[peer], message.index)
            self.next_index[peer] = max(self.next_index[peer], message.index + 1)
            self.advance_commit()
        elif message.index == self.next_index[peer] - 1:  # otherwise it rejects an earlier attempt
            self.next_index[peer] = max(message.hint_index + 1, self.match_index[peer] + 1)
            self.send_append(peer)

    def advance_commit(self) -> None:
        """Set commitIndex to N if a majority has matchIndex >= N and log[N].term == currentTerm.

        The paper's Figure 8 shows why the term must match (paper §5.4.2, thesis §3.6.2). The leader counts
        its own log only as far as it has been fsynced.
        """
        matches = self.match_index | {self.node_id: self.log.durable_index}
        index = acknowledged_by_majority(self.configuration.voters, matches.__getitem__)
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index

    # ---------------------------------------------------------------- the rest of the Consensus interface

    def propose(self, data: bytes) -> None:
        """Append a client's command to the log and replicate it. Only the leader accepts commands."""
        if self.role is not Role.LEADER:
            raise NoLeader("this member does not lead, and this core does not forward")
        self._append(EntryKind.COMMAND, data)
        for peer in self._peers():
            self.send_append(peer)

    def _append(self, kind: EntryKind, data: bytes) -> None:
        self.log.append(Entry(self.current_term, self.log.last_index + 1, kind, data))

    def read_index(self, context: int) -> None:
        """Raise NoLeader: Figure 2 has no read-only queries."""
        raise NoLeader("this core serves no reads but through the log")

    def propose_change(self, change: Change, context: bytes) -> None:
        """Raise NotLeader or ChangeRefused: Figure 2 has no membership changes."""
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        raise ChangeRefused("this core has a fixed configuration")

    def transfer_leadership(self, target: int) -> None:
        """Raise BadTransferee: Figure 2 has no leadership transfer."""
        raise BadTransferee("this core does not transfer leadership")

    def report(self, peer: int, event: PeerEvent) -> None:
        """Ignore the hint. Every heartbeat resends whatever a peer is missing."""

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        """Keep the whole log: Figure 2 has no snapshots."""

    def ready(self) -> Ready | None:
        """Return the next Write, which holds all outgoing messages, and the newly committed entries."""
        write = None if self._writing else self._next_write()
        high = min(self.commit_index, self.log.durable_index)
        committed = tuple(self.log.slice(self._last_returned + 1, high)) if high > self._last_returned else ()
        self._last_returned = max(self._last_returned, high)
        configuration = None if self._configuration_reported else self.configuration
        self._configuration_reported = True
        if not (write or committed or configuration):
            return None
        return Ready((), write, committed, (), configuration)

    def _next_write(self) -> Write | None:
        hard_state = HardState(self.current_term, self.voted_for, self.commit_index)
        changed = hard_state.term_and_vote != self._stored.term_and_vote
        if not (changed or self._outbox or self.log.has_unwritten):
            return None
        self._write_number += 1
        self._writing = True
        self._stored = hard_state
        truncate_from, entries = self.log.hand_over(self._write_number)
        after, self._outbox = tuple(self._outbox), []
        return Write(self._write_number, hard_state, truncate_from, entries, after)

    def persisted(self, number: int) -> None:
        """Record that the Write is on disk. A leader may now be able to commit more."""
        self.log.persisted(number)
        self._durable, self._writing = self._stored, False
        if self.role is Role.LEADER:
            self.advance_commit()

    def applied(self, index: int) -> None:
        """Update lastApplied."""
        self.last_applied = index

    def status(self) -> Status:
        """Return the member's observable state."""
        peers = {
            peer: PeerStatus(self.match_index[peer], self.next_index[peer], "probe", True)  # noqa: FBT003
            for peer in (self._peers() if self.role is Role.LEADER else ())
        }
        return Status(
            node_id=self.node_id,
            role=self.role,
            term=self.current_term,
            vote=self.voted_for,
            leader=self.leader,
            durable_term=self._durable.term,
            durable_vote=self._durable.vote,
            durable_index=self.log.durable_index,
            commit_index=self.commit_index,
            applied_index=self.last_applied,
            log=self.log,
            snapshot=None,
            configuration=self.configuration,
            configuration_index=1,
            transferee=NO_NODE,
            peers=peers,
            election_timer=(self._elapsed, self._timeout),
        )

    def _peers(self) -> list[int]:
        return [voter for voter in self.configuration.voters if voter != self.node_id]

    def _reset_timer(self) -> None:
        self._elapsed = 0
        self._timeout = self._rng.randrange(self._election_ticks, 2 * self._election_ticks)

    def _change_role(self, role: Role, leader: int) -> None:
        if role is not self.role:
            self.role = role
            self._emit(RoleChanged(role.value, self.current_term))
        if leader != self.leader:
            self.leader = leader
            self._emit(LeaderChanged(leader, self.current_term))


MyRaft = Figure2
"""The name that ``raftkv learn check 14`` looks for, so that a copy of this file is a valid answer."""

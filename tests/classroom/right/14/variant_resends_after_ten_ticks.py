"""One batch is in flight at a time. Heartbeats go out meanwhile, and it is resent after ten ticks."""

from raftkv.classroom.exercises.ex14_cluster import RaftWithoutRules
from raftkv.raft import NO_NODE, EntryKind, Role
from raftkv.raft.messages import AppendEntries, AppendEntriesReply, RequestVote, RequestVoteReply


class MyRaft(RaftWithoutRules):
    now = 0

    def tick(self, intervals: int = 1) -> None:
        self.now += 1
        super().tick(intervals)

    def become_follower(self, term: int, leader: int) -> None:
        if term > self.current_term:
            self.current_term, self.voted_for = term, NO_NODE
        if self.role is Role.LEADER:
            self.restart_timer()
        self.take_role(Role.FOLLOWER, leader)

    def campaign(self) -> None:
        self.current_term += 1
        self.voted_for = self.node_id
        self.votes = {self.node_id}
        self.restart_timer()
        self.take_role(Role.CANDIDATE, NO_NODE)
        for peer in self.peers:
            last = self.log.last_index, self.log.last_term
            self.send(RequestVote(self.node_id, peer, self.current_term, *last))
        if not self.peers:
            self.become_leader()

    def grant_vote(self, message: RequestVote) -> bool:
        theirs = message.last_log_term, message.last_log_index
        ours = self.log.last_term, self.log.last_index
        return self.voted_for in (NO_NODE, message.source) and theirs >= ours

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        if self.role is Role.CANDIDATE and message.granted:
            self.votes.add(message.source)
            if 2 * len(self.votes) > len(self.configuration.voters):
                self.become_leader()

    def become_leader(self) -> None:
        self.take_role(Role.LEADER, self.node_id)
        self.next_index = dict.fromkeys(self.peers, self.log.last_index + 1)
        self.match_index = dict.fromkeys(self.peers, 0)
        self.resend_at = dict.fromkeys(self.peers, 0)
        self.append(EntryKind.NOOP, b"")

    def send_append(self, peer: int) -> None:
        previous = self.next_index[peer] - 1
        entries = tuple(self.log.slice(previous + 1, previous + 64))
        if self.now < self.resend_at[peer]:
            entries = ()
        elif entries:
            self.resend_at[peer] = self.now + 10
        place = previous, self.log.term(previous) or 0
        self.send(AppendEntries(self.node_id, peer, self.current_term, *place, entries, self.commit_index))

    def on_append_entries(self, message: AppendEntries) -> None:
        last_new = message.prev_index + len(message.entries)
        if message.term < self.current_term:
            self.answer(message, success=False)
            return
        self.restart_timer()
        self.take_role(Role.FOLLOWER, message.source)
        if self.log.term(message.prev_index) != message.prev_term:
            self.answer(message, success=False)
            return
        for entry in message.entries:
            term = self.log.term(entry.index)
            if term not in (None, entry.term):
                self.truncate_from(entry.index)
            if term != entry.term:
                self.log.append(entry)
        self.commit_index = max(self.commit_index, min(message.commit, last_new))
        self.answer(message, success=True)

    def answer(self, message: AppendEntries, *, success: bool) -> None:
        index = message.prev_index + (len(message.entries) if success else 0)
        hint = 0 if success else max(0, min(message.prev_index - 1, self.log.last_index))
        leader, term = message.source, self.current_term
        self.send(AppendEntriesReply(self.node_id, leader, term, success, index, hint, 0))

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        peer = message.source
        if self.role is not Role.LEADER:
            return
        if message.success:
            if message.index >= self.next_index[peer]:
                self.resend_at[peer] = 0
            self.match_index[peer] = max(self.match_index[peer], message.index)
            self.next_index[peer] = max(self.next_index[peer], message.index + 1)
            self.advance_commit()
        elif message.index == self.next_index[peer] - 1:
            self.next_index[peer] = max(self.match_index[peer], message.hint_index) + 1

    def advance_commit(self) -> None:
        held = sorted([self.log.durable_index, *self.match_index.values()], reverse=True)
        index = held[len(held) // 2]
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index

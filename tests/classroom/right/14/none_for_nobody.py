# Right, except that it uses None for "no vote" and "no leader", as the paper does.
from raftkv.classroom.exercises.ex14_cluster import RaftWithoutRules
from raftkv.raft import EntryKind, Role
from raftkv.raft.messages import AppendEntries, AppendEntriesReply, RequestVote


class MyRaft(RaftWithoutRules):
    def become_follower(self, term, leader):
        self.current_term = term
        self.voted_for = None
        self.take_role(Role.FOLLOWER, leader)

    def campaign(self):
        self.current_term += 1
        self.voted_for = self.node_id
        self.take_role(Role.CANDIDATE, None)
        self.votes = {self.node_id}
        self.restart_timer()
        for peer in self.peers:
            self.send(
                RequestVote(self.node_id, peer, self.current_term, self.log.last_index, self.log.last_term)
            )
        if len(self.configuration.voters) == 1:
            self.become_leader()

    def grant_vote(self, message):
        ok = self.voted_for in (None, message.source) and (message.last_log_term, message.last_log_index) >= (
            self.log.last_term,
            self.log.last_index,
        )
        if ok:
            self.restart_timer()
        return ok

    def on_vote_reply(self, message):
        if self.role == Role.CANDIDATE and message.granted:
            self.votes.add(message.source)
            if len(self.votes) > len(self.configuration.voters) // 2:
                self.become_leader()

    def become_leader(self):
        self.take_role(Role.LEADER, self.node_id)
        self.next_index = {p: self.log.last_index + 1 for p in self.peers}
        self.match_index = {p: 0 for p in self.peers}
        self.append(EntryKind.NOOP, b"")

    def send_append(self, peer):
        n = self.next_index[peer]
        entries = self.log.slice(n, n + 63)
        self.send(
            AppendEntries(
                self.node_id, peer, self.current_term, n - 1, self.log.term(n - 1), entries, self.commit_index
            )
        )

    def on_append_entries(self, m):
        if m.term < self.current_term:
            self.send(
                AppendEntriesReply(self.node_id, m.source, self.current_term, False, m.prev_index, 0, 0)
            )
            return
        self.take_role(Role.FOLLOWER, m.source)
        self.restart_timer()
        if self.log.term(m.prev_index) != m.prev_term:
            self.send(
                AppendEntriesReply(self.node_id, m.source, self.current_term, False, m.prev_index, 0, 0)
            )
            return
        for e in m.entries:
            t = self.log.term(e.index)
            if t == e.term:
                continue
            if t is not None:
                self.truncate_from(e.index)
            self.log.append(e)
        last = m.prev_index + len(m.entries)
        if m.commit > self.commit_index:
            self.commit_index = max(self.commit_index, min(m.commit, last))
        self.send(AppendEntriesReply(self.node_id, m.source, self.current_term, True, last, 0, 0))

    def on_append_reply(self, m):
        if self.role != Role.LEADER:
            return
        if m.success:
            self.match_index[m.source] = max(self.match_index[m.source], m.index)
            self.next_index[m.source] = self.match_index[m.source] + 1
            self.advance_commit()
        else:
            self.next_index[m.source] = max(self.match_index[m.source] + 1, self.next_index[m.source] - 1)
            self.send_append(m.source)

    def advance_commit(self):
        for n in range(self.log.last_index, self.commit_index, -1):
            count = sum(i >= n for i in (self.log.durable_index, *self.match_index.values()))
            if count > len(self.configuration.voters) // 2 and self.log.term(n) == self.current_term:
                self.commit_index = n
                break

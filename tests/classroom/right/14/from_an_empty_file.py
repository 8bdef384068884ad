"""Figure 2 written from docs/course/core-contract.md alone: no base class, trace event or optional method.

The class attributes are choices that the contract leaves open; tests/classroom/test_whole_core.py varies them.
"""

from raftkv.errors import NotLeader
from raftkv.raft import NO_NODE, Entry, EntryKind, HardState, Ready, Role, Status, Write, decode_configuration
from raftkv.raft.messages import AppendEntries, AppendEntriesReply, RequestVote, RequestVoteReply
from raftkv.raft.types import PeerStatus


class Log:
    first_index = 1

    def __init__(self, entries):
        self.entries = list(entries)

    @property
    def last_index(self):
        return len(self.entries)

    def term(self, index):
        if index > len(self.entries):
            return None
        return self.entries[index - 1].term if index else 0

    def slice(self, low, high, max_bytes=None):
        return self.entries[low - 1 : high]


class MyRaft:
    parts = frozenset()

    batch = 1000
    eager = True  # send as soon as there is something to send, instead of at the next tick
    pipelined = False  # advance nextIndex when sending
    hints = True  # back up to the end of the follower's log, instead of by one entry
    heartbeat_ticks = 1

    def __init__(self, node_id, entries, hard_state, *, rng, election_ticks):
        self.id, self.rng, self.election_ticks = node_id, rng, election_ticks
        self.log = Log(entries)
        self.configuration, _ = decode_configuration(entries[0].data)
        self.peers = [voter for voter in self.configuration.voters if voter != node_id]
        self.term, self.vote = hard_state.term, hard_state.vote
        self.role, self.leader = Role.FOLLOWER, NO_NODE
        self.commit = self.handed_out = self.last_applied = 0  # volatile, as in the figure
        self.durable = self.written = (self.term, self.vote)
        self.durable_index = self.written_index = len(entries)
        self.truncated = self.writes = self.ticks = 0
        self.writing = False
        self.outbox, self.votes, self.next, self.match = [], set(), {}, {}
        self.restart_timer()

    def restart_timer(self):
        self.timer = self.rng.choice(range(self.election_ticks, 2 * self.election_ticks))

    def send(self, kind, peer, *fields):
        self.outbox.append(kind(self.id, peer, self.term, *fields))

    def last(self):
        return self.log.last_index, self.log.term(self.log.last_index)

    def tick(self, intervals=1):
        self.ticks += 1
        if self.role is Role.LEADER:
            for peer in self.peers if self.ticks % self.heartbeat_ticks == 0 else ():
                self.replicate(peer)
            return
        self.timer -= 1
        if self.timer == 0:
            self.term, self.vote, self.votes = self.term + 1, self.id, set()
            self.role, self.leader = Role.CANDIDATE, NO_NODE
            self.restart_timer()
            for peer in self.peers:
                self.send(RequestVote, peer, *self.last())
            self.count(self.id)

    def count(self, voter):
        self.votes.add(voter)
        if 2 * len(self.votes) > len(self.configuration.voters):
            self.role, self.leader = Role.LEADER, self.id
            self.next = dict.fromkeys(self.peers, self.log.last_index + 1)
            self.match = dict.fromkeys(self.peers, 0)
            self.append(EntryKind.NOOP, b"")

    def propose(self, data):
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        self.append(EntryKind.COMMAND, data)

    def append(self, kind, data):
        self.log.entries.append(Entry(self.term, self.log.last_index + 1, kind, data))
        for peer in self.peers if self.eager else ():
            self.replicate(peer)

    def replicate(self, peer):
        previous = self.next[peer] - 1
        entries = tuple(self.log.slice(previous + 1, previous + self.batch))
        self.send(AppendEntries, peer, previous, self.log.term(previous), entries, self.commit)
        if self.pipelined:
            self.next[peer] += len(entries)

    def step(self, message):
        if message.term > self.term:
            self.term, self.vote, self.role, self.leader = message.term, NO_NODE, Role.FOLLOWER, NO_NODE
        current = message.term == self.term
        match message:
            case RequestVote():
                self.on_request_vote(message, current)
            case RequestVoteReply(granted=True) if current and self.role is Role.CANDIDATE:
                self.count(message.source)
            case AppendEntries():
                self.on_append_entries(message, current)
            case AppendEntriesReply() if current and self.role is Role.LEADER:
                self.on_append_reply(message)

    def on_request_vote(self, message, current):
        up_to_date = (message.last_log_term, message.last_log_index) >= self.last()[::-1]
        granted = current and up_to_date and self.vote in (NO_NODE, message.source)
        if granted:
            self.vote = message.source
            self.restart_timer()
        self.send(RequestVoteReply, message.source, granted)

    def on_append_entries(self, message, current):
        if current:
            self.role, self.leader = Role.FOLLOWER, message.source
            self.restart_timer()
        if not current or self.log.term(message.prev_index) != message.prev_term:
            hint = self.log.last_index if self.hints else 0
            self.send(AppendEntriesReply, message.source, False, message.prev_index, hint, 0)
            return
        for entry in message.entries:
            if self.log.term(entry.index) not in (None, entry.term):
                self.truncate(entry.index)
            if entry.index > self.log.last_index:
                self.log.entries.append(entry)
        last_new = message.prev_index + len(message.entries)
        self.commit = max(self.commit, min(message.commit, last_new))
        self.send(AppendEntriesReply, message.source, True, last_new, 0, 0)

    def truncate(self, index):
        del self.log.entries[index - 1 :]
        if index <= self.written_index:
            self.truncated, self.written_index = index, index - 1
        self.durable_index = min(self.durable_index, index - 1)

    def on_append_reply(self, message):
        peer = message.source
        if message.success:
            news = message.index > self.match[peer]
            self.match[peer] = max(self.match[peer], message.index)
            self.next[peer] = max(self.next[peer], message.index + 1)
            self.advance_commit()
        else:
            retry = min(message.index, message.hint_index + 1) if self.hints else message.index
            news = self.match[peer] < retry < self.next[peer]
            if news:
                self.next[peer] = retry
        if news and self.eager and self.next[peer] <= self.log.last_index:
            self.replicate(peer)

    def advance_commit(self):
        for index in range(self.commit + 1, self.log.last_index + 1):
            copies = sum(held >= index for held in (self.durable_index, *self.match.values()))
            if 2 * copies > len(self.configuration.voters) and self.may_commit(index):
                self.commit = index

    def may_commit(self, index):
        return self.log.term(index) == self.term

    def ready(self):
        write = None
        entries = tuple(self.log.entries[self.written_index :])
        if not self.writing and (self.outbox or entries or (self.term, self.vote) != self.written):
            self.writes += 1
            state = HardState(self.term, self.vote)
            write = Write(self.writes, state, self.truncated, entries, tuple(self.outbox))
            self.writing, self.outbox, self.truncated = True, [], 0
            self.written, self.written_index = (self.term, self.vote), self.log.last_index
        committed = tuple(self.log.slice(self.handed_out + 1, min(self.commit, self.durable_index)))
        self.handed_out += len(committed)
        return Ready((), write, committed, (), None) if write or committed else None

    def persisted(self, number):
        self.writing, self.durable, self.durable_index = False, self.written, self.written_index
        if self.role is Role.LEADER:
            self.advance_commit()

    def applied(self, index):
        self.last_applied = index

    def status(self):
        followers = self.peers if self.role is Role.LEADER else ()
        return Status(
            *(self.id, self.role, self.term, self.vote, self.leader, *self.durable, self.durable_index),
            *(self.commit, self.last_applied, self.log, None, self.configuration, 1, NO_NODE),
            {peer: PeerStatus(self.match[peer], self.next[peer], "", True) for peer in followers},
        )

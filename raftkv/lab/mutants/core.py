"""Mutants that change only ``raftkv.raft``, so that they also work on bare cores."""

from raftkv.lab.mutants.families import (
    ANY,
    ELECTION_SAFETY,
    FRESH_READS,
    LEADER_COMPLETENESS,
    LIVENESS,
    LOG_MATCHING,
    LOST_WRITE,
    MEMBERSHIP,
    QUORUM_DURABLE,
    SENT_IS_DURABLE,
    SNAPSHOT,
    STATE_MACHINE_SAFETY,
)
from raftkv.lab.mutants.mutant import bug, edit, insert, replace, returns
from raftkv.raft import core
from raftkv.raft.core import Raft
from raftkv.raft.log import RaftLog
from raftkv.raft.membership import ConfigurationHistory
from raftkv.raft.progress import Progress

NO_PRE_VOTE = replace(Raft, "pre_vote", lambda self: self.campaign())
NO_STICKINESS = returns(Raft, "hears_leader", value=False)
FULL_COMMIT_IN_HEARTBEATS = edit(
    Raft, "send_heartbeats", "min(self.commit_index, progress.match_index)", "self.commit_index"
)

# fmt: off
MUTANTS = (
    # Elections (thesis §3.4, §3.6.1, §9.6)
    bug("E1", "vote granted without checking votedFor", ELECTION_SAFETY,
        edit(Raft, "grant_vote", "self.voted_for in (NO_NODE, message.source)", "True")),
    bug("E2", "votedFor not persisted before the reply", ELECTION_SAFETY + SENT_IS_DURABLE,
        edit(Raft, "is_durable", "case RequestPreVote()", "case RequestPreVote() | RequestVoteReply()")),
    bug("E6", "up-to-date check compares the length only", LEADER_COMPLETENESS + LOST_WRITE,
        edit(Raft, "log_is_up_to_date", "(last_log_term, last_log_index) >= (self.log.last_term, ",
             "last_log_index >= (")),
    bug("E7", "candidate with an equal log refused", LIVENESS,
        edit(Raft, "log_is_up_to_date", ") >= (", ") > (")),
    bug("E9", "learners counted in quorums", ELECTION_SAFETY + QUORUM_DURABLE,
        edit(core, "vote_result", "1 for voter in voters if votes.get(voter) is True", "votes.values()"),
        edit(Raft, "_other_voters", "configuration.voters", "configuration.members"),
        edit(Raft, "advance_commit", "acknowledged_by_majority(self.configuration.voters, self._durable_at)",
             "sorted(map(self._durable_at, self.configuration.members))"
             "[-1 - len(self.configuration.voters) // 2]")),
    bug("E10", "quorum of an even cluster is n/2", ELECTION_SAFETY + QUORUM_DURABLE + STATE_MACHINE_SAFETY,
        edit(core, "acknowledged_by_majority", "majority(voters) - 1", "(len(voters) - 1) // 2"),
        edit(core, "vote_result", "granted >= majority(voters)", "2 * granted >= len(voters)")),
    bug("E11", "pre-vote changes the term", (*LIVENESS, "rule pre_vote_changes_nothing"),
        insert(Raft, "on_request_pre_vote", "granted = (",
               "if message.term > self.current_term: self.become_follower(message.term, NO_NODE)")),
    bug("E12", "election timeout not randomized", LIVENESS,
        edit(Raft, "reset_election_timer", "self._rng.randrange(", "min(")),

    # Replication and commitment (thesis §3.5, §3.6.2)
    bug("L1", "entry of an older term committed by counting",
        (*STATE_MACHINE_SAFETY, *LOST_WRITE, *LEADER_COMPLETENESS, "rule commit_own_term"),
        edit(Raft, "advance_commit", " and self.log.term(index) == self.current_term", "")),
    bug("L2", "a late AppendEntries truncates matching entries",
        LEADER_COMPLETENESS + QUORUM_DURABLE + SENT_IS_DURABLE + STATE_MACHINE_SAFETY,
        insert(Raft, "on_append_entries", "before = self.commit_index",
               "if message.entries and self.commit_index <= last_new < self.log.last_index:\n"
               "    self.truncate_from(last_new + 1)")),
    bug("L3", "conflict not truncated", LOG_MATCHING + QUORUM_DURABLE + STATE_MACHINE_SAFETY,
        edit(Raft, "merge_entries", "term == entry.term", "term is not None")),
    bug("L4", "prevLogTerm not compared", LOG_MATCHING + QUORUM_DURABLE,
        edit(Raft, "check_previous", "== prev_term", "is not None")),
    # The follower's half alone is harmless, because the leader limits the commit index in heartbeats and
    # never sends an AppendEntries that ends before a conflict (tests/raft/test_commit_bound.py).
    bug("L6", "commit index not bounded by the last new entry", STATE_MACHINE_SAFETY + QUORUM_DURABLE,
        edit(Raft, "follow_commit", "(leader_commit, last_new)", "(leader_commit, self.log.last_index)"),
        FULL_COMMIT_IN_HEARTBEATS),
    bug("L7", "matchIndex kept from an earlier leadership", STATE_MACHINE_SAFETY + QUORUM_DURABLE,
        insert(Raft, "become_follower", "self.progress = {}",
               "self.known = self.progress or getattr(self, 'known', {})"),
        edit(Raft, "become_leader", "self.send_heartbeats()",
             "self.send_heartbeats()\n"
             "for peer in getattr(self, 'known', {}).keys() & self.progress:\n"
             "    self.progress[peer].match_index = min(self.known[peer].match_index, self.log.last_index)")),
    bug("L9", "acknowledged before it is fsynced", LOST_WRITE + SENT_IS_DURABLE + QUORUM_DURABLE,
        edit(Raft, "is_durable", "case RequestPreVote()", "case RequestPreVote() | AppendEntriesReply()")),
    bug("L10", "leader counts itself before its own fsync", LOST_WRITE + QUORUM_DURABLE,
        edit(Raft, "_durable_at", "self.log.durable_index", "self.log.last_index")),
    bug("L11", "reordered replies move matchIndex back", LIVENESS + QUORUM_DURABLE,
        insert(Raft, "on_append_reply", "if self.role is Role.LEADER:",
               "progress.match_index = message.index")),

    # Reads (thesis §6.4)
    bug("R1", "reads without a quorum round", FRESH_READS,
        edit(Raft, "start_read_round", "self.may_read_under_lease()", "True")),
    bug("R2", "read index before the term's first commit", FRESH_READS,
        edit(Raft, "start_read_round", "not self.may_read()", "False")),
    bug("R7", "new leader does not wait out the lease", FRESH_READS,
        NO_STICKINESS, insert(Raft, "on_request_vote", "granted = self", "self._promised = False")),

    # Membership (thesis §4) and leadership transfer (thesis §3.10)
    # Two changes reduce three voters to one, which commits alone while the other two elect a leader.
    bug("M1", "second change before the first commits", ELECTION_SAFETY + LEADER_COMPLETENESS + MEMBERSHIP,
        edit(Raft, "check_change", "self.configurations.latest_index > self.commit_index", "False")),
    bug("M2", "change before a commit in the leader's term", ELECTION_SAFETY + LOST_WRITE + MEMBERSHIP,
        edit(Raft, "check_change", "not self.may_read()", "False")),
    bug("M3", "configuration takes effect only when committed", ELECTION_SAFETY + MEMBERSHIP,
        edit(Raft, "configuration", "configurations.latest", "configurations.at(self.commit_index)")),
    bug("M6", "removed member keeps disrupting the cluster", LIVENESS,
        edit(Raft, "step", "self.is_removed(message.source)", "False"),
        NO_STICKINESS, NO_PRE_VOTE, returns(Raft, "on_removed_notice")),
    bug("M8", "transfer before the target has caught up, with proposals still accepted",
        LOST_WRITE + LIVENESS + LEADER_COMPLETENESS + MEMBERSHIP,
        edit(Raft, "propose", "self.transferee != NO_NODE", "False"),
        edit(Raft, "finish_transfer", " and self.progress[peer].match_index == self.log.last_index", "")),

    bug("B1", "no no-op entry at the start of a term", ANY,
        edit(Raft, "become_leader", 'self._append(EntryKind.NOOP, b"")', "pass")),
    bug("B2", "leader without a quorum does not step down", ANY, returns(Raft, "check_quorum")),
    bug("B3", "lost snapshot is never resent", ANY, returns(Progress, "snapshot_timed_out", value=False)),
    bug("B4", "wrong term before the first entry after compaction", SNAPSHOT,
        edit(RaftLog, "compact", "term = self.term(", "term = self.term(first_index) or self.term(")),
    bug("B5", "in-flight writes count for truncated entries", ANY, returns(RaftLog, "_not_durable_from")),
    bug("B6", "configuration not rolled back", ANY,
        returns(ConfigurationHistory, "truncate_from", value=False)),
    bug("B7", "heartbeat commits entries that the peer may lack", ANY,
        FULL_COMMIT_IN_HEARTBEATS,
        edit(Raft, "on_heartbeat", "self.verified_index()", "self.log.last_index")),
    bug("V2", "entry that does not fit is skipped in a message",
        (*STATE_MACHINE_SAFETY, "rule", "AssertionError", "PeerProtocolError", "loose end", "liveness"),
        edit(RaftLog, "slice", "break", "max_bytes += len(entry.data)\ncontinue")),
)
# fmt: on

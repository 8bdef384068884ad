"""The bugs that a student's invariants and scenarios must detect, grouped by subject.

Most come from the catalogue against which raftkv's simulator is measured (``raftkv.lab.mutants``).
"""

from raftkv.lab.mutants.core import MUTANTS
from raftkv.lab.mutants.families import ANY
from raftkv.lab.mutants.mutant import Mutant, bug, edit, insert
from raftkv.raft.core import Raft


def known(*names: str) -> tuple[Mutant, ...]:
    """Look up mutants in the simulator's catalogue by id."""
    by_id = {mutant.id: mutant for mutant in MUTANTS}
    return tuple(by_id[name] for name in names)


# fmt: off
BUGS: dict[str, tuple[Mutant, ...]] = {
    "finds_elections": (
        *known("E1", "E6", "E7", "E10", "E11", "E12"),
        bug("E13", "votedFor is kept in a new term", ANY,
            edit(Raft, "become_follower", "= term, NO_NODE", "= term, self.voted_for")),
        bug("E14", "one vote from another server wins an election", ANY,
            insert(Raft, "_count_vote", "self._votes.setdefault",
                   "if granted and voter != self.node_id:\n"
                   "    self._votes = dict.fromkeys(self.configuration.voters, True)")),
    ),
    "finds_logs": (
        *known("L2", "L3", "L4", "L11", "B1"),
        bug("L12", "an AppendEntries with an older term is accepted", ANY,
            insert(Raft, "on_lower_term", "self._send_append_reply(", "return True")),
        bug("L13", "lost entries are never resent", ANY,
            edit(Raft, "on_heartbeat_reply", "progress.recently_active = True", "pass"),
            edit(Raft, "on_heartbeat_reply", "self.release_reads()", "return self.release_reads()")),
    ),
    "finds_commits": (
        *known("L1", "L6"),
        bug("L14", "a delayed message decreases commitIndex", ANY,
            edit(Raft, "follow_commit", "max(self.commit_index, ", "(")),
        bug("L15", "one replica is enough to commit an entry", ANY,
            edit(Raft, "advance_commit", "index = acknowledged_by_majority(self.configuration.voters, "
                 "self._durable_at)", "index = max(map(self._durable_at, [self.node_id, *self.progress]))")),
        bug("L16", "only the last of a batch of committed entries is applied", ANY,
            edit(Raft, "_next_committed", "return entries", "return entries[-1:]")),
    ),
    "finds_disks": (
        *known("E2", "L9", "L10", "B5"),
        bug("E15", "the persisted votedFor is ignored on restart", ANY,
            edit(Raft, "__init__", "= hard_state.vote", "= NO_NODE")),
        bug("L17", "entries committed before a restart are not applied after it", ANY,
            edit(Raft, "__init__", "_committed_out = base.index", "_committed_out = self.commit_index")),
    ),
    "finds_reads": (
        *known("R1", "R2"),
        bug("R8", "a heartbeat round sent before a read confirms it", ANY,
            edit(Raft, "start_read_round", "self.send_heartbeats()",
                 "self.send_heartbeats()\nself.reads._needed = self.reads.round - 1")),
        bug("R9", "a single heartbeat reply confirms a read", ANY,
            insert(Raft, "_confirmed_by", "if voter == self.node_id:",
                   "if self.progress: return max(peer.confirmed_round for peer in self.progress.values())")),
    ),
}
"""The bugs, by the name of the property that is reported when one of them survives."""
# fmt: on

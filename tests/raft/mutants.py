"""Mutants of the core as subclasses of ``Raft``, for tests that run bare cores.

The ids are those of ``raftkv.lab.mutants``. Where its mutant changes more than the class ``Raft``, or
combines several bugs, the row here is a variant for a bare core. All are model-written.
"""

from raftkv.lab.mutants.catalogue import mutant_named
from raftkv.lab.mutants.mutant import Patch, edit, insert, returns
from raftkv.raft.core import Raft


class _Overrides(Patch):
    """Collects replacements for methods of ``Raft``, without installing anything."""

    def __init__(self):
        super().__init__()
        self.methods = {}

    def get(self, owner, name):
        return self.methods[name] if owner is Raft and name in self.methods else super().get(owner, name)

    def set(self, owner, name, value):
        self.get(owner, name)
        if owner is Raft:  # a bare core has no node to patch
            self.methods[name] = value


def subclass(name, *changes):
    """Return a subclass of ``Raft`` with these changes, or with those of the catalogue's mutant ``name``."""
    overrides = _Overrides()
    for change in changes or [mutant_named(name).apply]:
        change(overrides)
    assert overrides.methods, f"{name} does not change the core"
    return type(name, (Raft,), {**overrides.methods, "__module__": __name__})


def _by_name(*cores):
    return {core.__name__: core for core in cores}


# fmt: off
CATALOGUE = _by_name(
    *map(subclass, ("E1", "E2", "E6", "E7", "E9", "E11", "E12", "L1", "L2", "L3", "L4", "L6", "L7", "L10")),
    *map(subclass, ("L11", "R1", "R2", "S1", "M1", "M2", "M3", "M5")),
    subclass("E3", edit(Raft, "_next_write", "Write(self._write_number, stored,",
                        "Write(self._write_number, stored and stored._replace(term=1, vote=NO_NODE),")),
    subclass("E10", insert(Raft, "_count_vote", "if result is VoteResult.LOST:",
                           "if 2 * sum(self._votes.values()) >= len(self.configuration.voters):\n"
                           "    result = VoteResult.WON")),
    subclass("L9", edit(Raft, "is_durable", " and self.log.durable_index >= message.index", "")),
    subclass("R5", edit(Raft, "tick", "passed(intervals)", "passed(1)")),
    subclass("R7", insert(Raft, "step", "if message.source not in", "self._promised = False")),
    subclass("S4", edit(Raft, "install_snapshot", "snapshot.configuration", "self.configuration")),
    subclass("M6", returns(Raft, "is_removed", False)),
    subclass("M8", edit(Raft, "finish_transfer", "match_index == self.log.last_index", "match_index >= 0")),
)
"""The catalogue's mutants that a bare core can have, by id."""

FURTHER = _by_name(
    subclass("ProposalsWhileMoving", edit(Raft, "propose", "self.transferee != NO_NODE", "False")),
    subclass("LearnerVotes",
             insert(Raft, "_count_vote", "if result is VoteResult.LOST:",
                    "if vote_result(self.configuration.members, self._votes) is VoteResult.WON:\n"
                    "    result = VoteResult.WON")),
    subclass("KeepsTruncatedConfiguration",
             edit(Raft, "truncate_from", "self.configurations.truncate_from(index)", "False")),
    subclass("NoticeBeforeCommit", edit(Raft, "is_removed", "member in removed and", "member in removed or")),
    subclass("RemovedNeverCampaigns", edit(Raft, "may_campaign", " or self.node_id in committed.voters", "")),
    subclass("PromotesAnyone", edit(Raft, "check_change", "change.kind is ChangeKind.PROMOTE", "False")),
    subclass("LateSnapshot", edit(Raft, "compacted", "return  #", "self.snapshot = snapshot\nreturn  #")),
    subclass("NoStickiness", returns(Raft, "hears_leader", False)),
    subclass("PreVoteEndsPromise",
             insert(Raft, "on_pre_vote_reply", "if self.role is", "self._promised = False")),
    subclass("TermOfOldAnswers",
             edit(Raft, "on_lower_term", "return False",
                  "return isinstance(message, AppendEntriesReply | HeartbeatReply | RequestVoteReply)")),
    subclass("JoinsRoundInFlight",
             edit(Raft, "read_index", "self.reads.add((context,))",
                  "(self.reads._in_flight or self.reads.waiting).append(ReadRequest(NO_NODE, (context,)))")),
    subclass("NoCheckQuorum", returns(Raft, "check_quorum")),
    subclass("ForgetsProbe", edit(Raft, "on_heartbeat_reply", "progress.probe_sent = False", "pass")),
    subclass("NoRepairByHeartbeat", edit(Raft, "on_heartbeat_reply", "and lags", "and False")),
    subclass("SlowBackup",
             insert(Raft, "backup_next_index", "return self.log.last_index", "return message.index")),
    subclass("CandidateIgnoresLeader",
             insert(Raft, "on_append_entries", "self.follow(", "if self.role is not Role.FOLLOWER: return"),
             edit(Raft, "follow", "self.become_follower(self.current_term, leader)", "return")),
)
"""Mutants that only the tests of the core use, by name."""
# fmt: on


def __getattr__(name):
    """Make each mutant importable, and loadable with ``--core``."""
    if name not in CATALOGUE | FURTHER:
        raise AttributeError(name)
    return (CATALOGUE | FURTHER)[name]

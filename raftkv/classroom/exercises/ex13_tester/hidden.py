"""Hidden tests for grading exercise 13: additional bugs, and other correct cores.

A seed selects some of each. The bugs differ from those that ``learn check`` lists, so tailoring invariants to
that list does not help. They may be harder, so detecting half of them is enough. The correct cores reorder or
omit some of raftkv's actions. They trigger invariants that describe raftkv's behaviour instead of a property
of Raft.
"""

from random import Random
from typing import NamedTuple

from raftkv.classroom.exercises.ex13_tester.bugs import known
from raftkv.classroom.exercises.ex13_tester.scenarios import ScenarioStage
from raftkv.lab.mutants.core import NO_PRE_VOTE
from raftkv.lab.mutants.families import ANY
from raftkv.lab.mutants.mutant import Mutant, bug, edit, insert, replace, returns
from raftkv.raft import core
from raftkv.raft.core import Raft
from raftkv.raft.figure2 import Figure2

CHOSEN_BUGS, CHOSEN_CORES = 6, 2


class Hidden(NamedTuple):
    """The hidden bugs and correct cores that a seed selected."""

    bugs: tuple[Mutant, ...]
    cores: tuple[Mutant, ...]


def chosen(seed: int) -> Hidden:
    """Return the hidden tests for a seed. Seed 0 selects none."""
    if seed == 0:
        return Hidden((), ())
    rng = Random(seed)
    return Hidden(tuple(rng.sample(BUGS, CHOSEN_BUGS)), tuple(rng.sample(CORRECT_CORES, CHOSEN_CORES)))


# fmt: off
BUGS = (
    bug("H1", "two votes win an election in any cluster", ANY,
        edit(core, "vote_result", "granted >= majority(voters)", "granted >= min(2, len(voters))")),
    bug("H2", "a candidate also votes for another candidate", ANY,
        edit(Raft, "grant_vote", "return self.voted", "return self.role is Role.CANDIDATE or self.voted")),
    bug("H3", "votes are granted without comparing the logs", ANY,
        returns(Raft, "log_is_up_to_date", value=True)),
    bug("H4", "a denied vote counts as granted", ANY,
        edit(Raft, "_count_vote", "setdefault(voter, granted)", "setdefault(voter, True)")),
    known("L4")[0]._replace(id="H5", text="the consistency check ignores prevLogTerm"),
    bug("H6", "a rejected AppendEntries counts as a success", ANY,
        edit(Raft, "on_append_reply", "not message.success", "False")),
    bug("H7", "entries that were only sent count as replicated", ANY,
        edit(Raft, "_durable_at", "].match_index", "].next_index - 1")),
    bug("H8", "the leader commits without any follower", ANY,
        edit(Raft, "_durable_at", "voter == self.node_id", "True")),
    bug("H9", "no message waits for fsync", ANY, returns(Raft, "is_durable", value=True)),
    bug("H10", "the persisted currentTerm is ignored on restart", ANY,
        insert(Raft, "__init__", "self._start_election_timer()", "self.current_term = self.log.last_term")),
    *known("B7"),
)

CORRECT_CORES = (
    bug("S1", "it implements only Figure 2 of the paper", ANY,
        replace(ScenarioStage, "make", staticmethod(Figure2))),
    bug("S2", "it sends one entry per AppendEntries", ANY, replace(core, "MAX_APPEND_ENTRIES", 1)),
    bug("S3", "it applies entries one at a time", ANY, replace(core, "MAX_COMMITTED_ENTRIES", 1)),
    bug("S4", "it sends to its peers in reverse order", ANY,
        edit(Raft, "_peers", "self.node_id]", "self.node_id][::-1]"),
        edit(Raft, "_other_voters", "self.node_id]", "self.node_id][::-1]")),
    bug("S5", "it starts elections without PreVote", ANY, NO_PRE_VOTE),
)
"""Changes of the core's behaviour that preserve every invariant of Raft."""
# fmt: on

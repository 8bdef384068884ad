"""Hidden tests for grading exercise 13: additional bugs, and other correct cores.

A seed selects some of each. The bugs differ from those that ``learn check`` lists, so tailoring invariants to
that list does not help. They may be harder, so detecting half of them is enough. The correct cores reorder or
omit some of raftkv's actions. They trigger invariants that describe raftkv's behaviour instead of a property
of Raft.
"""

# ruff: noqa: SLF001 (mutants patch private methods)

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import NamedTuple

from raftkv.classroom.exercises.ex13_tester.scenarios import ScenarioStage
from raftkv.lab.mutants import holdout
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft import core
from raftkv.raft.core import Raft
from raftkv.raft.figure2 import Figure2
from raftkv.raft.messages import AppendEntriesReply, RequestVote
from raftkv.raft.quorum import VoteResult, vote_result
from raftkv.raft.types import Role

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


def two_votes_win(patch: Patch) -> None:
    """Become leader with two votes, whatever the cluster size."""

    def count(voters: Sequence[int], votes: Mapping[int, bool]) -> VoteResult:
        return VoteResult.WON if sum(votes.values()) >= min(2, len(voters)) else vote_result(voters, votes)

    patch.set(core, "vote_result", count)


def candidate_votes_for_others(patch: Patch) -> None:
    """Vote for another candidate while being a candidate."""
    grant_vote = Raft.grant_vote

    def grant(self: Raft, message: RequestVote) -> bool:
        return self.role is Role.CANDIDATE or grant_vote(self, message)

    patch.set(Raft, "grant_vote", grant)


def logs_not_compared(patch: Patch) -> None:
    """Vote without comparing the logs."""
    patch.set(Raft, "log_is_up_to_date", lambda *_: True)


def refusals_count(patch: Patch) -> None:
    """Count every RequestVote reply as a vote."""
    count = Raft._count_vote
    patch.set(Raft, "_count_vote", lambda self, voter, *, granted: count(self, voter, granted=True))


def prev_term_ignored(patch: Patch) -> None:
    """Ignore prevLogTerm in the consistency check."""
    patch.set(Raft, "check_previous", lambda self, index, _term: index <= self.log.last_index)


def refusal_is_success(patch: Patch) -> None:
    """Treat a rejected AppendEntries as a success."""
    on_append_reply = Raft.on_append_reply

    def believe(self: Raft, message: AppendEntriesReply) -> None:
        on_append_reply(self, message._replace(success=True))

    patch.set(Raft, "on_append_reply", believe)


def sent_counts_as_replicated(patch: Patch) -> None:
    """Use nextIndex - 1 in place of matchIndex."""

    def durable_at(self: Raft, voter: int) -> int:
        if voter == self.node_id:
            return self.log.durable_index
        return self.progress[voter].next_index - 1

    patch.set(Raft, "_durable_at", durable_at)


def leader_commits_alone(patch: Patch) -> None:
    """Commit an entry as soon as the leader has fsynced it."""
    patch.set(Raft, "_durable_at", lambda self, _voter: self.log.durable_index)


def all_is_durable(patch: Patch) -> None:
    """Send every message without waiting for fsync."""
    patch.set(Raft, "is_durable", lambda *_: True)


def term_not_read(patch: Patch) -> None:
    """Restart with the term of the last entry instead of the persisted currentTerm."""
    begin = Raft._start_election_timer

    def older(self: Raft) -> None:
        self.current_term = self.log.last_term
        begin(self)

    patch.set(Raft, "_start_election_timer", older)


def _bug(name: str, text: str, apply: Callable[[Patch], None]) -> Mutant:
    return Mutant(name, text, apply)


BUGS = (
    _bug("H1", "two votes win an election in any cluster", two_votes_win),
    _bug("H2", "a candidate also votes for another candidate", candidate_votes_for_others),
    _bug("H3", "votes are granted without comparing the logs", logs_not_compared),
    _bug("H4", "a denied vote counts as granted", refusals_count),
    _bug("H5", "the consistency check ignores prevLogTerm", prev_term_ignored),
    _bug("H6", "a rejected AppendEntries counts as a success", refusal_is_success),
    _bug("H7", "entries that were only sent count as replicated", sent_counts_as_replicated),
    _bug("H8", "the leader commits without any follower", leader_commits_alone),
    _bug("H9", "no message waits for fsync", all_is_durable),
    _bug("H10", "the persisted currentTerm is ignored on restart", term_not_read),
    next(one for one in holdout.CORE_MUTANTS if one.id == "B7"),
)


def figure2_only(patch: Patch) -> None:
    """Use the core that implements only Figure 2 of the paper."""
    patch.set(ScenarioStage, "make", staticmethod(Figure2))


def one_entry_per_message(patch: Patch) -> None:
    """Send one entry per AppendEntries."""
    patch.set(core, "MAX_APPEND_ENTRIES", 1)


def one_entry_applied(patch: Patch) -> None:
    """Apply committed entries one at a time."""
    patch.set(core, "MAX_COMMITTED_ENTRIES", 1)


def peers_reversed(patch: Patch) -> None:
    """Send to the peers in reverse order."""
    peers, voters = Raft._peers, Raft._other_voters
    patch.set(Raft, "_peers", lambda self: peers(self)[::-1])
    patch.set(Raft, "_other_voters", lambda self: voters(self)[::-1])


def no_pre_vote(patch: Patch) -> None:
    """Start elections without PreVote."""
    patch.set(Raft, "pre_vote", lambda self: self.campaign())


CORRECT_CORES = (
    _bug("S1", "it implements only Figure 2 of the paper", figure2_only),
    _bug("S2", "it sends one entry per AppendEntries", one_entry_per_message),
    _bug("S3", "it applies entries one at a time", one_entry_applied),
    _bug("S4", "it sends to its peers in reverse order", peers_reversed),
    _bug("S5", "it starts elections without PreVote", no_pre_vote),
)
"""Patches that change the core's behaviour but preserve every invariant of Raft."""

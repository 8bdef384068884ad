"""What nobody has seen when an exercise is graded: more bugs, and other cores that are sound.

A seed chooses some of each. The bugs are others than those that ``learn check`` names, so that it does not
help to fit the rules to these; and since they may well be harder, it is enough to find half of them. The
sound cores do some things in another order than raftkv's own, or not at all: who remembered what that one
does, instead of saying what has to hold, accuses them.
"""

# ruff: noqa: SLF001 (a bug is put in from outside, wherever it belongs)

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import NamedTuple

from raftkv.classroom.exercises.ex13_tester.trial import Trial
from raftkv.lab.mutants import blind_core
from raftkv.lab.mutants.mutant import Hardness, Mutant, Patch
from raftkv.raft import core
from raftkv.raft.core import Raft
from raftkv.raft.figure2 import Figure2
from raftkv.raft.messages import AppendEntriesReply, RequestVote
from raftkv.raft.quorum import VoteResult, vote_result
from raftkv.raft.types import Role

CHOSEN_BUGS, CHOSEN_CORES = 6, 2


class Hidden(NamedTuple):
    """What a seed chose."""

    bugs: tuple[Mutant, ...]
    cores: tuple[Mutant, ...]


def chosen(seed: int) -> Hidden:
    """Return what a seed chooses; 0 chooses nothing."""
    if seed == 0:
        return Hidden((), ())
    rng = Random(seed)
    return Hidden(tuple(rng.sample(BUGS, CHOSEN_BUGS)), tuple(rng.sample(SOUND, CHOSEN_CORES)))


def two_votes_win(patch: Patch) -> None:
    """Lead with two votes, however many members there are."""

    def count(voters: Sequence[int], votes: Mapping[int, bool]) -> VoteResult:
        return VoteResult.WON if sum(votes.values()) >= min(2, len(voters)) else vote_result(voters, votes)

    patch.set(core, "vote_result", count)


def candidate_votes_for_others(patch: Patch) -> None:
    """Vote for another candidate while being one."""
    grant_vote = Raft.grant_vote

    def grant(self: Raft, message: RequestVote) -> bool:
        return self.role is Role.CANDIDATE or grant_vote(self, message)

    patch.set(Raft, "grant_vote", grant)


def any_log_will_do(patch: Patch) -> None:
    """Vote without a look at the candidate's log."""
    patch.set(Raft, "log_is_up_to_date", lambda *_: True)


def refusals_count(patch: Patch) -> None:
    """Take each answer for a vote."""
    count = Raft._count_vote
    patch.set(Raft, "_count_vote", lambda self, voter, *, granted: count(self, voter, granted=True))


def no_gap_seen(patch: Patch) -> None:
    """Refuse entries only if there is nothing right before them, whatever its term."""
    patch.set(Raft, "check_previous", lambda self, index, _term: index <= self.log.last_index)


def refusal_is_success(patch: Patch) -> None:
    """Believe that a peer has what it refused."""
    on_append_reply = Raft.on_append_reply

    def believe(self: Raft, message: AppendEntriesReply) -> None:
        on_append_reply(self, message._replace(success=True))

    patch.set(Raft, "on_append_reply", believe)


def sent_is_held(patch: Patch) -> None:
    """Count for a peer what was sent to it."""

    def durable_at(self: Raft, voter: int) -> int:
        if voter == self.node_id:
            return self.log.durable_index
        return self.progress[voter].next_index - 1

    patch.set(Raft, "_durable_at", durable_at)


def leader_commits_alone(patch: Patch) -> None:
    """Commit what the leader's own disk has."""
    patch.set(Raft, "_durable_at", lambda self, _voter: self.log.durable_index)


def all_is_durable(patch: Patch) -> None:
    """Send everything at once, whatever the disk has."""
    patch.set(Raft, "is_durable", lambda *_: True)


def term_not_read(patch: Patch) -> None:
    """Begin with the term of the last entry, and not with the one on the disk."""
    begin = Raft._begin_to_wait

    def older(self: Raft) -> None:
        self.current_term = self.log.last_term
        begin(self)

    patch.set(Raft, "_begin_to_wait", older)


def _bug(name: str, text: str, apply: Callable[[Patch], None]) -> Mutant:
    return Mutant(name, text, apply, Hardness.EASY)


BUGS = (
    _bug("H1", "two votes are enough in any cluster", two_votes_win),
    _bug("H2", "a candidate votes for another one too", candidate_votes_for_others),
    _bug("H3", "a vote for any log", any_log_will_do),
    _bug("H4", "a refusal counts as a vote", refusals_count),
    _bug("H5", "entries taken after any entry", no_gap_seen),
    _bug("H6", "a refusal taken for a success", refusal_is_success),
    _bug("H7", "what was sent counts as held", sent_is_held),
    _bug("H8", "the leader commits alone", leader_commits_alone),
    _bug("H9", "nothing waits for the disk", all_is_durable),
    _bug("H10", "the term on the disk is not read at the start", term_not_read),
    next(one for one in blind_core.MUTANTS if one.id == "B7"),
)


def figure_only(patch: Patch) -> None:
    """Do what figure 3.1 says, and nothing else."""
    patch.set(Trial, "make", staticmethod(Figure2))


def one_entry_a_message(patch: Patch) -> None:
    """Send each entry by itself."""
    patch.set(core, "MAX_APPEND_ENTRIES", 1)


def one_entry_applied(patch: Patch) -> None:
    """Hand out committed entries one by one."""
    patch.set(core, "MAX_COMMITTED_ENTRIES", 1)


def others_first(patch: Patch) -> None:
    """Turn to the other members in the opposite order."""
    peers, voters = Raft._peers, Raft._other_voters
    patch.set(Raft, "_peers", lambda self: peers(self)[::-1])
    patch.set(Raft, "_other_voters", lambda self: voters(self)[::-1])


def stands_at_once(patch: Patch) -> None:
    """Stand for election without asking first whether it could win."""
    patch.set(Raft, "pre_vote", lambda self: self.campaign())


SOUND = (
    _bug("S1", "it does what figure 3.1 says, and nothing else", figure_only),
    _bug("S2", "it sends each entry by itself", one_entry_a_message),
    _bug("S3", "it applies entries one by one", one_entry_applied),
    _bug("S4", "it turns to the other members in the opposite order", others_first),
    _bug("S5", "it stands for election without a pre-vote", stands_at_once),
)
"""Patches that leave all rules of Raft as they are."""

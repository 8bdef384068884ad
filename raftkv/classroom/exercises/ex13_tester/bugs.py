"""The bugs that a student's rules and scenarios have to find, by what they are about.

Most are those that raftkv's own simulator is measured by (``raftkv.lab.mutants``).
"""

# ruff: noqa: SLF001 (a bug is put in from outside, wherever it belongs)

from collections.abc import Callable

from raftkv.lab.mutants import blind_core, elections, reads, replication
from raftkv.lab.mutants.mutant import Hardness, Mutant, Patch
from raftkv.raft.core import Raft
from raftkv.raft.messages import AppendEntries, HeartbeatReply
from raftkv.raft.types import NO_NODE


def vote_not_read(patch: Patch) -> None:
    """Begin without the vote that is on the disk."""
    begin = Raft._begin_to_wait

    def free(self: Raft) -> None:
        self.voted_for = NO_NODE
        begin(self)

    patch.set(Raft, "_begin_to_wait", free)


def vote_goes_with_us(patch: Patch) -> None:
    """Keep the vote when a new term begins."""
    become_follower = Raft.become_follower

    def keep(self: Raft, term: int, leader: int) -> None:
        vote = self.voted_for
        become_follower(self, term, leader)
        self.voted_for = vote

    patch.set(Raft, "become_follower", keep)


def one_vote_wins(patch: Patch) -> None:
    """Lead with the first vote of anybody else."""
    count = Raft._count_vote

    def enough(self: Raft, voter: int, *, granted: bool) -> None:
        if granted and voter != self.node_id:
            self._votes = dict.fromkeys(self.configuration.voters, True)
        count(self, voter, granted=granted)

    patch.set(Raft, "_count_vote", enough)


def old_leader_heard(patch: Patch) -> None:
    """Take entries from a leader of an older term."""
    on_lower_term = Raft.on_lower_term
    patch.set(
        Raft, "on_lower_term", lambda self, one: isinstance(one, AppendEntries) or on_lower_term(self, one)
    )


def commit_goes_back(patch: Patch) -> None:
    """Believe the commit index that came last."""

    def follow(self: Raft, leader_commit: int, last_new: int) -> None:
        self.commit_index = min(leader_commit, last_new)

    patch.set(Raft, "follow_commit", follow)


def one_copy_is_enough(patch: Patch) -> None:
    """Commit what any member has."""
    durable_at = Raft._durable_at

    def best(self: Raft, voter: int) -> int:
        return max([durable_at(self, voter), *(peer.match_index for peer in self.progress.values())])

    patch.set(Raft, "_durable_at", best)


def last_only(patch: Patch) -> None:
    """Apply only the last of several entries that are committed together."""
    take = Raft._next_committed
    patch.set(Raft, "_next_committed", lambda self: take(self)[-1:])


def applied_from_the_commit(patch: Patch) -> None:
    """After a restart apply nothing that was committed before it."""
    begin = Raft._begin_to_wait

    def skip(self: Raft) -> None:
        self._committed_out = self.commit_index
        begin(self)

    patch.set(Raft, "_begin_to_wait", skip)


def nothing_is_asked_again(patch: Patch) -> None:
    """Never send again what was lost."""

    def once(self: Raft, message: HeartbeatReply) -> None:
        progress = self.progress.get(message.source)
        if progress is not None:
            progress.confirmed_round = max(progress.confirmed_round, message.round)
            self.release_reads()

    patch.set(Raft, "on_heartbeat_reply", once)


def earlier_round_counts(patch: Patch) -> None:
    """Serve reads after a round of heartbeats that left before they came."""
    start_read_round = Raft.start_read_round

    def start(self: Raft) -> None:
        starts = self.reads.may_start
        start_read_round(self)
        if starts:
            self.reads._needed = self.reads.round - 1

    patch.set(Raft, "start_read_round", start)


def one_answer_confirms(patch: Patch) -> None:
    """Serve reads when anybody has answered."""
    confirmed_by = Raft._confirmed_by

    def best(self: Raft, voter: int) -> int:
        answered = [peer.confirmed_round for peer in self.progress.values()]
        return max(answered, default=confirmed_by(self, voter))

    patch.set(Raft, "_confirmed_by", best)


def _known(*names: str) -> tuple[Mutant, ...]:
    """Return bugs of the simulator's catalogue."""
    known = (*elections.MUTANTS, *replication.MUTANTS, *reads.MUTANTS, *blind_core.MUTANTS)
    by_id = {mutant.id: mutant for mutant in known}
    return tuple(by_id[name] for name in names)


def _bug(name: str, text: str, apply: Callable[[Patch], None]) -> Mutant:
    return Mutant(name, text, apply, Hardness.EASY)


BUGS: dict[str, tuple[Mutant, ...]] = {
    "finds_elections": (
        *_known("E1", "E6", "E7", "E10", "E11", "E12"),
        _bug("E13", "vote of the last term kept in the new one", vote_goes_with_us),
        _bug("E14", "one vote of somebody else is enough", one_vote_wins),
    ),
    "finds_logs": (
        *_known("L2", "L3", "L4", "L11", "B1"),
        _bug("L12", "entries taken from a leader of an older term", old_leader_heard),
        _bug("L13", "lost entries never sent again", nothing_is_asked_again),
    ),
    "finds_commits": (
        *_known("L1", "L6"),
        _bug("L14", "commit index goes back with a late message", commit_goes_back),
        _bug("L15", "one copy is enough for a commit", one_copy_is_enough),
        _bug("L16", "of entries committed together only the last is applied", last_only),
    ),
    "finds_disks": (
        *_known("E2", "L9", "L10", "B5"),
        _bug("E15", "vote on the disk not read at the start", vote_not_read),
        _bug("L17", "what was committed before a restart is not applied after it", applied_from_the_commit),
    ),
    "finds_reads": (
        *_known("R1", "R2"),
        _bug("R8", "reads confirmed by a round that left before they came", earlier_round_counts),
        _bug("R9", "reads confirmed by one answer", one_answer_confirms),
    ),
}
"""By the claim that is broken when one of them lives."""

"""The bugs that a student's invariants and scenarios must detect, grouped by subject.

Most come from the catalogue against which raftkv's simulator is measured (``raftkv.lab.mutants``).
"""

# ruff: noqa: SLF001 (mutants patch private methods)

from collections.abc import Callable

from raftkv.lab.mutants import elections, holdout, reads, replication
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft.core import Raft
from raftkv.raft.messages import AppendEntries, HeartbeatReply
from raftkv.raft.types import NO_NODE


def vote_not_read(patch: Patch) -> None:
    """Ignore the persisted votedFor on restart."""
    begin = Raft._start_election_timer

    def free(self: Raft) -> None:
        self.voted_for = NO_NODE
        begin(self)

    patch.set(Raft, "_start_election_timer", free)


def vote_kept_in_new_term(patch: Patch) -> None:
    """Keep votedFor when a new term starts."""
    become_follower = Raft.become_follower

    def keep(self: Raft, term: int, leader: int) -> None:
        vote = self.voted_for
        become_follower(self, term, leader)
        self.voted_for = vote

    patch.set(Raft, "become_follower", keep)


def one_vote_wins(patch: Patch) -> None:
    """Become leader on the first vote from another server."""
    count = Raft._count_vote

    def enough(self: Raft, voter: int, *, granted: bool) -> None:
        if granted and voter != self.node_id:
            self._votes = dict.fromkeys(self.configuration.voters, True)
        count(self, voter, granted=granted)

    patch.set(Raft, "_count_vote", enough)


def old_term_accepted(patch: Patch) -> None:
    """Accept an AppendEntries with an older term."""
    on_lower_term = Raft.on_lower_term
    patch.set(
        Raft, "on_lower_term", lambda self, one: isinstance(one, AppendEntries) or on_lower_term(self, one)
    )


def commit_index_decreases(patch: Patch) -> None:
    """Set commitIndex from the latest message, even if that decreases it."""

    def follow(self: Raft, leader_commit: int, last_new: int) -> None:
        self.commit_index = min(leader_commit, last_new)

    patch.set(Raft, "follow_commit", follow)


def one_copy_is_enough(patch: Patch) -> None:
    """Commit an entry as soon as any one server stores it."""
    durable_at = Raft._durable_at

    def best(self: Raft, voter: int) -> int:
        return max([durable_at(self, voter), *(peer.match_index for peer in self.progress.values())])

    patch.set(Raft, "_durable_at", best)


def last_only(patch: Patch) -> None:
    """Apply only the last of several entries that are committed together."""
    take = Raft._next_committed
    patch.set(Raft, "_next_committed", lambda self: take(self)[-1:])


def applied_from_the_commit(patch: Patch) -> None:
    """After a restart, skip the entries that were committed before it."""
    begin = Raft._start_election_timer

    def skip(self: Raft) -> None:
        self._committed_out = self.commit_index
        begin(self)

    patch.set(Raft, "_start_election_timer", skip)


def never_resends(patch: Patch) -> None:
    """Never resend lost entries."""

    def once(self: Raft, message: HeartbeatReply) -> None:
        progress = self.progress.get(message.source)
        if progress is not None:
            progress.confirmed_round = max(progress.confirmed_round, message.round)
            self.release_reads()

    patch.set(Raft, "on_heartbeat_reply", once)


def earlier_round_counts(patch: Patch) -> None:
    """Confirm reads with a heartbeat round that was sent before they arrived."""
    start_read_round = Raft.start_read_round

    def start(self: Raft) -> None:
        starts = self.reads.may_start
        start_read_round(self)
        if starts:
            self.reads._needed = self.reads.round - 1

    patch.set(Raft, "start_read_round", start)


def one_answer_confirms(patch: Patch) -> None:
    """Confirm reads with a single heartbeat reply."""
    confirmed_by = Raft._confirmed_by

    def best(self: Raft, voter: int) -> int:
        answered = [peer.confirmed_round for peer in self.progress.values()]
        return max(answered, default=confirmed_by(self, voter))

    patch.set(Raft, "_confirmed_by", best)


def _known(*names: str) -> tuple[Mutant, ...]:
    """Look up mutants in the simulator's catalogue by id."""
    known = (*elections.MUTANTS, *replication.MUTANTS, *reads.MUTANTS, *holdout.CORE_MUTANTS)
    by_id = {mutant.id: mutant for mutant in known}
    return tuple(by_id[name] for name in names)


def _bug(name: str, text: str, apply: Callable[[Patch], None]) -> Mutant:
    return Mutant(name, text, apply)


BUGS: dict[str, tuple[Mutant, ...]] = {
    "finds_elections": (
        *_known("E1", "E6", "E7", "E10", "E11", "E12"),
        _bug("E13", "votedFor is kept in a new term", vote_kept_in_new_term),
        _bug("E14", "one vote from another server wins an election", one_vote_wins),
    ),
    "finds_logs": (
        *_known("L2", "L3", "L4", "L11", "B1"),
        _bug("L12", "an AppendEntries with an older term is accepted", old_term_accepted),
        _bug("L13", "lost entries are never resent", never_resends),
    ),
    "finds_commits": (
        *_known("L1", "L6"),
        _bug("L14", "a delayed message decreases commitIndex", commit_index_decreases),
        _bug("L15", "one replica is enough to commit an entry", one_copy_is_enough),
        _bug("L16", "only the last of a batch of committed entries is applied", last_only),
    ),
    "finds_disks": (
        *_known("E2", "L9", "L10", "B5"),
        _bug("E15", "the persisted votedFor is ignored on restart", vote_not_read),
        _bug("L17", "entries committed before a restart are not applied after it", applied_from_the_commit),
    ),
    "finds_reads": (
        *_known("R1", "R2"),
        _bug("R8", "a heartbeat round sent before a read confirms it", earlier_round_counts),
        _bug("R9", "a single heartbeat reply confirms a read", one_answer_confirms),
    ),
}
"""The bugs, by the name of the property that is reported when one of them survives."""

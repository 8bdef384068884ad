"""Mutants of linearizable reads (thesis §6.4)."""

from collections.abc import Callable

from raftkv.lab.mutants.families import FRESH_READS
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft import ReadState
from raftkv.raft.core import Raft
from raftkv.raft.messages import Message, RequestVote
from raftkv.raft.reads import LeaderLease
from raftkv.raft.ready import Ready
from raftkv.server.node.loop import ReadyLoop
from raftkv.server.node.read_index import ReadBarrier


def r1_no_round(patch: Patch) -> None:
    """Serve reads on the leader without confirming its leadership with a quorum."""

    def at_once(self: Raft) -> None:
        if self.may_read():
            for request in self.reads.take_waiting():
                self._release(request, self.commit_index)

    patch.set(Raft, "start_read_round", at_once)


def r2_before_own_commit(patch: Patch) -> None:
    """Choose the read index before an entry of the leader's term is committed."""

    def start(self: Raft) -> None:
        if self.reads.may_start:
            self.reads.start(self.commit_index)
            self.send_heartbeats()

    patch.set(Raft, "start_read_round", start)


def r4_before_applied(patch: Patch) -> None:
    """Serve a read as soon as its read index is known, without waiting for it to be applied."""
    take = ReadBarrier.set_read_index

    def at_once(self: ReadBarrier, state: ReadState, applied_index: int) -> None:
        take(self, state, max(applied_index, state.index))

    patch.set(ReadBarrier, "set_read_index", at_once)


def r5_lease_outlives_a_pause(patch: Patch) -> None:
    """Measure the leader lease in processed ticks, not in elapsed time."""

    def passed(self: LeaderLease, _intervals: int) -> None:
        self._now += 1

    def next_ready(self: ReadyLoop) -> Ready | None:
        return self._core.ready()

    patch.set(LeaderLease, "passed", passed)
    patch.set(ReadyLoop, "_next_ready", next_ready)


def r7_lease_not_waited_out(patch: Patch) -> None:
    """Grant votes within the minimum election timeout of hearing from a leader."""
    on_higher_term = Raft.on_higher_term

    def obey(self: Raft, message: Message) -> bool:
        if isinstance(message, RequestVote):
            message = message._replace(transfer=True)
        return on_higher_term(self, message)

    patch.set(Raft, "on_higher_term", obey)
    patch.set(Raft, "hears_leader", lambda _: False)
    patch.set(Raft, "on_request_vote", _vote_despite_lease(Raft.on_request_vote))


Handler = Callable[[Raft, RequestVote], None]


def _vote_despite_lease(on_request_vote: Handler) -> Handler:
    def vote(self: Raft, message: RequestVote) -> None:
        self._promised = False
        on_request_vote(self, message)

    return vote


MUTANTS = (
    Mutant("R1", "reads without a quorum round", r1_no_round, FRESH_READS),
    Mutant("R2", "read index before the term's first commit", r2_before_own_commit, FRESH_READS),
    Mutant("R4", "read before its index is applied", r4_before_applied, FRESH_READS),
    Mutant("R5", "lease outlives a pause", r5_lease_outlives_a_pause, FRESH_READS),
    Mutant("R7", "new leader does not wait out the lease", r7_lease_not_waited_out, FRESH_READS),
)

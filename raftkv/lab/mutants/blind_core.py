"""Held-out mutants of the core."""

from raftkv.lab.mutants.mutant import Difficulty, Mutant, Patch
from raftkv.raft.core import Raft
from raftkv.raft.log import RaftLog
from raftkv.raft.membership import ConfigurationHistory
from raftkv.raft.messages import Heartbeat, Message
from raftkv.raft.progress import Progress


def b1_no_empty_entry(patch: Patch) -> None:
    """Become leader without appending a no-op entry."""
    become_leader = Raft.become_leader

    def lead(self: Raft) -> None:
        self._append = lambda *_: None  # type: ignore[method-assign]
        try:
            become_leader(self)
        finally:
            del self._append

    patch.set(Raft, "become_leader", lead)


def b2_no_check_quorum(patch: Patch) -> None:
    """Disable CheckQuorum: stay leader without hearing from a majority."""
    patch.set(Raft, "check_quorum", lambda _: None)


def b3_snapshot_never_resent(patch: Patch) -> None:
    """Never resend a snapshot that was lost."""
    patch.set(Progress, "lost_patience", lambda _: False)


def b4_base_term_of_the_next(patch: Patch) -> None:
    """After log compaction, use the first entry's term as the term of the entry before it."""
    compact = RaftLog.compact

    def off_by_one(self: RaftLog, first_index: int) -> None:
        term = self.term(first_index)
        compact(self, first_index)
        if term is not None and self.first_index == first_index:
            self._base_term = term

    patch.set(RaftLog, "compact", off_by_one)


def b5_truncated_stays_durable(patch: Patch) -> None:
    """Let in-flight writes mark entries durable that were truncated and replaced meanwhile."""
    patch.set(RaftLog, "_not_durable_from", lambda *_: None)


def b6_configuration_not_rolled_back(patch: Patch) -> None:
    """Keep a configuration whose entry was truncated."""
    patch.set(ConfigurationHistory, "truncate_from", lambda *_: False)


def b7_commit_of_a_heartbeat(patch: Patch) -> None:
    """Send the leader's full commit index in heartbeats, not limited to the peer's matchIndex."""
    send = Raft._send

    def full(self: Raft, message: Message) -> None:
        if isinstance(message, Heartbeat):
            message = message._replace(commit=self.commit_index)
        send(self, message)

    patch.set(Raft, "_send", full)


MUTANTS = (
    Mutant(
        "B1",
        "no no-op entry at the start of a term",
        b1_no_empty_entry,
        Difficulty.HARD,
        remark="Shows only if clients are just reading when a new leader is elected: their reads never return. "
        "A property test in `tests/raft` also catches it",
    ),
    Mutant(
        "B2",
        "leader without a quorum does not step down",
        b2_no_check_quorum,
        Difficulty.HARD,
        remark="Safe: its reads and writes wait for a quorum, and the next leader's term deposes it. "
        "A property test in `tests/raft` catches it",
    ),
    Mutant(
        "B3",
        "lost snapshot is never resent",
        b3_snapshot_never_resent,
        Difficulty.HARD,
        remark="A new leader sends another snapshot, so the offer must be lost and its leader must stay until the "
        "end: about 1 run in 170. A property test in `tests/raft` also catches it",
    ),
    Mutant(
        "B4", "wrong term before the first entry after compaction", b4_base_term_of_the_next, Difficulty.HARD
    ),
    Mutant("B5", "in-flight writes count for truncated entries", b5_truncated_stays_durable, Difficulty.HARD),
    Mutant(
        "B6",
        "configuration not rolled back",
        b6_configuration_not_rolled_back,
        Difficulty.HARD,
        remark="The leader must be isolated right after appending a membership change, and the entry must be "
        "overwritten (a coverage mark counts this): about 1 run in 80",
    ),
    Mutant(
        "B7", "heartbeat commits entries that the peer may lack", b7_commit_of_a_heartbeat, Difficulty.HARD
    ),
)

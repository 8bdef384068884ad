"""Base class for the first part of exercise 8: the core without ReadIndex."""

from typing import Any, NamedTuple

from raftkv.classroom.exercise import NotWritten
from raftkv.errors import ChangeRefused
from raftkv.raft.core import Raft
from raftkv.raft.reads import ReadRequest
from raftkv.raft.types import Change, Role


class Round(NamedTuple):
    """A heartbeat round that reads wait for: its ``number``, and the read index of those reads."""

    number: int
    index: int  # type: ignore[assignment]  # the thesis' name wins over tuple.index


class RaftWithoutReads(Raft):
    """raftkv's core without the three steps of ReadIndex.

    One round is in flight at a time. Reads that arrive in the meantime wait for the next round.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._pending_round: tuple[Round, list[ReadRequest]] | None = None
        super().__init__(*arguments, **options)

    def may_read(self) -> bool:
        """Return whether commitIndex is known to cover every committed entry."""
        raise NotWritten("may_read")

    def begin_round(self) -> Round:
        """Start a heartbeat round that confirms this server's leadership, and return it."""
        raise NotWritten("begin_round")

    def is_confirmed(self, round_: Round) -> bool:
        """Return whether the reads that wait for a round may be served."""
        raise NotWritten("is_confirmed")

    def send_round(self) -> int:
        """Send a round of heartbeats and return its number. Provided for the student to call."""
        self.send_heartbeats()
        return self.reads.round

    def answered(self, member: int) -> int:
        """Return the latest round that a server has acknowledged. Provided for the student to call."""
        return self._confirmed_by(member)

    def check_change(self, change: Change) -> None:
        """Refuse a membership change before the no-op entry is committed, even if reads need not wait."""
        if self.log.term(self.commit_index) != self.current_term:
            raise ChangeRefused("the leader has not committed an entry of its term yet")
        super().check_change(change)

    def start_read_round(self) -> None:
        """Start a round for the waiting reads, unless one is in flight."""
        if self._pending_round is None and self.may_read():
            reads = self.reads.take_waiting()
            self._pending_round = self.begin_round(), reads
            self.release_reads()  # a sole voter needs no replies

    def release_reads(self) -> None:
        """Serve the reads whose round is confirmed. Called after each heartbeat and each reply."""
        super().release_reads()  # only updates the lease; the base class holds no reads
        if self._pending_round is None:
            return
        round_, reads = self._pending_round
        if self.is_confirmed(round_):
            _number, index = round_  # an answer may have returned a plain tuple
            self._pending_round = None
            for read in reads:
                self._release(read, index)

    def _change_role(self, role: Role) -> None:
        self._pending_round = None  # the clients will retry
        super()._change_role(role)

"""Exercise 12: who comes back disturbs nobody, and who is cut off leads no more."""

from collections.abc import Sequence
from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.lab.rafttest import schedules
from raftkv.raft import NO_NODE
from raftkv.raft.core import Raft
from raftkv.raft.messages import PreVoteReply, RequestPreVote, TimeoutNow
from raftkv.trace import VoteCast


class RaftWithoutQuiet(Raft):
    """raftkv's own core, but for the three rules that keep leaderships from ending without need."""

    def grant_pre_vote(self, message: RequestPreVote) -> bool:
        """Say whether we would vote for the candidate if it stood."""
        raise NotWritten("grant_pre_vote")

    def hears_majority(self, active: Sequence[int]) -> bool:
        """Say whether we may go on leading when only ``active`` answered lately."""
        raise NotWritten("hears_majority")

    def may_take_over(self, target: int) -> bool:
        """Say whether the member that is to lead may stand now."""
        raise NotWritten("may_take_over")

    def on_request_pre_vote(self, message: RequestPreVote) -> None:
        """Ask ``grant_pre_vote``, and answer; term and vote stay as they are."""
        granted = message.term > self.current_term and self.grant_pre_vote(message)
        term = message.term if granted else self.current_term
        self._emit(VoteCast(message.source, message.term, granted, pre_vote=True))
        self._send(PreVoteReply(self.node_id, message.source, term, granted))
        self.stand_in(message)

    def check_quorum(self) -> None:
        """Ask ``hears_majority``, once in an election time-out, whether to go on leading."""
        active = [peer for peer, progress in self.progress.items() if progress.recently_active]
        for progress in self.progress.values():
            progress.recently_active = False
        if not self.hears_majority(active):
            self.become_follower(self.current_term, NO_NODE)

    def finish_transfer(self, peer: int) -> None:
        """Let the member that is to lead stand as soon as ``may_take_over`` says so."""
        if peer == self.transferee and self.may_take_over(peer):
            self._send(TimeoutNow(self.node_id, peer, self.current_term))


CHECK = CoreRules(
    RaftWithoutQuiet,
    ("grant_pre_vote", "hears_majority", "may_take_over"),
    Path(__file__).with_name("cases.txt"),
    kinds=schedules.BRISK
    + schedules.weighted({schedules.transfer: 6, schedules.timeout: 6, schedules.tick: 6}),
    seeds=80,
)

EXERCISE = Exercise(
    "Quiet return",
    seam="three rules of the core",
    minutes=60,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

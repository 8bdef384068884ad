"""Exercise 12: PreVote, CheckQuorum and leadership transfer."""

from collections.abc import Sequence
from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex12_quiet.spec import SPECS
from raftkv.lab.rafttest import schedules
from raftkv.raft import NO_NODE
from raftkv.raft.core import Raft
from raftkv.raft.messages import PreVoteReply, RequestPreVote, TimeoutNow
from raftkv.trace import VoteCast


class RaftWithoutQuiet(Raft):
    """raftkv's core without the conditions for PreVote, CheckQuorum and leadership transfer."""

    def grant_pre_vote(self, message: RequestPreVote) -> bool:
        """Return whether to grant a pre-vote to the candidate."""
        raise NotWritten("grant_pre_vote")

    def hears_majority(self, active: Sequence[int]) -> bool:
        """Return whether this leader may stay leader if only ``active`` replied recently."""
        raise NotWritten("hears_majority")

    def may_take_over(self, target: int) -> bool:
        """Return whether the target of a leadership transfer may be sent TimeoutNow."""
        raise NotWritten("may_take_over")

    def on_request_pre_vote(self, message: RequestPreVote) -> None:
        """Reply with the result of ``grant_pre_vote``, without changing the term or the vote."""
        granted = message.term > self.current_term and self.grant_pre_vote(message)
        term = message.term if granted else self.current_term
        self._emit(VoteCast(message.source, message.term, granted, pre_vote=True))
        self._send(PreVoteReply(self.node_id, message.source, term, granted))
        self.campaign_as_learner(message)

    def check_quorum(self) -> None:
        """Call ``hears_majority`` once per election timeout, and step down if it returns False."""
        active = [peer for peer, progress in self.progress.items() if progress.recently_active]
        for progress in self.progress.values():
            progress.recently_active = False
        if not self.hears_majority(active):
            self.become_follower(self.current_term, NO_NODE)

    def finish_transfer(self, peer: int) -> None:
        """Send TimeoutNow to the transfer's target as soon as ``may_take_over`` returns True."""
        if peer == self.transferee and self.may_take_over(peer):
            self._send(TimeoutNow(self.node_id, peer, self.current_term))


CHECK = CoreRules(
    RaftWithoutQuiet,
    ("grant_pre_vote", "hears_majority", "may_take_over"),
    Path(__file__).with_name("cases.txt"),
    specs=SPECS,
    kinds=schedules.BRISK
    + schedules.weighted({schedules.transfer: 6, schedules.timeout: 6, schedules.tick: 6}),
    seeds=80,
)

EXERCISE = Exercise(
    "PreVote, CheckQuorum and transfer",
    seam="three methods of the core",
    minutes=60,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

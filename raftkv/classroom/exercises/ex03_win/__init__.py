"""Exercise 3: counting the votes of an election."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex03_win.spec import SPECS
from raftkv.raft import NO_NODE, Role
from raftkv.raft.core import Raft
from raftkv.raft.messages import RequestVoteReply
from raftkv.raft.quorum import VoteResult, vote_result


class RaftWithoutCount(Raft):
    """raftkv's core without the two methods that make a candidate the leader."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self.votes: set[int] = set()
        """Ids of the servers that voted for this candidate in this election, including itself."""
        super().__init__(*arguments, **options)

    def has_won(self) -> bool:
        """Return whether ``self.votes`` is a majority of the voters."""
        raise NotWritten("has_won")

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        """Handle a RequestVote reply."""
        raise NotWritten("on_vote_reply")

    def _handler_table(self) -> dict[type, Callable[[Any], None]]:
        return {**super()._handler_table(), RequestVoteReply: self._take_vote_reply}

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        """Count pre-votes as usual. Start a real election with the own vote, which a sole voter wins."""
        if self.role is not Role.CANDIDATE:
            super()._count_vote(voter, granted=granted)
            return
        # ``voter`` is this server: the others' votes go through ``_take_vote_reply``.
        self.votes = {voter}
        if self.has_won():
            self.become_leader()

    def _take_vote_reply(self, message: RequestVoteReply) -> None:
        """Pass the reply to the student's method, and step down if the election can no longer be won."""
        self.on_vote_reply(message)
        # The core's own tally also has the refusals, which the student's ``votes`` lacks.
        self._votes.setdefault(message.source, message.granted)
        result = vote_result(self.configuration.voters, self._votes)
        if self.role is Role.CANDIDATE and result is VoteResult.LOST:
            self.become_follower(self.current_term, NO_NODE)


CHECK = CoreRules(
    RaftWithoutCount, ("has_won", "on_vote_reply"), Path(__file__).with_name("cases.txt"), specs=SPECS
)

EXERCISE = Exercise(
    "Counting votes",
    seam="two methods of the core",
    minutes=40,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

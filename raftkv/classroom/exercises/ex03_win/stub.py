"""Exercise 3: counting votes. Run ``raftkv learn check 3`` to test it, ``raftkv learn hint 3`` for help."""

from raftkv.classroom.exercises.ex03_win import RaftWithoutCount
from raftkv.raft import Role  # noqa: F401 (you will need this)
from raftkv.raft.messages import RequestVoteReply


class MyRaft(RaftWithoutCount):
    """A Raft core that uses your vote counting (paper §5.2, thesis §3.4)."""

    def has_won(self) -> bool:
        """Return whether ``self.votes`` is a majority of ``self.configuration.voters``.

        ``self.votes`` is the set of ids of the servers that voted for this candidate. When an election
        starts, it holds only the candidate's own id, and this method is called immediately.
        """
        raise NotImplementedError

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        """Handle a RequestVote reply from ``message.source``. ``message.granted`` is voteGranted.

        The reply has the current term, but it may be delayed or duplicated. ``self.role`` is
        ``Role.CANDIDATE`` only until the election ends. Record a vote with ``self.votes.add(...)``, and call
        ``self.become_leader()`` on winning.
        """
        raise NotImplementedError

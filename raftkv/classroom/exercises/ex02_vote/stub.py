"""Exercise 2: granting votes. Run ``raftkv learn check 2`` to test it, ``raftkv learn hint 2`` for help."""

from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote
from raftkv.raft import NO_NODE  # noqa: F401 (you may need this)
from raftkv.raft.messages import RequestVote


class MyRaft(RaftWithoutVote):
    """A Raft core that uses your voting rules (paper §5.2 and §5.4.1, thesis §3.4 and §3.6.1)."""

    def grant_vote(self, message: RequestVote) -> bool:
        """Return whether to vote for the candidate ``message.source`` (candidateId).

        ``self.voted_for`` is votedFor: the server that got the vote in this term. For null, compare it with
        None or ``NO_NODE``. The candidate's log ends with ``message.last_log_index`` and
        ``message.last_log_term``. The message has the current term. If its term was higher, the base class
        has already updated currentTerm and cleared votedFor.
        """
        raise NotImplementedError

    def log_is_up_to_date(self, last_log_index: int, last_log_term: int) -> bool:
        """Return whether a log with this last entry is at least as up-to-date as ``self.log``.

        This server's last entry has ``self.log.last_index`` and ``self.log.last_term``.
        """
        raise NotImplementedError

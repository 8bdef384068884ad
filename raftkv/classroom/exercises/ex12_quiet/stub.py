"""Exercise 12: PreVote. Run ``raftkv learn check 12`` to test it, ``raftkv learn hint 12`` for help."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex12_quiet import RaftWithoutQuiet
from raftkv.raft.messages import RequestPreVote


class MyRaft(RaftWithoutQuiet):
    """A Raft core that uses your PreVote, CheckQuorum and transfer (thesis §9.6, §6.2 and §3.10)."""

    def grant_pre_vote(self, message: RequestPreVote) -> bool:
        """Return whether to grant a pre-vote to ``message.source``. This does not change votedFor.

        The candidate's log ends with ``message.last_log_index`` and ``message.last_log_term``.
        ``self.log_is_up_to_date(last_log_index, last_log_term)`` is the comparison from exercise 2.
        ``self.hears_leader()`` returns whether this server heard from a leader within an election timeout.
        """
        raise NotImplementedError

    def hears_majority(self, active: Sequence[int]) -> bool:
        """CheckQuorum: return whether this leader is still in contact with a majority.

        ``active`` lists the other servers that replied within the last election timeout, including learners.
        Only ``self.configuration.voters`` count. The leader is ``self.node_id``, and is not a voter while it
        is being removed.
        """
        raise NotImplementedError

    def may_take_over(self, target: int) -> bool:
        """Return whether ``target``, the target of a leadership transfer, may be sent TimeoutNow.

        ``self.progress[target].match_index`` is its matchIndex, and the leader's log ends at
        ``self.log.last_index``. This is called again after each of the target's acknowledgements. The leader
        appends no new entries in the meantime.
        """
        raise NotImplementedError

"""Exercise 5: nextIndex. Run ``raftkv learn check 5`` to test it, ``raftkv learn hint 5`` for help."""

from raftkv.classroom.exercises.ex05_catch_up import RaftWithoutAnswers
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(RaftWithoutAnswers):
    """A Raft core that uses your nextIndex and matchIndex updates (paper §5.3, thesis §3.5)."""

    def match_after(self, match_index: int, message: AppendEntriesReply) -> int:
        """Return the follower's new matchIndex after a successful AppendEntries reply.

        ``match_index`` is the previous value. The follower's log matched the leader's up to ``message.index``
        when it replied. The reply may be delayed or duplicated.
        """
        raise NotImplementedError

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        """Return the follower's new nextIndex after it rejected an AppendEntries.

        ``message.index`` is the rejected prevLogIndex. ``message.hint_index`` and ``message.hint_term``
        identify the follower's last entry that could still match: its index is at most prevLogIndex and its
        term at most prevLogTerm. ``self.log.term(index)`` returns the term of the leader's entry at
        ``index``: 0 for index 0.
        """
        raise NotImplementedError

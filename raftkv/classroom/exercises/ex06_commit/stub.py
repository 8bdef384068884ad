"""Exercise 6: commitIndex. Run ``raftkv learn check 6`` to test it, ``raftkv learn hint 6`` for help."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex06_commit import RaftWithoutCommit


class MyRaft(RaftWithoutCommit):
    """A Raft core that uses your commit rule (paper §5.3 and §5.4.2, thesis §3.5 and §3.6.2)."""

    def committed_up_to(self, match_indexes: Sequence[int]) -> int:
        """Return the leader's new commitIndex.

        ``match_indexes`` has the matchIndex of every voter, including the last index that the leader itself
        has fsynced. ``self.commit_index`` is the current commitIndex, ``self.log.term(index)`` returns the
        term of an entry, and ``self.current_term`` is currentTerm.
        """
        raise NotImplementedError

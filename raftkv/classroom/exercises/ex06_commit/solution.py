"""Exercise 6: reference solution."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex06_commit import RaftWithoutCommit


class MyRaft(RaftWithoutCommit):
    """Commits by counting replicas only for entries of the current term."""

    def committed_up_to(self, match_indexes: Sequence[int]) -> int:
        """Commit the highest index that a majority stores, if its entry has the current term."""
        majority = len(match_indexes) // 2 + 1
        index = sorted(match_indexes, reverse=True)[majority - 1]
        if index > self.commit_index and self.log.term(index) == self.current_term:
            return index
        return self.commit_index

# breaks earlier_come_along
"""Looks only ten entries ahead."""

from raftkv.classroom.exercises.ex06_commit import RaftWithoutCommit


class MyRaft(RaftWithoutCommit):
    def committed_up_to(self, match_indexes):
        best = self.commit_index
        for n in range(self.commit_index + 1, min(self.commit_index + 10, max(match_indexes)) + 1):
            if (
                2 * sum(m >= n for m in match_indexes) > len(match_indexes)
                and self.log.term(n) == self.current_term
            ):
                best = n
        return best

# breaks committed_is_on_majority
"""The leader counts its own copy of an entry, whatever its disk holds."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def advance_commit(self):
        held = sorted([self.log.last_index, *self.match_index.values()], reverse=True)
        index = held[len(held) // 2]
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index

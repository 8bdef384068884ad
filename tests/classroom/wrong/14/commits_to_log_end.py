# breaks commits_what_matches
"""The leader's commit index is capped by the end of the log, not by the last new entry."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def answer(self, message, *, success):
        if success:
            self.commit_index = max(self.commit_index, min(message.commit, self.log.last_index))
        super().answer(message, success=success)

# breaks refusal_changes_nothing
"""A follower replies false and still takes the leader's commit index."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def on_append_entries(self, message):
        super().on_append_entries(message)
        if message.term == self.current_term and self.log.term(message.prev_index) != message.prev_term:
            self.commit_index = max(self.commit_index, min(message.commit, self.log.last_index))

# breaks previous_entry_checked
"""A previous index beyond the end of the log gets no refusal."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def on_append_entries(self, message):
        if message.prev_index <= self.log.last_index:
            super().on_append_entries(message)

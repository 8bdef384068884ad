# breaks match_grows
"""A late reply lowers matchIndex."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def on_append_reply(self, message):
        super().on_append_reply(message)
        if message.success and self.leader == self.node_id:
            self.match_index[message.source] = message.index

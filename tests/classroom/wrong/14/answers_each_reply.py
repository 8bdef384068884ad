# breaks comes_to_rest
"""Every successful reply makes the leader send the next request, even an empty one."""

from raftkv.classroom.exercises.ex14_cluster import solution
from raftkv.raft import Role


class MyRaft(solution.MyRaft):
    def on_append_reply(self, message):
        super().on_append_reply(message)
        if message.success and self.role is Role.LEADER:
            self.send_append(message.source)

# breaks commits_on_reply
"""A reply raises matchIndex, but only the next heartbeat advances commitIndex."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    is_in_reply = False

    def on_append_reply(self, message):
        self.is_in_reply = True
        super().on_append_reply(message)
        self.is_in_reply = False

    def advance_commit(self):
        if not self.is_in_reply:
            super().advance_commit()

    def send_append(self, peer):
        self.advance_commit()
        super().send_append(peer)

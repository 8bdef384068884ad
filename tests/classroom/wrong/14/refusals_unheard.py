# breaks repairs_logs
"""A refusal is not listened to, so what was lost stays lost."""

from raftkv.classroom.exercises.ex14_cluster import solution
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(solution.MyRaft):
    def on_append_reply(self, message: AppendEntriesReply) -> None:
        if message.success:
            super().on_append_reply(message)

    def send_append(self, peer: int) -> None:
        super().send_append(peer)
        self.next_index[peer] = self.log.last_index + 1

# breaks backup_fields
"""The leader goes back one entry for each rejection, and retries on the next tick."""

from raftkv.classroom.exercises.ex14_cluster.twists import BackupFields
from raftkv.raft import Role
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(BackupFields):
    def on_append_reply(self, message: AppendEntriesReply) -> None:
        peer = message.source
        if message.success or self.role is not Role.LEADER:
            super().on_append_reply(message)
        elif message.index == self.next_index[peer] - 1:
            self.next_index[peer] = max(self.match_index[peer] + 1, message.index)

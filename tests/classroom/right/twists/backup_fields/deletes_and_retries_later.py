"""The follower deletes the conflicting entry after its rejection, and the leader retries on a tick."""

from raftkv.classroom.exercises.ex14_cluster.twists import BackupFields
from raftkv.raft.messages import AppendEntries, AppendEntriesReply


class MyRaft(BackupFields):
    is_handling_reply = False

    def on_append_entries(self, message: AppendEntries) -> None:
        super().on_append_entries(message)
        if message.term == self.current_term and self.log.term(message.prev_index) != message.prev_term:
            self.truncate_from(message.prev_index)

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        self.is_handling_reply = True
        super().on_append_reply(message)
        self.is_handling_reply = False

    def send_append(self, peer: int) -> None:
        if not self.is_handling_reply:
            super().send_append(peer)

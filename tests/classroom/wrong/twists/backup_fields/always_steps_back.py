# breaks backup_fields
"""A refusal names an index before the refused entry, even if that entry is the first of its term."""

from raftkv.classroom.exercises.ex14_cluster.twists import BackupFields
from raftkv.raft.messages import AppendEntriesReply, Message


class MyRaft(BackupFields):
    def send(self, message: Message) -> None:
        if isinstance(message, AppendEntriesReply) and message.hint_term:
            message = message._replace(hint_index=min(message.hint_index, message.index - 1))
        super().send(message)

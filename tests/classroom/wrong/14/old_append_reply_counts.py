# breaks old_replies_ignored
"""A reply to an AppendEntries of an earlier term is counted."""

from raftkv.classroom.exercises.ex14_cluster import solution
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(solution.MyRaft):
    def step(self, message):
        if isinstance(message, AppendEntriesReply) and message.term < self.current_term:
            message = message._replace(term=self.current_term)
        super().step(message)

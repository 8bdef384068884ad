# breaks sends_no_more_than_needed
"""The own log is not asked: a question for each entry of a wrong term."""

from raftkv.classroom.exercises.ex05_catch_up import RaftWithoutAnswers
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(RaftWithoutAnswers):
    def match_after(self, match_index: int, message: AppendEntriesReply) -> int:
        return max(match_index, message.index)

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        return message.hint_index

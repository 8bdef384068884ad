"""Only the term of the rejected entry is skipped, and whatever follows the hint."""

from raftkv.classroom.exercises.ex05_catch_up import RaftWithoutAnswers
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(RaftWithoutAnswers):
    def match_after(self, match_index: int, message: AppendEntriesReply) -> int:
        return max(match_index, message.index)

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        index, term = message.index, self.log.term(message.index)
        while term != message.hint_term and self.log.term(index) == term:
            index -= 1
        return min(index, message.hint_index) + 1

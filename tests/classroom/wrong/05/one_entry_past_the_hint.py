# breaks one_question_a_term
"""It resends nothing, but goes back only one entry if the terms at the hint differ."""

from raftkv.classroom.exercises.ex05_catch_up import RaftWithoutAnswers
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(RaftWithoutAnswers):
    def match_after(self, match_index: int, message: AppendEntriesReply) -> int:
        return max(match_index, message.index)

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        if self.log.term(message.hint_index) == message.hint_term:
            return message.hint_index + 1
        return message.hint_index

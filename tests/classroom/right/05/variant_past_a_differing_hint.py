"""If the terms at the hint differ, the follower cannot have that entry either."""

from raftkv.classroom.exercises.ex05_catch_up import RaftWithoutAnswers
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(RaftWithoutAnswers):
    def match_after(self, match_index: int, message: AppendEntriesReply) -> int:
        return max(match_index, message.index)

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        index = message.hint_index
        if self.log.term(index) != message.hint_term:
            index -= 1
        while self.log.term(index) > message.hint_term:
            index -= 1
        return index + 1

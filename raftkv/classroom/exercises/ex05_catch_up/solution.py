"""Exercise 5: reference solution."""

from raftkv.classroom.exercises.ex05_catch_up import RaftWithoutAnswers
from raftkv.raft.messages import AppendEntriesReply


class MyRaft(RaftWithoutAnswers):
    """Takes matchIndex from the replies, and decreases nextIndex only as far as needed."""

    def match_after(self, match_index: int, message: AppendEntriesReply) -> int:
        """Keep the maximum, because replies may be reordered and acknowledged entries stay on disk."""
        return max(match_index, message.index)

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        """Skip the leader's entries whose term is later than the hint's, since they cannot match."""
        index = message.hint_index
        while (self.log.term(index) or 0) > message.hint_term:
            index -= 1
        return index + 1

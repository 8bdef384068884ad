# breaks equal_logs
"""An equal log is refused (E7)."""

from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote
from raftkv.raft import NO_NODE
from raftkv.raft.messages import RequestVote


class MyRaft(RaftWithoutVote):
    def grant_vote(self, message: RequestVote) -> bool:
        free = self.voted_for in (NO_NODE, message.source)
        return free and self.log_is_up_to_date(message.last_log_index, message.last_log_term)

    def log_is_up_to_date(self, last_log_index: int, last_log_term: int) -> bool:
        return (last_log_term, last_log_index) > (self.log.last_term, self.log.last_index)

"""Exercise 2: reference solution."""

from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote
from raftkv.raft import NO_NODE
from raftkv.raft.messages import RequestVote


class MyRaft(RaftWithoutVote):
    """Votes for the first candidate in a term whose log is up-to-date."""

    def grant_vote(self, message: RequestVote) -> bool:
        """Grant one vote per term, and grant it again if the same candidate retries."""
        free = self.voted_for in (NO_NODE, message.source)
        return free and self.log_is_up_to_date(message.last_log_index, message.last_log_term)

    def log_is_up_to_date(self, last_log_index: int, last_log_term: int) -> bool:
        """Compare the last terms first, and the last indexes only if the terms are equal."""
        return (last_log_term, last_log_index) >= (self.log.last_term, self.log.last_index)

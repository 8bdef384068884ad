# breaks vote_for_up_to_date_log
"""Records the vote before it checks the log."""

from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote


class MyRaft(RaftWithoutVote):
    def grant_vote(self, message):
        if self.voted_for is None or self.voted_for == message.source:
            self.voted_for = message.source
            return self.log_is_up_to_date(message.last_log_index, message.last_log_term)
        return False

    def log_is_up_to_date(self, last_log_index, last_log_term):
        return (last_log_term, last_log_index) >= (self.log.last_term, self.log.last_index)

"""Calls its other method with keyword arguments, and records the vote itself."""

from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote


class MyRaft(RaftWithoutVote):
    def grant_vote(self, message):
        if self.voted_for not in {None, message.source}:
            return False
        if self.log_is_up_to_date(last_log_term=message.last_log_term, last_log_index=message.last_log_index):
            self.voted_for = message.source
            return True
        return False

    def log_is_up_to_date(self, last_log_index, last_log_term):
        match last_log_term - self.log.last_term:
            case 0:
                return not last_log_index < self.log.last_index
            case d:
                return d > 0

"""Plainly faulty cores, which tests load by name with ``--core``."""

from raftkv.raft.core import Raft
from raftkv.raft.messages import ReadIndexReply
from raftkv.raft.types import Role


class StartsAsPreCandidate(Raft):
    def __init__(self, *args, **options):
        super().__init__(*args, **options)
        self.role = Role.PRE_CANDIDATE


class AnyLogWins(Raft):
    """Omits the election restriction."""

    def log_is_up_to_date(self, last_log_index, last_log_term):
        return True


class AnswersAtOnce(Raft):
    """Sends every message without waiting for the fsync."""

    def is_durable(self, message):
        return True


class NoSnapshots(Raft):
    def send_snapshot(self, peer, progress):
        pass


class AnswersFollowersAtOnce(Raft):
    """Answers a follower's read without a round of heartbeats."""

    def on_read_index(self, message):
        if self.role is Role.LEADER:
            contexts, index = message.contexts, self.commit_index
            self._send(ReadIndexReply(self.node_id, message.source, self.current_term, contexts, index))

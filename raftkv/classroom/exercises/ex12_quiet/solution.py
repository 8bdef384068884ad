"""Exercise 12: reference solution."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex12_quiet import RaftWithoutQuiet
from raftkv.raft.messages import RequestPreVote


class MyRaft(RaftWithoutQuiet):
    """Replaces a leader only when necessary, and only with a server that can win the election."""

    def grant_pre_vote(self, message: RequestPreVote) -> bool:
        """Grant a pre-vote only if there is no current leader and the candidate's log is up-to-date."""
        return not self.hears_leader() and self.log_is_up_to_date(
            message.last_log_index, message.last_log_term
        )

    def hears_majority(self, active: Sequence[int]) -> bool:
        """Count only voters, including the leader itself if it is one."""
        voters = self.configuration.voters
        present = [voter for voter in voters if voter in active or voter == self.node_id]
        return len(present) > len(voters) / 2

    def may_take_over(self, target: int) -> bool:
        """Wait until the target has the whole log, because it could lose the election otherwise."""
        return self.progress[target].match_index == self.log.last_index

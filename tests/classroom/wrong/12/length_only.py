# breaks no_hopeless_election
"""The longer log wins, whatever its last term."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex12_quiet import RaftWithoutQuiet
from raftkv.raft.messages import RequestPreVote


class MyRaft(RaftWithoutQuiet):
    def grant_pre_vote(self, message: RequestPreVote) -> bool:
        return not self.hears_leader() and message.last_log_index >= self.log.last_index

    def hears_majority(self, active: Sequence[int]) -> bool:
        voters = self.configuration.voters
        return 2 * len({*active, self.node_id} & {*voters}) > len(voters)

    def may_take_over(self, target: int) -> bool:
        return self.progress[target].match_index == self.log.last_index

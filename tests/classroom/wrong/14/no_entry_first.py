# breaks leader_appends_no_op
"""A leader waits for a client before it writes anything of its term."""

from raftkv.classroom.exercises.ex14_cluster import solution
from raftkv.raft import Role


class MyRaft(solution.MyRaft):
    def become_leader(self) -> None:
        self.take_role(Role.LEADER, self.node_id)
        self.next_index = dict.fromkeys(self.peers, self.log.last_index + 1)
        self.match_index = dict.fromkeys(self.peers, 0)

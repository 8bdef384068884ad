# breaks removed_but_needed
"""Who stands has to be in the committed and in the last configuration."""

from raftkv.classroom.exercises.ex11_members import RaftWithoutMembers


class MyRaft(RaftWithoutMembers):
    def may_stand(self) -> bool:
        committed = self.configurations.at(self.commit_index)
        return self.node_id in set(self.configurations.latest.voters) & set(committed.voters)

    def may_change(self) -> bool:
        if self.configurations.latest_index > self.commit_index:
            return False
        return self.log.term(self.commit_index) == self.current_term

    def must_leave(self) -> bool:
        if self.configurations.latest_index > self.commit_index:
            return False
        return self.node_id not in self.configurations.latest.voters

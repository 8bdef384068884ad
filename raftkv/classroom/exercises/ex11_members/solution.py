"""Exercise 11: reference solution."""

from raftkv.classroom.exercises.ex11_members import RaftWithoutMembers


class MyRaft(RaftWithoutMembers):
    """Allows one change at a time, and only after the leader has committed an entry of its term."""

    def may_stand(self) -> bool:
        """Act as a voter from when the log adds this server until its removal is committed."""
        committed = self.configurations.at(self.commit_index)
        return self.node_id in (*self.configurations.latest.voters, *committed.voters)

    def may_change(self) -> bool:
        """Wait until the previous change and an entry of the current term are committed."""
        settled = self.configurations.latest_index <= self.commit_index
        return settled and self.log.term(self.commit_index) == self.current_term

    def must_leave(self) -> bool:
        """Stay leader until the removal is committed, because no other server may have the entry."""
        committed = self.configurations.latest_index <= self.commit_index
        return committed and self.node_id not in self.configurations.latest.voters

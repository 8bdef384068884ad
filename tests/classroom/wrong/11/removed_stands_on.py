# breaks removed_is_quiet
"""A server that has ever been a voter may start elections."""

from raftkv.classroom.exercises.ex11_members import solution


class MyRaft(solution.MyRaft):
    def may_stand(self) -> bool:
        indexes = range(1, self.log.last_index + 1)
        return any(self.node_id in self.configurations.at(index).voters for index in indexes)

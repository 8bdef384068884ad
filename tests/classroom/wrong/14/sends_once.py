# breaks repairs_logs
"""A leader with nothing new to send is silent, and nobody hears of the commit."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def send_append(self, peer: int) -> None:
        if self.next_index[peer] <= self.log.last_index:
            super().send_append(peer)
            self.next_index[peer] = self.log.last_index + 1

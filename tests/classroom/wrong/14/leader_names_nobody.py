# breaks takes_the_lead
"""A new leader sets its role, and leaves ``leader`` empty."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def become_leader(self):
        super().become_leader()
        self.leader = None

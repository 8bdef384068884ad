# breaks only_voter_wins
"""Votes are counted only when a reply arrives."""

from raftkv.classroom.exercises.ex14_cluster import solution


class MyRaft(solution.MyRaft):
    def become_leader(self):
        if self.peers:
            super().become_leader()

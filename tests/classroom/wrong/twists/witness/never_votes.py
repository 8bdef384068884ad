# breaks witness_votes
"""A witness keeps out of elections altogether."""

from raftkv.classroom.exercises.ex14_cluster.twists import Witness
from raftkv.raft.messages import RequestVote


class MyRaft(Witness):
    def grant_vote(self, message: RequestVote) -> bool:
        return self.node_id != self.configuration.voters[-1] and super().grant_vote(message)

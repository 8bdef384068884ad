"""A voter would deny the witness its vote, which no witness ever asks for."""

from raftkv.classroom.exercises.ex14_cluster.twists import Witness
from raftkv.raft.messages import RequestVote


class MyRaft(Witness):
    def grant_vote(self, message: RequestVote) -> bool:
        return message.source != self.configuration.voters[-1] and super().grant_vote(message)

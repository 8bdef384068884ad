# breaks weighted_votes
"""Who counts twice is taken for somebody who has to agree."""

from raftkv.classroom.exercises.ex14_cluster.twists import WeightedVotes
from raftkv.raft.messages import RequestVoteReply


class MyRaft(WeightedVotes):
    def on_vote_reply(self, message: RequestVoteReply) -> None:
        if self.configuration.voters[0] in (message.source, *self.backers):
            super().on_vote_reply(message)

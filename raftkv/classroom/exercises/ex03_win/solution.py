"""Exercise 3: reference solution."""

from raftkv.classroom.exercises.ex03_win import RaftWithoutCount
from raftkv.raft import Role
from raftkv.raft.messages import RequestVoteReply


class MyRaft(RaftWithoutCount):
    """Becomes leader with the votes of a majority of all voters."""

    def has_won(self) -> bool:
        """Require a majority of all voters, not just of those that replied."""
        voters = self.configuration.voters
        return len([voter for voter in voters if voter in self.votes]) > len(voters) // 2

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        """Count each voter once, and only while this server is a candidate."""
        if self.role is Role.CANDIDATE and message.granted:
            self.votes.add(message.source)
            if self.has_won():
                self.become_leader()

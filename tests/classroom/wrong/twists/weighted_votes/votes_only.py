# breaks weighted_votes
"""The first voter counts twice in elections, and once for what is committed."""

from raftkv.classroom.exercises.ex14_cluster import solution
from raftkv.classroom.exercises.ex14_cluster.twists import WeightedVotes


class MyRaft(WeightedVotes):
    def advance_commit(self) -> None:
        solution.MyRaft.advance_commit(self)  # type: ignore[arg-type]

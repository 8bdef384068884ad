# breaks majority_commits
"""Only who may lead counts for what is committed."""

from raftkv.classroom.exercises.ex14_cluster.twists import Witness


class MyRaft(Witness):
    def advance_commit(self) -> None:
        held = [self.log.durable_index, *self.match_index.values()]
        held[-1] = 0
        index = sorted(held, reverse=True)[len(held) // 2]
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index

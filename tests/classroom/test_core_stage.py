"""The test cluster for exercises on the core."""

import pytest

from raftkv.classroom.claims import PROGRESS
from raftkv.classroom.core_stage import SETTLE, CoreStage
from raftkv.classroom.script import Broken
from raftkv.raft.core import Raft


class NeverVotes(Raft):
    def grant_vote(self, message):
        return False


def test_a_cluster_that_cannot_elect_a_leader_violates_progress():
    with pytest.raises(Broken) as broken:
        CoreStage(NeverVotes, "cluster 3 chance 1").do(SETTLE)
    assert broken.value.claim == PROGRESS

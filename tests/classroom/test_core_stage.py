"""The test cluster for exercises on the core."""

import pytest

from raftkv.classroom.claims import PROGRESS
from raftkv.classroom.core_stage import SETTLE, CoreStage
from raftkv.classroom.script import Broken
from raftkv.raft.core import Raft
from raftkv.raft.figure2 import Figure2


class NeverVotes(Raft):
    def grant_vote(self, message):
        return False


def test_a_cluster_that_cannot_elect_a_leader_violates_progress():
    with pytest.raises(Broken) as broken:
        CoreStage(NeverVotes, "cluster 3 chance 1").do(SETTLE)
    assert broken.value.claim == PROGRESS


@pytest.mark.parametrize("core", [Raft, Figure2])
def test_equal_timeouts_do_not_keep_a_correct_core_from_settling(core):
    for size in (2, 3, 4, 5):
        CoreStage(core, f"cluster {size}").do(SETTLE)

"""Exercise 6: the leader's commit rule."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex06_commit.spec import SPECS
from raftkv.raft import Consensus
from raftkv.raft.core import Raft


class RaftWithoutCommit(Raft):
    """raftkv's core without the rule that advances commitIndex."""

    def committed_up_to(self, match_indexes: Sequence[int]) -> int:
        """Return the new commitIndex."""
        raise NotWritten("committed_up_to")

    def advance_commit(self) -> None:
        """Set commitIndex to the result of ``committed_up_to``, and do the core's usual bookkeeping."""
        before = self.commit_index
        index = self.committed_up_to([self._durable_at(voter) for voter in self.configuration.voters])
        self.commit_index = index
        if index != before:
            committed = self.log.slice(before + 1, min(index, self.log.last_index))
            size = sum(len(entry.data) for entry in committed)
            self._uncommitted_bytes = max(0, self._uncommitted_bytes - size)
            self.leave_when_removed()


class OneEntryPerMessage(CoreRules):
    """Check in which each AppendEntries carries one entry, as in Figure 8 of the paper.

    With larger batches, an entry of an older term reaches a follower together with the newer ones. The Figure
    8 bug would then show only when the leader's own disk is slow.
    """

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> CoreStage:
        """Build a test cluster of the class ``code``, whose cores send one entry per AppendEntries."""

        def make(*arguments: Any, **options: Any) -> Consensus:
            core = code(*arguments, **options)
            core.max_append_entries = 1
            return core  # type: ignore[no-any-return]

        return CoreStage(make, begin, silent=silent)


CHECK = OneEntryPerMessage(
    RaftWithoutCommit, ("committed_up_to",), Path(__file__).with_name("cases.txt"), specs=SPECS
)

EXERCISE = Exercise(
    "Advancing commitIndex",
    seam="one method of the core",
    minutes=30,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

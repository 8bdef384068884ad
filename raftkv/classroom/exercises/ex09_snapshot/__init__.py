"""Exercise 9: saving and installing snapshots."""

from pathlib import Path
from typing import Any

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercise import Effort, Exercise
from raftkv.classroom.exercises.ex09_snapshot.core import RaftWithoutSnapshots
from raftkv.classroom.exercises.ex09_snapshot.disk import Disk, SnapshotsWithoutOrder
from raftkv.classroom.exercises.ex09_snapshot.saving import BEGIN, Saving
from raftkv.lab.rafttest import schedules
from raftkv.lab.rafttest.cluster import Impossible
from raftkv.lab.rafttest.script import link
from raftkv.raft import Role
from raftkv.raft.messages import InstallSnapshot

__all__ = ["Disk", "RaftWithoutSnapshots", "SnapshotsWithoutOrder"]

HERE = Path(__file__).parent

SAVING = Saving(HERE / "saving.txt")
"""The check for ``MySnapshots``."""


class OfferingStage(CoreStage):
    """A ``CoreStage`` with one more command: ``offer n1->n2`` delivers the snapshot of leader n1 to n2."""

    def do(self, command: str) -> None:
        """See ``Stage``."""
        verb, _, way = command.partition(" ")
        if verb == "offer":
            group, (source, target) = self.schedule.group, link(way)
            leader = group.members[source].status
            if leader.snapshot is None or leader.role is not Role.LEADER:
                raise Impossible("only a leader with a snapshot can offer one")
            message = InstallSnapshot(source, target, leader.term, leader.snapshot)
            group.links[source, target].appendleft(message)
            group.tracer.sent(message)
            command = f"deliver {way}"
        super().do(command)


class SnapshotRules(CoreRules):
    """The check for the core's two snapshot methods."""

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> OfferingStage:
        """See ``ScriptCheck``."""
        return OfferingStage(code, begin, silent=silent)


TAKING = SnapshotRules(
    RaftWithoutSnapshots,
    ("take_snapshot", "keep_own_snapshot"),
    HERE / "cases.txt",
    kinds=schedules.BRISK + schedules.weighted({schedules.snapshot: 12, schedules.hint: 6}),
    seeds=80,
)
"""The check for ``MyRaft``."""


def check(answer: Answer, effort: Effort) -> Card | None:
    """Check the saving and then the core. Return the first failure report, or None."""
    return SAVING(answer, effort) or TAKING(answer, effort)


def debug(answer: Answer, card: Card, step: int) -> str:
    """Debug a step with the check that produced the report."""
    part = SAVING if card.steps[0].command == BEGIN else TAKING
    return part.debug(answer, card, step)


EXERCISE = Exercise(
    "Snapshots",
    seam="a crash-safe save, two methods of the core",
    minutes=90,
    check=check,
    claims=SAVING.claims + TAKING.claims,
    debug=debug,
)

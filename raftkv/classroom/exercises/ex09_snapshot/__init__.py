"""Exercise 9: saving and installing snapshots."""

from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise
from raftkv.classroom.exercises.ex09_snapshot.core import RaftWithoutSnapshots
from raftkv.classroom.exercises.ex09_snapshot.disk import Disk, SnapshotsWithoutOrder
from raftkv.classroom.exercises.ex09_snapshot.saving import Saving
from raftkv.classroom.exercises.ex09_snapshot.spec import SPECS
from raftkv.classroom.script_check import Parts
from raftkv.lab.rafttest import schedules

__all__ = ["Disk", "RaftWithoutSnapshots", "SnapshotsWithoutOrder"]

HERE = Path(__file__).parent

SAVING = Saving(HERE / "saving.txt")
"""The check for ``MySnapshots``."""


TAKING = CoreRules(
    RaftWithoutSnapshots,
    ("take_snapshot", "keep_own_snapshot"),
    HERE / "cases.txt",
    specs=SPECS,
    kinds=schedules.BRISK + schedules.weighted({schedules.snapshot: 12, schedules.hint: 6}),
    seeds=80,
)
"""The check for ``MyRaft``."""


CHECK = Parts(SAVING, TAKING)

EXERCISE = Exercise(
    "Snapshots",
    seam="a crash-safe save, two methods of the core",
    minutes=90,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

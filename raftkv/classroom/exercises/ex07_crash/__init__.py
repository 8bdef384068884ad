"""Exercise 7: log recovery, and fsync before send."""

from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise
from raftkv.classroom.exercises.ex07_crash.promises import RaftWithoutPromises
from raftkv.classroom.exercises.ex07_crash.recovery import Recovery
from raftkv.classroom.exercises.ex07_crash.small_log import Damaged, LogWithoutRecovery
from raftkv.classroom.exercises.ex07_crash.spec import SPECS
from raftkv.classroom.script_check import Parts

__all__ = ["Damaged", "LogWithoutRecovery", "RaftWithoutPromises"]

HERE = Path(__file__).parent

RECOVERY = Recovery(HERE / "recovery.txt")
"""The check for ``MyLog``."""

PROMISES = CoreRules(RaftWithoutPromises, ("is_durable",), HERE / "cases.txt", specs=SPECS, seeds=80)
"""The check for ``MyRaft``."""


CHECK = Parts(RECOVERY, PROMISES)

EXERCISE = Exercise(
    "Crash recovery",
    seam="recovery of a small log, one method of the core",
    minutes=90,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

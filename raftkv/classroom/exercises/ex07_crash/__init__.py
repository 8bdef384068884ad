"""Exercise 7: log recovery, and fsync before send."""

from pathlib import Path

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Effort, Exercise
from raftkv.classroom.exercises.ex07_crash.promises import RaftWithoutPromises
from raftkv.classroom.exercises.ex07_crash.recovery import BEGIN, Recovery
from raftkv.classroom.exercises.ex07_crash.small_log import Damaged, LogWithoutRecovery

__all__ = ["Damaged", "LogWithoutRecovery", "RaftWithoutPromises"]

HERE = Path(__file__).parent

RECOVERY = Recovery(HERE / "recovery.txt")
"""The check for ``MyLog``."""

PROMISES = CoreRules(RaftWithoutPromises, ("is_durable",), HERE / "cases.txt", seeds=80)
"""The check for ``MyRaft``."""


def check(answer: Answer, effort: Effort) -> Card | None:
    """Check the log recovery and then the core. Return the first failure report, or None."""
    return RECOVERY(answer, effort) or PROMISES(answer, effort)


def debug(answer: Answer, card: Card, step: int) -> str:
    """Debug a step with the check that produced the report."""
    part = RECOVERY if card.steps[0].command == BEGIN else PROMISES
    return part.debug(answer, card, step)


EXERCISE = Exercise(
    "Crash recovery",
    seam="recovery of a small log, one method of the core",
    minutes=90,
    check=check,
    claims=RECOVERY.claims + PROMISES.claims,
    debug=debug,
)

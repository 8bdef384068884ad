"""Exercise 8: linearizable reads with ReadIndex, and deduplication of retried commands."""

from pathlib import Path

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.claims import WRITTEN
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Effort, Exercise
from raftkv.classroom.exercises.ex08_reads.account import AccountWithoutRetries
from raftkv.classroom.exercises.ex08_reads.retries import BEGIN, Retries
from raftkv.classroom.exercises.ex08_reads.rounds import RaftWithoutReads, Round
from raftkv.lab.rafttest import schedules

__all__ = ["AccountWithoutRetries", "RaftWithoutReads", "Round"]

HERE = Path(__file__).parent

READS = CoreRules(
    RaftWithoutReads,
    ("may_read", "begin_round", "is_confirmed"),
    HERE / "cases.txt",
    kinds=schedules.weighted(
        {
            schedules.deliver: 30,
            schedules.deliver_round: 8,
            schedules.drop: 3,
            schedules.persist: 12,
            schedules.propose: 8,
            schedules.read: 14,
            schedules.stand: 8,
            schedules.tick: 4,
            schedules.restart_at_once: 3,
            schedules.crash_or_restart: 2,
            schedules.partition_or_heal: 2,
        }
    ),
    seeds=80,
)
"""The check for ``MyRaft``."""

RETRIES = Retries(HERE / "retries.txt")
"""The check for ``MyAccount``."""


def check(answer: Answer, effort: Effort) -> Card | None:
    """Return the first failure report, or None.

    The faster ``MyAccount`` check goes first, unless it is not implemented yet.
    """
    card = RETRIES(answer, effort)
    if card is not None and card.claim != WRITTEN:
        return card
    return READS(answer, effort) or card


def debug(answer: Answer, card: Card, step: int) -> str:
    """Debug a step with the check that produced the report."""
    part = RETRIES if card.steps[0].command == BEGIN else READS
    return part.debug(answer, card, step)


EXERCISE = Exercise(
    "ReadIndex and client sessions",
    seam="three methods of the core, one of the state machine",
    minutes=90,
    check=check,
    claims=READS.claims + RETRIES.claims,
    debug=debug,
)

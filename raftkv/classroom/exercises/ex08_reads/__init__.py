"""Exercise 8: linearizable reads with ReadIndex, and deduplication of retried commands."""

from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise
from raftkv.classroom.exercises.ex08_reads.account import AccountWithoutRetries
from raftkv.classroom.exercises.ex08_reads.retries import Retries
from raftkv.classroom.exercises.ex08_reads.rounds import RaftWithoutReads, Round
from raftkv.classroom.exercises.ex08_reads.spec import SPECS
from raftkv.classroom.script_check import Parts
from raftkv.lab.rafttest import schedules

__all__ = ["AccountWithoutRetries", "RaftWithoutReads", "Round"]

HERE = Path(__file__).parent

RETRIES = Retries(HERE / "retries.txt")
"""The check for ``MyAccount``."""

READS = CoreRules(
    RaftWithoutReads,
    ("may_read", "begin_round", "is_confirmed"),
    HERE / "cases.txt",
    specs=SPECS,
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


CHECK = Parts(RETRIES, READS)

EXERCISE = Exercise(
    "ReadIndex and client sessions",
    seam="three methods of the core, one of the state machine",
    minutes=90,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

"""Exercise 1: when a member stands for election."""

from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.lab.rafttest import schedules
from raftkv.raft import NO_NODE, Role
from raftkv.raft.core import Raft

ALONE = "alone"
"""``alone n1 100``: n1 hears nobody and stands so many times. How long it waited before each is told."""


class RaftWithoutClock(Raft):
    """raftkv's own core, but for how long a member waits for a leader, and what it does then."""

    def draw_timeout(self) -> int:
        """Return how many intervals to wait for a leader this time."""
        raise NotWritten("draw_timeout")

    def on_tick(self) -> None:
        """Let an interval pass for a member that does not lead."""
        raise NotWritten("on_tick")

    @property
    def rng(self) -> Random:
        """The chance that is given to us; a core draws none of its own."""
        return self._rng

    @property
    def waited(self) -> int:
        """Intervals since we heard a leader, gave our vote, or began to wait anew."""
        return self._election_elapsed

    @property
    def timeout(self) -> int:
        """What ``draw_timeout`` returned last."""
        return self._election_timeout

    def wait_anew(self) -> None:
        """Begin to wait, with a time-out drawn anew."""
        self.reset_election_timer()

    def stand(self) -> None:
        """Ask the others whether they would vote for us; a new term begins when a majority would (§9.6)."""
        if self.may_campaign():
            self.pre_vote()
        else:
            self._change_leader(NO_NODE)

    def reset_election_timer(self) -> None:
        """Let the rule draw."""
        self._election_elapsed = 0
        self._election_timeout = self.draw_timeout()

    def tick(self, intervals: int = 1) -> None:
        """Do all else that a tick brings, then ask the rule."""
        leads = self.role is Role.LEADER
        super().tick(intervals)
        if not leads:
            self.on_tick()

    def on_election_timeout(self) -> None:
        """Do nothing where raftkv's own clock runs out: ``on_tick`` decides."""


class ClockStage(CoreStage):
    """A stage on which a member can be watched for long enough to see all its time-outs."""

    def do(self, command: str) -> None:
        """See ``CoreStage``, and ``ALONE``."""
        verb, *words = command.split()
        if verb != ALONE:
            super().do(command)
            return
        waits = sorted({self._wait() for _ in range(int(words[1]))})
        self.lines[:] = [f"n1 waited for {len(waits)} different times: {' '.join(map(str, waits))} ticks"]

    def _wait(self) -> int:
        """Let time pass at n1 until it asks for votes, lose what it asked, and return the ticks it took."""
        group = self.schedule.group
        for ticks in range(1, 100):
            group.tick(1)
            if group.under_way():
                self.schedule.story.run("drop n1")
                return ticks
        return 100


class Clocks(CoreRules):
    """The check of a member that waits."""

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> ClockStage:
        """See ``ScriptCheck``."""
        return ClockStage(code, begin, silent=silent)


PATIENT = schedules.weighted(
    {
        schedules.deliver: 30,
        schedules.deliver_round: 10,
        schedules.drop: 4,
        schedules.persist: 12,
        schedules.propose: 4,
        schedules.tick: 16,
        schedules.timeout: 8,
        schedules.crash_or_restart: 3,
        schedules.restart_at_once: 3,
        schedules.partition_or_heal: 3,
    }
)
"""Elections come from clocks alone: nobody stands because it is told to."""

CHECK = Clocks(
    RaftWithoutClock,
    ("draw_timeout", "on_tick"),
    Path(__file__).with_name("cases.txt"),
    kinds=PATIENT,
    seeds=60,
)

EXERCISE = Exercise(
    "Clocks",
    seam="two rules of the core",
    minutes=30,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

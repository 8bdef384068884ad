"""Exercise 1: the election timer."""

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
"""Extra command: ``alone n1 100`` lets n1 time out 100 times unanswered, and prints the timeouts used."""


class RaftWithoutClock(Raft):
    """raftkv's core without the election timer."""

    def draw_timeout(self) -> int:
        """Return the next election timeout, in ticks."""
        raise NotWritten("draw_timeout")

    def on_tick(self) -> None:
        """Handle one tick on a server that is not the leader."""
        raise NotWritten("on_tick")

    @property
    def rng(self) -> Random:
        """The random generator that the host provides. A core must not use any other."""
        return self._rng

    @property
    def waited(self) -> int:
        """Ticks since the election timer was reset: by the leader, a granted vote or ``wait_anew``."""
        return self._election_elapsed

    @property
    def timeout(self) -> int:
        """The current election timeout, as last returned by ``draw_timeout``."""
        return self._election_timeout

    def wait_anew(self) -> None:
        """Reset the election timer and choose a new timeout."""
        self.reset_election_timer()

    def stand(self) -> None:
        """Start an election with PreVote. The term increases once a majority agrees (thesis §9.6)."""
        if self.may_campaign():
            self.pre_vote()
        else:
            self._change_leader(NO_NODE)

    def reset_election_timer(self) -> None:
        """Reset the timer to a timeout from ``draw_timeout``."""
        self._election_elapsed = 0
        self._election_timeout = self.draw_timeout()

    def tick(self, intervals: int = 1) -> None:
        """Run the core's own tick handling, and then ``on_tick`` unless this server was the leader."""
        leads = self.role is Role.LEADER
        super().tick(intervals)
        if not leads:
            self.on_tick()

    def on_election_timeout(self) -> None:
        """Ignore the core's own timer, because ``on_tick`` replaces it."""


class ClockStage(CoreStage):
    """Test cluster with the ``alone`` command, which samples a server's election timeouts."""

    def do(self, command: str) -> None:
        """See ``CoreStage``, and ``ALONE``."""
        verb, *words = command.split()
        if verb != ALONE:
            super().do(command)
            return
        waits = sorted({self._wait() for _ in range(int(words[1]))})
        self.lines[:] = [f"n1 used {len(waits)} different timeouts: {' '.join(map(str, waits))} ticks"]

    def _wait(self) -> int:
        """Tick n1 until it requests votes, drop the requests, and return the number of ticks."""
        group = self.schedule.group
        for ticks in range(1, 100):
            group.tick(1)
            if group.busy_links():
                self.schedule.story.run("drop n1")
                return ticks
        return 100


class Clocks(CoreRules):
    """The check for exercise 1."""

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> ClockStage:
        """See ``ScriptCheck``."""
        return ClockStage(code, begin, silent=silent)


TIMEOUTS_ONLY = schedules.weighted(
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
"""Weights for random schedules without ``stand``, so that only timeouts start elections."""

CHECK = Clocks(
    RaftWithoutClock,
    ("draw_timeout", "on_tick"),
    Path(__file__).with_name("cases.txt"),
    kinds=TIMEOUTS_ONLY,
    seeds=60,
)

EXERCISE = Exercise(
    "Election timeout",
    seam="two methods of the core",
    minutes=30,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)

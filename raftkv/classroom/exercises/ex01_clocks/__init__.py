"""Exercise 1: the election timer."""

from pathlib import Path
from random import Random
from typing import ClassVar

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex01_clocks.spec import SPECS
from raftkv.lab.rafttest import schedules
from raftkv.raft import NO_NODE, Part, Role
from raftkv.raft.core import Raft


class RaftWithoutClock(Raft):
    """raftkv's core without the election timer. Its elections are the paper's, without PreVote."""

    parts: ClassVar[frozenset[Part]] = frozenset(Part) - {Part.PRE_VOTE}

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
        """Start an election: increment currentTerm, vote for self and send RequestVote to all."""
        if self.may_campaign():
            self.campaign()
        else:
            # A server that may not campaign only forgets the silent leader.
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

CHECK = CoreRules(
    RaftWithoutClock,
    ("draw_timeout", "on_tick"),
    Path(__file__).with_name("cases.txt"),
    specs=SPECS,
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

# breaks one_try_a_timeout
"""Whoever did not win stands again after the same time as before."""

from raftkv.classroom.exercises.ex01_clocks import RaftWithoutClock


class MyRaft(RaftWithoutClock):
    def draw_timeout(self) -> int:
        return self.rng.randrange(self.election_ticks, 2 * self.election_ticks)

    def on_tick(self) -> None:
        if self.waited and self.waited % self.timeout == 0:
            self.stand()

# breaks leader_gets_time
"""The time-out is drawn anew at each tick, so the shortest draw counts."""

from raftkv.classroom.exercises.ex01_clocks import RaftWithoutClock


class MyRaft(RaftWithoutClock):
    def draw_timeout(self) -> int:
        return self.rng.randrange(self.election_ticks, 2 * self.election_ticks)

    def on_tick(self) -> None:
        if self.waited >= self.draw_timeout():
            self.wait_anew()
            self.stand()

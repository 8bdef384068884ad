# breaks leader_gets_time
"""A time-out is drawn, and another one is waited for."""

from raftkv.classroom.exercises.ex01_clocks import RaftWithoutClock


class MyRaft(RaftWithoutClock):
    def draw_timeout(self) -> int:
        return self.rng.randrange(self.election_ticks, 2 * self.election_ticks)

    def on_tick(self) -> None:
        if self.waited >= self.election_ticks:
            self.wait_anew()
            self.stand()

# breaks time_outs_differ
"""A member keeps the time-out that it drew first."""

from raftkv.classroom.exercises.ex01_clocks import RaftWithoutClock


class MyRaft(RaftWithoutClock):
    mine = 0

    def draw_timeout(self) -> int:
        self.mine = self.mine or self.rng.randrange(self.election_ticks, 2 * self.election_ticks)
        return self.mine

    def on_tick(self) -> None:
        if self.waited >= self.timeout:
            self.wait_anew()
            self.stand()

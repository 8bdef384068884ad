# breaks time_outs_differ
"""Each member has a time-out of its own, always the same."""

from raftkv.classroom.exercises.ex01_clocks import RaftWithoutClock


class MyRaft(RaftWithoutClock):
    def draw_timeout(self) -> int:
        return self.election_ticks + self.node_id % self.election_ticks

    def on_tick(self) -> None:
        if self.waited >= self.timeout:
            self.wait_anew()
            self.stand()

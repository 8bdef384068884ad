"""Exercise 1: reference solution."""

from raftkv.classroom.exercises.ex01_clocks import RaftWithoutClock


class MyRaft(RaftWithoutClock):
    """Starts an election after a randomized timeout."""

    def draw_timeout(self) -> int:
        """Spread the timeouts over [T, 2T), so that one server usually times out first."""
        return self.rng.randrange(self.election_ticks, 2 * self.election_ticks)

    def on_tick(self) -> None:
        """Start one election per timeout, also if the previous election had no winner."""
        if self.waited >= self.timeout:
            self.wait_anew()
            self.stand()

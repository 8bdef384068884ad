"""Exercise 1: election timeout. Run ``raftkv learn check 1`` to test it, ``raftkv learn hint 1`` for help."""

from raftkv.classroom.exercises.ex01_clocks import RaftWithoutClock


class MyRaft(RaftWithoutClock):
    """A Raft core that uses your election timer (paper §5.2, thesis §3.4)."""

    def draw_timeout(self) -> int:
        """Return the next election timeout as a whole number of ticks.

        It must be at least ``self.election_ticks`` and less than twice that. ``self.rng`` is a
        ``random.Random``, with methods such as ``randrange`` and ``randint``.
        """
        raise NotImplementedError

    def on_tick(self) -> None:
        """Handle one tick. This is called only while this server is not the leader.

        ``self.waited`` is the number of ticks since the election timer was reset, including this one.
        ``self.timeout`` is the value that ``draw_timeout`` returned then. ``self.stand()`` starts an
        election. ``self.wait_anew()`` resets the timer and chooses a new timeout.
        """
        raise NotImplementedError

"""The clock of a run."""

from time import perf_counter

MIN_STEP_SECONDS = 1e-7
"""Smallest difference in seconds between two readings of the run's clock."""


class Clock:
    """The run's clock in seconds, which is 0 when the clients start and negative before.

    It is strictly increasing, so a client's response always precedes its next call. The event loop's clock is
    too coarse for that: uvloop's has milliseconds.
    """

    def __init__(self) -> None:
        self._zero = perf_counter() + 3600.0
        self._last = -7200.0

    def begin(self) -> None:
        """Set the clock to 0."""
        self._zero, self._last = perf_counter(), 0.0

    def __call__(self) -> float:
        """Return the time."""
        self._last = max(perf_counter() - self._zero, self._last + MIN_STEP_SECONDS)
        return self._last

"""How long steps hold the event loop (design: none over 10 ms), always measured.

A step is timed where it runs, by name. What no named step accounts for shows as lag of the clock task.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from raftkv.trace import Emit, SlowStep

LATENCY_BUCKETS_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0)
"""Upper bounds of the latency histogram; one more bucket counts longer steps."""

WARN_SECONDS = 0.1
"""A step that takes this long is logged. Twenty in a row would cost a leader its leadership."""

WARN_INTERVAL_SECONDS = 1.0
"""Minimum time between two such warnings."""


class LoopLatency:
    """Measures how long named steps block the event loop. The design target is at most 10 ms each.

    Time that no named step accounts for shows up as lag of the clock task.
    """

    def __init__(self, now: Callable[[], float], emit: Emit) -> None:
        self._now = now
        self._emit = emit
        self._warned_at = float("-inf")
        self.histogram = [0] * (len(LATENCY_BUCKETS_SECONDS) + 1)
        self.total = 0.0
        self.longest = 0.0
        self.longest_name = ""

    @contextmanager
    def timed(self, name: str) -> Iterator[None]:
        """Time the block as one step."""
        begin = self._now()
        try:
            yield
        finally:
            self.took(name, self._now() - begin)

    def took(self, name: str, seconds: float) -> None:
        """Record that a step blocked the event loop for ``seconds``."""
        self.histogram[bisect_left(LATENCY_BUCKETS_SECONDS, seconds)] += 1
        self.total += seconds
        if seconds > self.longest:
            self.longest, self.longest_name = seconds, name
        if seconds >= WARN_SECONDS and (now := self._now()) - self._warned_at >= WARN_INTERVAL_SECONDS:
            self._warned_at = now
            self._emit(SlowStep(name, seconds * 1000))

"""A wall clock with an injected offset and drift. The event loop's monotonic clock is unaffected."""

from collections.abc import Callable
from dataclasses import dataclass

from raftkv.lab.faults.spec import ClockFault


@dataclass(slots=True)
class ClockEffects:
    """Effects of clock faults: the number of ``reads`` that got a wrong time, and the largest error."""

    reads: int = 0
    largest_offset_ms: float = 0.0


class FaultyClock:
    """Wall clock that applies the current ``fault``.

    ``wall`` returns seconds since the epoch, and ``elapsed`` is a monotonic clock in seconds.
    """

    def __init__(self, wall: Callable[[], float], elapsed: Callable[[], float]) -> None:
        self.effects = ClockEffects()
        self.fault = ClockFault()
        self._wall = wall
        self._elapsed = elapsed
        self._since = elapsed()  # when the fault was set; its drift accumulates from then

    def set(self, fault: ClockFault) -> None:
        """Replace the current fault."""
        self.fault = fault
        self._since = self._elapsed()

    @property
    def offset_ms(self) -> float:
        """The current offset in milliseconds; negative if the clock is behind."""
        gained = (self._elapsed() - self._since) * self.fault.drift_ppm / 1000
        return self.fault.jump_ms + gained

    def time(self) -> float:
        """Return the seconds since the epoch, including the offset."""
        offset = self.offset_ms
        if offset:
            self.effects.reads += 1
            self.effects.largest_offset_ms = max(self.effects.largest_offset_ms, abs(offset))
        return self._wall() + offset / 1000

"""One direction of a link between two endpoints: its holds, impairments and counters.

Faults appear as they would through TCP: bytes arrive late or the connection is reset, but no bytes go missing
in the middle of a stream.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

RETRANSMISSION = 0.2
"""Seconds until TCP first retransmits a lost segment. Each further loss doubles it."""


@dataclass(slots=True)
class Quality:
    """A link's extra ``delay`` and ``jitter`` in seconds, and its ``rate`` in bytes a second (0: unlimited).

    ``loss`` is the probability that a chunk is delayed by a retransmission, and ``reset`` the probability
    that it resets its connection.
    """

    delay: float = 0.0
    jitter: float = 0.0
    rate: float = 0.0
    loss: float = 0.0
    reset: float = 0.0


@dataclass(slots=True)
class Counters:
    """A link's totals: bytes passed, held and delayed; chunks retransmitted; connections hung and reset."""

    passed: int = 0
    held: int = 0
    delayed: int = 0
    stalls: int = 0
    hung: int = 0
    resets: int = 0


@dataclass(slots=True, eq=False)
class Link:
    """The link from ``source`` to ``target``. Its ``counters`` never decrease."""

    source: str
    target: str
    random: Random
    counters: Counters = field(default_factory=Counters)
    _holds: list[object] = field(default_factory=list)
    _qualities: list[Quality] = field(default_factory=list)
    _listeners: dict[int, Callable[[], None]] = field(default_factory=dict)
    _free_at: float = 0.0

    @property
    def is_held(self) -> bool:
        """Whether the link blocks all traffic."""
        return bool(self._holds)

    @property
    def is_clear(self) -> bool:
        """Whether the link has no hold and no impairment."""
        return not self._holds and not self._qualities

    def hold(self, by: object) -> None:
        """Block all traffic until ``release`` is called with the same object. Holds stack."""
        self._holds.append(by)

    def release(self, by: object) -> None:
        """Release a hold, if it exists. Traffic resumes after the last one."""
        if by in self._holds:
            self._holds.remove(by)
            self._tell()

    def add(self, quality: Quality) -> None:
        """Add an impairment to those that the link already has."""
        self._qualities.append(quality)

    def remove(self, quality: Quality) -> None:
        """Remove an impairment, if the link has it."""
        self._qualities = [other for other in self._qualities if other is not quality]
        self._tell()

    def subscribe(self, key: int, listener: Callable[[], None]) -> None:
        """Call ``listener`` whenever a hold or an impairment is removed, until ``unsubscribe``."""
        self._listeners[key] = listener

    def unsubscribe(self, key: int) -> None:
        """Remove the listener with this key."""
        self._listeners.pop(key, None)

    def due(self, size: int, now: float) -> float | None:
        """Return the delivery time of a chunk of ``size`` bytes sent now, or None to reset its connection."""
        due = now
        for quality in self._qualities:
            if quality.reset and self.random.random() < quality.reset:
                self.counters.resets += 1
                return None
            due += max(0.0, quality.delay + self.random.uniform(-quality.jitter, quality.jitter))
            wait = RETRANSMISSION
            while quality.loss and self.random.random() < quality.loss:
                self.counters.stalls += 1
                due += wait
                wait *= 2
            if quality.rate:
                self._free_at = max(self._free_at, now) + size / quality.rate
                due = max(due, self._free_at)
        if self._holds:
            self.counters.held += size
        elif due > now:
            self.counters.delayed += size
        return due

    def _tell(self) -> None:
        for listener in list(self._listeners.values()):
            listener()

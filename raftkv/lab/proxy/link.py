"""One direction of a link between two endpoints: its holds, impairments and counters.

Faults appear as they would through TCP: bytes arrive late or the connection is reset, but no bytes go missing
in the middle of a stream.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

RETRANSMISSION_SECONDS = 0.2
"""Seconds until TCP first retransmits a lost segment. Each further loss doubles it."""

LinkId = tuple[str, str]
"""Identifies a one-way link by the names of its source and its target."""


@dataclass(frozen=True, slots=True)
class Impairment:
    """A link's extra ``delay`` and ``jitter`` in seconds, and its ``rate`` in bytes a second (0: unlimited).

    ``loss`` is the probability that a chunk is delayed by a retransmission, and ``reset`` the probability
    that it resets its connection. On links that carry single messages, ``loss``, ``duplication`` and
    ``reordering`` are probabilities per message.
    """

    delay: float = 0.0
    jitter: float = 0.0
    rate: float = 0.0
    loss: float = 0.0
    reset: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0


@dataclass(slots=True)
class Counters:
    """A link's totals: bytes passed, held and delayed; chunks retransmitted; connections hung and reset.

    ``sent`` counts the chunks that arrived from the source without delay, and ``jittered`` those that got the
    delay of a busy spell.
    """

    sent: int = 0
    passed: int = 0
    held: int = 0
    delayed: int = 0
    jittered: int = 0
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
    _impairments: list[Impairment] = field(default_factory=list)
    _listeners: dict[int, Callable[[], None]] = field(default_factory=dict)
    _free_at: float = 0.0
    _mean_jitter: float = 0.0

    @property
    def is_held(self) -> bool:
        """Whether the link blocks all traffic."""
        return bool(self._holds)

    @property
    def is_clear(self) -> bool:
        """Whether the link has no hold, no impairment and no jitter."""
        return not self._holds and not self._impairments and not self._mean_jitter

    def hold(self, by: object) -> None:
        """Block all traffic until ``release`` is called with the same object. Holds stack."""
        self._holds.append(by)

    def release(self, by: object) -> None:
        """Release a hold, if it exists. Traffic resumes after the last one."""
        if by in self._holds:
            self._holds.remove(by)
            self._notify()

    def add(self, impairment: Impairment) -> None:
        """Add an impairment to those that the link already has."""
        self._impairments.append(impairment)

    def remove(self, impairment: Impairment) -> None:
        """Remove an impairment, if the link has it."""
        self._impairments = [other for other in self._impairments if other is not impairment]
        self._notify()

    def set_jitter(self, mean: float) -> None:
        """Give each chunk an exponentially distributed delay with this mean in seconds, or none with 0."""
        self._mean_jitter = mean
        self._notify()

    def subscribe(self, key: int, listener: Callable[[], None]) -> None:
        """Call ``listener`` whenever a hold or an impairment is removed, until ``unsubscribe``."""
        self._listeners[key] = listener

    def unsubscribe(self, key: int) -> None:
        """Remove the listener with this key."""
        self._listeners.pop(key, None)

    def due(self, size: int, now: float) -> float | None:
        """Return the delivery time of a chunk of ``size`` bytes sent now, or None to reset its connection."""
        due = now
        for impairment in self._impairments:
            if impairment.reset and self.random.random() < impairment.reset:
                self.counters.resets += 1
                return None
            due += max(0.0, impairment.delay + self.random.uniform(-impairment.jitter, impairment.jitter))
            wait = RETRANSMISSION_SECONDS
            while impairment.loss and self.random.random() < impairment.loss:
                self.counters.stalls += 1  # TCP retransmits the chunk, and backs off each time
                due += wait
                wait *= 2
            if impairment.rate:  # the chunk queues behind the earlier ones
                self._free_at = max(self._free_at, now) + size / impairment.rate
                due = max(due, self._free_at)
        if self._holds:
            self.counters.held += size
        elif due > now:
            self.counters.delayed += size
        if self._mean_jitter:
            self.counters.jittered += 1
            due += self.random.expovariate(1 / self._mean_jitter)
        return due

    def _notify(self) -> None:
        for listener in list(self._listeners.values()):
            listener()

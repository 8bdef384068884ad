"""Event bus that fans ``raftkv.trace`` events out to subscribers.

Each subscriber has a bounded buffer and learns how many events it missed, so emitting never blocks.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import NamedTuple

from raftkv.trace import Emit, Event


class TimedEvent(NamedTuple):
    """An event and its time."""

    at: datetime
    event: Event


class Subscription:
    """One subscriber's buffer. ``wake`` is called for each new event."""

    def __init__(self, capacity: int, wake: Callable[[], None]) -> None:
        self._events: deque[TimedEvent] = deque(maxlen=capacity)
        self._lost = 0
        self._wake = wake

    def put(self, timed: TimedEvent) -> None:
        """Buffer an event, dropping the oldest one if the buffer is full."""
        if len(self._events) == self._events.maxlen:
            self._lost += 1
        self._events.append(timed)
        self._wake()

    def take(self) -> tuple[int, list[TimedEvent]]:
        """Return the number of events dropped since the last call, and the buffered events."""
        taken = self._lost, list(self._events)
        self._events.clear()
        self._lost = 0
        return taken


class EventBus:
    """Passes each event to ``first`` (the log) and then to all subscribers."""

    def __init__(self, first: Emit, now: Callable[[], datetime]) -> None:
        self._first = first
        self._now = now
        self._subscriptions: list[Subscription] = []

    @property
    def count(self) -> int:
        """The number of subscribers, not counting ``first``."""
        return len(self._subscriptions)

    def emit(self, event: Event) -> None:
        """Publish an event."""
        self._first(event)
        if self._subscriptions:
            timed = TimedEvent(self._now(), event)
            for subscription in self._subscriptions:
                subscription.put(timed)

    @contextmanager
    def subscribe(self, capacity: int, wake: Callable[[], None]) -> Iterator[Subscription]:
        """Subscribe for the duration of the block, buffering at most ``capacity`` events."""
        subscription = Subscription(capacity, wake)
        self._subscriptions.append(subscription)
        try:
            yield subscription
        finally:
            self._subscriptions.remove(subscription)

"""Event bus that fans ``raftkv.trace`` events out to subscribers.

Each subscriber has a bounded buffer and learns how many events it missed, so emitting never blocks.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import NamedTuple

from raftkv.trace import Emit, Event


class Heard(NamedTuple):
    """An event and its time."""

    at: datetime
    event: Event


class Listener:
    """One subscriber's buffer. ``wake`` is called for each new event."""

    def __init__(self, capacity: int, wake: Callable[[], None]) -> None:
        self._heard: deque[Heard] = deque(maxlen=capacity)
        self._lost = 0
        self._wake = wake

    def put(self, heard: Heard) -> None:
        """Buffer an event, dropping the oldest one if the buffer is full."""
        if len(self._heard) == self._heard.maxlen:
            self._lost += 1
        self._heard.append(heard)
        self._wake()

    def take(self) -> tuple[int, list[Heard]]:
        """Return the number of events dropped since the last call, and the buffered events."""
        taken = self._lost, list(self._heard)
        self._heard.clear()
        self._lost = 0
        return taken


class Listeners:
    """Passes each event to ``first`` (the log) and then to all subscribers."""

    def __init__(self, first: Emit, now: Callable[[], datetime]) -> None:
        self._first = first
        self._now = now
        self._others: list[Listener] = []

    @property
    def count(self) -> int:
        """The number of subscribers, not counting ``first``."""
        return len(self._others)

    def emit(self, event: Event) -> None:
        """Publish an event."""
        self._first(event)
        if self._others:
            heard = Heard(self._now(), event)
            for listener in self._others:
                listener.put(heard)

    @contextmanager
    def listening(self, capacity: int, wake: Callable[[], None]) -> Iterator[Listener]:
        """Subscribe for the duration of the block, buffering at most ``capacity`` events."""
        listener = Listener(capacity, wake)
        self._others.append(listener)
        try:
            yield listener
        finally:
            self._others.remove(listener)

"""gRPC keepalive, following grpc-go: how often a client may ping, and when the server pings it."""

from collections.abc import Callable
from math import inf
from typing import Final

from raftkv.server.api.limits import DEFAULT_KEEPALIVE, KeepaliveTimes

MAX_STRIKES: Final = 2


class Keepalive:
    """Keepalive state of one connection, in both directions. ``now`` is a clock in seconds."""

    def __init__(self, now: Callable[[], float], times: KeepaliveTimes = DEFAULT_KEEPALIVE) -> None:
        self._now = now
        self._times = times
        self._last = -inf
        self._strikes = 0
        self._is_forgiven = False
        self._last_received = now()
        self._ping_sent_at: float | None = None

    def sent(self) -> None:
        """Record that the server sent data, which makes the client's next ping acceptable."""
        self._is_forgiven = True

    def are_too_many(self) -> bool:
        """Count a client's ping, and return whether it pings too often."""
        now = self._now()
        since, self._last = now - self._last, now
        self._last_received = now
        if self._is_forgiven:
            self._is_forgiven, self._strikes = False, 0
        elif since < self._times.min_time:
            self._strikes += 1
        return self._strikes > MAX_STRIKES

    def received(self) -> None:
        """Record that data arrived from the client."""
        self._last_received = self._now()

    def acknowledged(self) -> None:
        """Record that the client acknowledged a ping."""
        self._ping_sent_at = None
        self.received()

    def is_due(self) -> bool:
        """Return whether the server should ping now. If so, the ping is recorded as sent."""
        if self._ping_sent_at is not None or self._now() - self._last_received < self._times.interval:
            return False
        self._ping_sent_at = self._now()
        return True

    def is_dead(self) -> bool:
        """Return whether the client failed to acknowledge a ping in time."""
        return self._ping_sent_at is not None and self._now() - self._ping_sent_at > self._times.timeout

"""How often a client may ask whether this side is there, and when it is asked itself (grpc-go's rules)."""

from collections.abc import Callable
from typing import Final

from raftkv.server.api.limits import PING_TIMES, PingTimes

LEAST_IDLE_SECONDS: Final = 7200.0
"""Between two pings while there is no call."""

MAX_STRIKES: Final = 2


class PingRules:
    """The pings of one connection, in both directions; ``now`` is a clock in seconds."""

    def __init__(self, now: Callable[[], float], times: PingTimes = PING_TIMES) -> None:
        self._now = now
        self._times = times
        self._last = -LEAST_IDLE_SECONDS
        self._strikes = 0
        self._is_forgiven = False
        self._heard = now()
        self._asked: float | None = None

    def sent(self) -> None:
        """Take note that something was sent: a ping after it is fair."""
        self._is_forgiven = True

    def are_too_many(self, calls: int) -> bool:
        """Count a client's ping; return whether it sent too many too soon. ``calls`` are going on."""
        now = self._now()
        since, self._last = now - self._last, now
        self._heard = now
        if self._is_forgiven:
            self._is_forgiven, self._strikes = False, 0
        elif since < (self._times.least if calls else LEAST_IDLE_SECONDS):
            self._strikes += 1
        return self._strikes > MAX_STRIKES

    def heard(self) -> None:
        """Take note that the client said something."""
        self._heard = self._now()

    def answered(self) -> None:
        """Take note that the client answered a ping."""
        self._asked = None
        self.heard()

    def is_due(self) -> bool:
        """Whether the client is to be asked now whether it is there; it counts as asked then."""
        if self._asked is not None or self._now() - self._heard < self._times.idle:
            return False
        self._asked = self._now()
        return True

    def is_dead(self) -> bool:
        """Whether the client was asked, and did not answer in time."""
        return self._asked is not None and self._now() - self._asked > self._times.answer

"""The round trip from a leader to a majority, by which the lessor tells a slow network from a stall."""

from collections.abc import Callable, Sequence

from raftkv.raft.messages import Heartbeat, HeartbeatReply
from raftkv.raft.quorum import is_majority


class RoundTrip:
    """Times one round of heartbeats at a time, until a majority has answered it or a later one."""

    def __init__(self, time: Callable[[], float], voters: Callable[[], Sequence[int]]) -> None:
        self._time = time
        self._voters = voters
        self._timed: Heartbeat | None = None
        self._sent_at = 0.0
        self._answered: set[int] = set()
        self._latest = self._previous = 0.0

    def seconds(self) -> float:
        """Return the shorter of the last two measurements. A stall, however long, spoils only one."""
        return min(self._latest, self._previous)

    def sent(self, heartbeat: Heartbeat) -> None:
        """Start a measurement, unless one of this term is in progress."""
        if self._timed is None or self._timed.term != heartbeat.term:
            self._timed, self._sent_at, self._answered = heartbeat, self._time(), {heartbeat.source}

    def received(self, reply: HeartbeatReply) -> None:
        """Count a reply toward the measurement in progress."""
        if self._timed is None or reply.term != self._timed.term or reply.round < self._timed.round:
            return
        self._answered.add(reply.source)
        if is_majority(self._voters(), self._answered):
            self._previous, self._latest = self._latest, self._time() - self._sent_at
            self._timed = None

"""A member's metrics since its start: counters, histograms, limits reached and event-loop latency.

Recording a value costs an addition and, for a histogram, a binary search. ``raftkv.server.api.ops`` exposes
them.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Protocol

from raftkv.server.runtime.limits import LIMITS


def exponential(start: float, factor: float, count: int) -> tuple[float, ...]:
    """Return ``count`` upper bounds from ``start`` on, each ``factor`` times the one before."""
    bounds = [start]
    while len(bounds) < count:
        bounds.append(bounds[-1] * factor)
    return tuple(bounds)


class Histogram:
    """A histogram with one bucket per bound, and one more for larger values."""

    __slots__ = ("bounds", "buckets", "sum")

    def __init__(self, bounds: Sequence[float]) -> None:
        """``bounds`` are the inclusive upper bounds of the buckets, in ascending order."""
        self.bounds = bounds
        self.buckets = [0] * (len(bounds) + 1)
        self.sum = 0.0

    def observe(self, value: float) -> None:
        """Count a value."""
        self.buckets[bisect_left(self.bounds, value)] += 1
        self.sum += value


class WatchCounts(Protocol):
    """The gauges of one watch stream."""

    @property
    def watching(self) -> int:
        """The number of watches."""

    @property
    def behind(self) -> int:
        """The number of unsynced watches."""

    @property
    def queued(self) -> int:
        """The number of replies waiting to be sent."""


class Metrics:
    """One member's counters and histograms. Histograms are in seconds and use etcd's bounds.

    ``now`` is the clock for measuring durations. Timeouts use a different one.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        self.now = now
        self.leader_changes = 0
        self.failed_proposals = 0
        self.late_heartbeats = 0
        self.slow_applies = 0
        self.promoted_learners = 0
        self.defragmenting = 0
        self.events = 0
        self.renewed_leases = 0
        self.dropped_log_lines: Callable[[], int] = lambda: 0
        self.watch_streams: dict[WatchCounts, None] = {}
        self.refused = {limit.name: 0 for limit in LIMITS}
        """How often each limit was exceeded, by name."""

        self.saves = Histogram(exponential(0.001, 2, 14))
        self.applies = Histogram(exponential(0.001, 2, 14))
        self.hashes = Histogram(exponential(0.01, 2, 15))
        self.revision_hashes = Histogram(exponential(0.01, 2, 15))
        self.defragmentations = Histogram(exponential(0.1, 2, 13))
        self.backups = Histogram(exponential(0.01, 2, 17))

    def refuse(self, limit: str) -> None:
        """Count a request that exceeded a limit."""
        self.refused[limit] += 1


class PeerTraffic:
    """Traffic counters for one peer."""

    __slots__ = ("connected", "disconnects", "dropped", "received_bytes", "round_trips", "sent_bytes")

    def __init__(self) -> None:
        self.sent_bytes = 0
        self.received_bytes = 0
        self.dropped = 0
        self.connected = False
        self.disconnects = 0
        self.round_trips = Histogram(exponential(0.0001, 2, 16))


class Traffic:
    """Traffic counters for every peer seen since the start, by id."""

    most = 64
    """Peers tracked individually; the rest share one counter, so that unknown senders cannot fill memory."""

    def __init__(self) -> None:
        self.peers: dict[int, PeerTraffic] = {}
        self._others = PeerTraffic()

    def of(self, peer: int) -> PeerTraffic:
        """Return the counters for a peer."""
        known = self.peers.get(peer)
        if known is not None:
            return known
        if len(self.peers) >= self.most:
            return self._others
        self.peers[peer] = PeerTraffic()
        return self.peers[peer]

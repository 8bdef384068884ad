"""A member's metrics since its start: counters, histograms, limits reached and event-loop latency.

Recording a value costs an addition and, for a histogram, a binary search. ``raftkv.server.api.ops`` exposes
them.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple, Protocol

from raftkv import errors
from raftkv.trace import Emit, SlowStep

LATENCY_BUCKETS_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0)
"""Upper bounds of the latency histogram; one more bucket counts longer steps."""

WARN_SECONDS = 0.1
"""A step that takes this long is logged. Twenty in a row would make a leader lose its followers."""

WARN_INTERVAL_SECONDS = 1.0
"""Minimum time between two such warnings."""


class Limit(NamedTuple):
    """A limit on clients (see docs/reference/limits.md). ``name`` is both its flag and its metrics label.

    ``refusals`` are the errors that report it. There are none if the limit closes a connection or applies
    backpressure instead.
    """

    name: str
    refusals: tuple[type[errors.RaftKvError], ...] = ()


LIMITS: Final = (
    Limit("max-request-bytes", (errors.RequestTooLarge, errors.MessageTooLarge)),
    Limit("max-txn-ops", (errors.TooManyOps,)),
    Limit("max-uncommitted-bytes", (errors.TooManyRequests,)),
    Limit("max-pending-writes", (errors.TooManyWrites,)),
    Limit("max-unfinished-bytes", (errors.TooManyCallBytes,)),
    Limit("max-stream-bytes", (errors.TooManyStreamBytes,)),
    Limit("max-backups", (errors.TooManyBackups,)),
    Limit("max-leases", (errors.TooManyLeases,)),
    Limit("max-watch-bytes"),
    Limit("max-watch-queue-bytes"),
    Limit("max-streams", (errors.TooManyStreams,)),
    Limit("max-concurrent-streams"),
    Limit("max-calls"),
    Limit("max-connections"),
    Limit("max-header-bytes"),
    Limit("max-header-seconds"),
    Limit("max-message-seconds", (errors.MessageTooSlow,)),
    Limit("max-write-seconds"),
    Limit("max-waiting-logins", (errors.TooManyLogins,)),
)

LIMIT_OF_ERROR: Final = {error: limit.name for limit in LIMITS for error in limit.refusals}
"""Maps each error to the name of the limit that it reports."""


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

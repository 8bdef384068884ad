"""What the connections of clients are held to."""

from collections.abc import Callable
from typing import Final, NamedTuple

from raftkv.server.config import Config
from raftkv.server.runtime.metrics import Metrics
from raftkv.server.runtime.scheduler import Scheduler
from raftkv.text.durations import parse_duration


class PingTimes(NamedTuple):
    """Seconds: ``least`` between two pings of a client while calls go on (``--grpc-keepalive-min-time``).

    One that says nothing for ``idle`` is asked (``-interval``), and has ``answer`` to answer (``-timeout``).
    """

    least: float = 5.0
    idle: float = 7200.0
    answer: float = 20.0


PING_TIMES: Final = PingTimes()


class ConnectionLimits(NamedTuple):
    """``connections`` of all clients (0: as many as files may be open), and for each of them the rest.

    ``calls``: those of all connections together over HTTP/2.

    ``streams``: calls at a time over HTTP/2. ``head_bytes``: headers of a request. ``refuse`` is told the
    name of a limit at which something ended. ``scheduler``: turns for long bodies; without it none waits.
    ``head_seconds``: for the headers to come; ``write_seconds``: without a byte taken of an answer.
    """

    connections: int = 0
    streams: int = 10_000
    head_bytes: int = 64 * 1024
    pings: PingTimes = PING_TIMES
    refuse: Callable[[str], object] = lambda _: None
    scheduler: Scheduler | None = None
    head_seconds: float = 20.0
    write_seconds: float = 60.0
    calls: int = 30_000


DEFAULT: Final = ConnectionLimits()


def limits_of(config: Config, metrics: Metrics, scheduler: Scheduler) -> ConnectionLimits:
    """Return the limits that a member was started with."""
    times = config.grpc_keepalive_min_time, config.grpc_keepalive_interval, config.grpc_keepalive_timeout
    return ConnectionLimits(
        config.max_connections,
        config.max_concurrent_streams,
        config.max_header_bytes,
        PingTimes(*(parse_duration(time) or 0.0 for time in times)),
        metrics.refuse,
        scheduler,
        config.max_header_seconds,
        config.max_write_seconds,
        config.max_calls,
    )

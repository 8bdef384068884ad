"""Limits on client connections."""

import math
from collections.abc import Callable
from typing import Final, NamedTuple

from raftkv.server.config import Config
from raftkv.server.runtime.metrics import Metrics
from raftkv.server.runtime.scheduler import Scheduler
from raftkv.text.durations import parse_duration
from raftkv.trace import Emit


class KeepaliveTimes(NamedTuple):
    """The ``--grpc-keepalive-*`` settings, in seconds.

    ``min_time`` is the minimum interval between a client's pings, with or without open calls, unless the
    server has sent it data in between. The server pings a client that has been silent for ``interval``, and
    waits ``timeout`` for the acknowledgement.
    """

    min_time: float = 5.0
    interval: float = 7200.0
    timeout: float = 20.0


DEFAULT_KEEPALIVE: Final = KeepaliveTimes()


class ConnectionLimits(NamedTuple):
    """Limits on the connections of one listener.

    - ``connections``: open connections; 0 means as many as the file descriptor limit allows.
    - ``streams``: concurrent HTTP/2 streams per connection.
    - ``calls``: concurrent HTTP/2 streams on all connections together.
    - ``header_bytes``, ``header_seconds``: size of a request's headers, and the time to receive them.
    - ``write_seconds``: how long a client may read nothing of a response.
    - ``on_reject``: called with the name of a limit whenever that limit rejects something.
    - ``warn``: gets an event, now and then, while connections are turned away or fail their TLS handshake.
    - The scheduler paces the reading of large bodies; without one they are read at full speed.
    """

    connections: int = 0
    streams: int = 10_000
    header_bytes: int = 64 * 1024
    keepalive: KeepaliveTimes = DEFAULT_KEEPALIVE
    on_reject: Callable[[str], object] = lambda _: None
    scheduler: Scheduler | None = None
    header_seconds: float = 20.0
    write_seconds: float = 60.0
    calls: int = 30_000
    warn: Emit = lambda _: None


DEFAULT: Final = ConnectionLimits()


def limits_of(config: Config, metrics: Metrics, scheduler: Scheduler) -> ConnectionLimits:
    """Return the limits set by a member's configuration."""
    times = config.grpc_keepalive_min_time, config.grpc_keepalive_interval, config.grpc_keepalive_timeout
    min_time, interval, timeout = (parse_duration(time) or 0.0 for time in times)
    return ConnectionLimits(
        config.max_connections,
        min(config.max_concurrent_streams, 2**32 - 1),  # an HTTP/2 setting has 32 bits
        config.max_header_bytes,
        KeepaliveTimes(min_time, interval if interval and timeout else math.inf, timeout),  # 0: no pings
        metrics.refuse,
        scheduler,
        config.max_header_seconds,
        config.max_write_seconds,
        config.max_calls,
    )

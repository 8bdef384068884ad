"""Construction of a node's client listener and metrics listener."""

from collections.abc import Callable, Mapping

import aiohttp

from raftkv.server.api.debug.live import LiveFrames
from raftkv.server.api.http import fast_path
from raftkv.server.api.http.replies import EndpointHandler
from raftkv.server.api.listener import ClientListener
from raftkv.server.api.router import Router
from raftkv.server.node.node import Node
from raftkv.server.runtime.event_bus import EventBus
from raftkv.server.runtime.metrics import Traffic
from raftkv.trace import ConnectionsFull, Event, FastPathOff

MAX_METRICS_CONNECTIONS = 64
"""Connections to ``--listen-metrics-urls``; more are dropped. Part of ``sockets.reserved_files``."""


def build(node: Node, clock: Callable[[], float], events: EventBus | None = None) -> ClientListener:
    """Return a node's client listener; call ``await listener.start(urls)``, and later ``stop()``.

    ``clock`` returns Unix time. ``events`` is the node's event bus; without it there is no trace endpoint.
    """
    return _client_listener(Router(node, clock, events))


def build_listeners(
    node: Node,
    clock: Callable[[], float],
    events: EventBus,
    traffic: Traffic,
    more: Mapping[str, EndpointHandler] | None = None,
    *,
    live: LiveFrames | None = None,
) -> tuple[ClientListener, ClientListener]:
    """Return a node's client listener and its metrics listener (``--listen-metrics-urls``).

    ``traffic`` holds the peer traffic counters. ``more`` adds endpoints to the client listener. Without
    ``live`` there is no live page.
    """
    router = Router(node, clock, events, traffic, more, live=live)

    def warn(event: Event) -> None:
        if not isinstance(event, ConnectionsFull):  # that one names the limits of the client listener
            events.emit(event)

    if not fast_path.is_supported():
        events.emit(FastPathOff(aiohttp.__version__))
    metrics_limits = router.limits._replace(connections=MAX_METRICS_CONNECTIONS, warn=warn)
    return _client_listener(router), ClientListener(router.handle_watched, limits=metrics_limits)


def _client_listener(router: Router) -> ClientListener:
    heads = fast_path.HeaderCache(fast_path.PREFIXES, router.find_call)
    return ClientListener(
        router.handle,
        heads if fast_path.is_supported() else None,
        limits=router.limits,
        calls=router.grpc.begin,
        budget_of=router.budget_of,
        on_stop=router.end_streams,
    )

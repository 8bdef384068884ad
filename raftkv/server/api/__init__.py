"""The client API: etcd's JSON gateway and gRPC services, plus health, metrics and debug endpoints.

A put in JSON takes this path: ``listener`` accepts the connection, ``http.connection`` parses the request,
``router`` looks up its path, ``http.gateway`` decodes the body, and ``routes`` calls ``KvService.put``. A
gRPC put goes from ``listener`` through ``grpc.connection`` and ``grpc.calls`` to the same ``routes``.

``http.fast_path`` is an optimization that a first reading can skip.
"""

from collections.abc import Callable, Mapping

from raftkv.server.api.debug.live_frames import LiveFrames
from raftkv.server.api.gateway import Gateway
from raftkv.server.api.http.fast_path import KnownHeads
from raftkv.server.api.listener import ClientPort
from raftkv.server.api.ops.health import Page
from raftkv.server.node.node import Node
from raftkv.server.runtime.event_bus import EventBus
from raftkv.server.runtime.metrics import Traffic

__all__ = ["ClientPort", "Gateway", "LiveFrames", "build", "build_both"]

OFTEN_SENT = (b"POST /v3/kv/", b"POST /v3/lease/keepalive ")
"""How the heads begin that are worth a look."""

WATCHERS = 64
"""Connections to ``--listen-metrics-urls``; more are dropped. Part of ``listener.RESERVED_FILES``."""


def build(node: Node, clock: Callable[[], float], events: EventBus | None = None) -> ClientPort:
    """Return a node's client listener; call ``await listener.start(urls)``, and later ``stop()``.

    ``clock`` returns Unix time. ``events`` is the node's event bus; without it there is no trace endpoint.
    """
    return _port_of(Gateway(node, clock, events))


def build_both(
    node: Node,
    clock: Callable[[], float],
    events: EventBus,
    traffic: Traffic,
    more: Mapping[str, Page] | None = None,
    *,
    live: LiveFrames | None = None,
) -> tuple[ClientPort, ClientPort]:
    """Return a node's client listener and its metrics listener (``--listen-metrics-urls``).

    ``traffic`` holds the peer traffic counters. ``more`` adds endpoints to the client listener. Without
    ``live`` there is no live page.
    """
    gateway = Gateway(node, clock, events, traffic, more, live=live)
    few = gateway.limits._replace(connections=WATCHERS)
    return _port_of(gateway), ClientPort(gateway.handle_watched, limits=few)


def _port_of(gateway: Gateway) -> ClientPort:
    heads = KnownHeads(OFTEN_SENT, gateway.find_call)
    return ClientPort(
        gateway.handle,
        heads,
        limits=gateway.limits,
        calls=gateway.grpc.begin,
        budget_of=gateway.budget_of,
        on_stop=gateway.end_streams,
    )

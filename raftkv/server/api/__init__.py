"""The door for clients: etcd's JSON gateway and gRPC, and what belongs beside it."""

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
"""Connections to ``--listen-metrics-urls``: some of ``port.RESERVED_FILES``."""


def build(node: Node, clock: Callable[[], float], events: EventBus | None = None) -> ClientPort:
    """Return the client port of a node: ``await port.start(urls)``, later ``await port.stop()``.

    ``clock`` tells the seconds since 1970. ``events`` is where those of the node can be heard; without it
    there is no page for them.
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
    """Return the client port of a node, and the one for whoever watches it (``--listen-metrics-urls``).

    ``traffic`` is where that with the other members is counted, ``more`` has pages for the client port.
    Without ``live`` there is no live page.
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

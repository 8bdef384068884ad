"""The client API: etcd's JSON gateway and gRPC services, plus health, metrics and debug endpoints.

A put in JSON takes this path: ``listener`` accepts the connection, ``http.connection`` parses the request,
``router`` looks up its path, ``http.gateway`` decodes the body, and ``routes`` calls ``KvService.put``. A
gRPC put goes from ``listener`` through ``grpc.connection`` and ``grpc.calls`` to the same ``routes``.

``batches`` and ``http.fast_path`` are optimizations that a first reading can skip.
"""

from typing import TYPE_CHECKING, Any

from raftkv._moved import renamed
from raftkv.lazy import importing

__all__ = ["ClientListener", "LiveFrames", "Router", "build", "build_listeners"]

_PLACES = {
    "ClientListener": "listener",
    "LiveFrames": "debug.live",
    "Router": "router",
    "build": "assembly",
    "build_listeners": "assembly",
}

if TYPE_CHECKING:
    from raftkv.server.api.assembly import build, build_listeners
    from raftkv.server.api.debug.live import LiveFrames
    from raftkv.server.api.listener import ClientListener
    from raftkv.server.api.router import Router
else:  # hidden from type checkers, which would accept any misspelled name

    def __getattr__(name: str) -> Any:
        """Import on first use: the simulator runs ``routes`` where aiohttp and hpack are not installed."""
        find = importing(__name__, _PLACES) if name in _PLACES else renamed(__name__)
        return find(name)

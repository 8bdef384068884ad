"""A user-space TCP proxy for one address of one node. It runs in the process that injects the faults."""

import asyncio
import socket
from collections.abc import Callable
from typing import Protocol, cast

from raftkv.lab.cluster.ports import is_listening
from raftkv.lab.proxy.connection import Connection
from raftkv.lab.proxy.link import Link
from raftkv.lab.proxy.listener import ProxyListener

MAX_CONNECTIONS = 4096
"""Connections per proxy, including hung ones. Further connections are reset."""

RECONNECT_SECONDS = 0.05
"""Seconds between connection attempts to a node that is not listening."""


class Topology(Protocol):
    """The view of the network that a proxy needs. Endpoints are names."""

    def identify(self, member: int, port: int) -> str:
        """Return the node that opened a connection from ``port`` and announced ``member`` (0 for none)."""
        ...

    def link(self, source: str, target: str) -> Link:
        """Return the link from one endpoint to another."""
        ...

    def holds(self, source: str, target: str) -> bool:
        """Return whether a link between the two is held. ``source`` "" stands for any other node."""
        ...


class Proxy:
    """Listens on a local port and forwards connections to the node ``target`` at ``host``:``port``.

    ``source`` is the origin of all connections, or "" if each announces its own. While the node is not
    listening, neither is the proxy, so a client is refused and knows that nothing was sent. While a link is
    held, however, connections are accepted and hang, because a refusal would not cross the partition either.

    Without ``announced``, the protocol is unknown, and only the opener's port identifies it.
    """

    def __init__(
        self,
        topology: Topology,
        target: str,
        host: str,
        port: int,
        source: str = "",
        *,
        announced: bool = True,
    ) -> None:
        self.connections: set[Connection] = set()
        self._topology = topology
        self._target = target  # the node's name
        self._address = (host, port)
        self._source = source  # who opens all connections, or "" if that varies
        self._announced = announced  # whether an opener sends its member id in an HTTP header
        self._listener: ProxyListener | None = None
        self._reconnect_task: asyncio.Task[None] | None = None  # runs while the node is not listening
        self._epoch = 0  # counts the calls of ``reset_all``

    def open(self, at: int) -> None:
        """Start listening on port ``at``. Raises OSError if it is in use."""
        self._listener = ProxyListener(at, lambda accepted, port: self._serve(accepted, port, self._epoch))
        self.regulate()

    async def close(self) -> None:
        """Reset every connection and stop listening."""
        listener, self._listener = self._listener, None
        if self._reconnect_task is not None:
            self._reconnect_task.cancel()
            await asyncio.wait({self._reconnect_task})
        self.reset(lambda connection: True)
        if listener is not None:
            await listener.close()

    @property
    def listens(self) -> bool:
        """Whether the proxy accepts connections."""
        return self._listener is not None and self._listener.is_open

    def node_stopped(self) -> None:
        """Record that the node is not listening, and try to connect until it is."""
        if self._reconnect_task is None and self._listener is not None:
            self._reconnect_task = asyncio.get_running_loop().create_task(self._reconnect())
            self.regulate()

    def check_node(self) -> None:
        """Start listening now if the node does, instead of after the next attempt to connect to it."""
        _host, port = self._address
        if self._reconnect_task is not None and is_listening(port):
            self._reconnect_task.cancel()
            self._reconnect_task = None
            self.regulate()

    def regulate(self) -> None:
        """Listen while the node does, so that a connection to a stopped node is refused.

        While a fault blocks (holds) a link to the node, listen in any case, because a refusal would not cross
        a partition. Called whenever a link is held or released.
        """
        if self._listener is None:
            return
        is_node_up = self._reconnect_task is None
        should_listen = is_node_up or self._topology.holds(self._source, self._target)
        if should_listen and not self._listener.is_open:
            self._listener.open()
        elif not should_listen and self._listener.is_open:
            self._listener.refuse()

    async def _reconnect(self) -> None:
        """Connect to the node repeatedly until it no longer refuses."""
        while True:
            try:
                _, writer = await asyncio.open_connection(*self._address)
            except ConnectionRefusedError:
                await asyncio.sleep(RECONNECT_SECONDS)
                continue
            except OSError:
                break  # let the next real connection report this error
            writer.close()
            break
        self._reconnect_task = None
        self.regulate()

    def reset(self, chosen: Callable[[Connection], bool]) -> None:
        """Reset the connections for which ``chosen`` is true."""
        broken = [connection for connection in self.connections if chosen(connection)]
        for connection in broken:
            connection.abort()

    def reset_all(self) -> None:
        """Reset every connection that a client has opened, also if it is not registered yet."""
        if self._listener is not None:
            self._listener.accept_waiting()
        self._epoch += 1
        self.reset(lambda _: True)

    async def _serve(self, accepted: socket.socket, port: int, epoch: int) -> None:
        """Serve a connection from ``port``, and return when both of its ends have closed."""
        loop = asyncio.get_running_loop()
        over = loop.create_future()
        try:
            await loop.connect_accepted_socket(lambda: _Downstream(self, port, epoch, over), accepted)
        except OSError:  # it broke before the transport was set up
            accepted.close()
            return
        await over

    def accept(
        self, downstream: asyncio.Transport, port: int, epoch: int, over: asyncio.Future[None]
    ) -> Connection | None:
        """Register a connection, or return None if it must be reset. ``over`` completes when it closes."""
        if self._listener is None or epoch != self._epoch or len(self.connections) >= MAX_CONNECTIONS:
            return None
        connection = Connection(
            downstream,
            self._address,
            identify=lambda member: self._topology.identify(member, port),
            links=lambda source: (
                self._topology.link(source, self._target),
                self._topology.link(self._target, source),
            ),
            done=lambda: self._done(connection, over),
        )
        connection.port = port
        self.connections.add(connection)
        # Relaying begins once the opener is known: now, or else when its first bytes announce its id.
        if self._source:
            connection.begin(self._source)  # all connections have the same origin
        elif not self._announced:  # no member id will come, so go by the port alone
            connection.begin(self._topology.identify(member=0, port=port))
        return connection

    def _done(self, connection: Connection, over: asyncio.Future[None]) -> None:
        """Forget a closed connection. If the node refused it, note that the node is not listening."""
        self.connections.discard(connection)
        if not over.done():
            over.set_result(None)
        if connection.refused:
            self.node_stopped()


class _Downstream(asyncio.Protocol):
    """The asyncio protocol for the accepted side of a connection."""

    def __init__(self, proxy: Proxy, port: int, epoch: int, over: asyncio.Future[None]) -> None:
        self._proxy = proxy
        self._port = port
        self._epoch = epoch
        self._over = over
        self._connection: Connection | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        downstream = cast("asyncio.Transport", transport)
        self._connection = self._proxy.accept(downstream, self._port, self._epoch, self._over)
        if self._connection is None:
            downstream.abort()

    def data_received(self, data: bytes) -> None:
        if self._connection is not None:
            self._connection.downstream_data(data)

    def eof_received(self) -> bool:
        """Stay open for the other direction."""
        if self._connection is not None:
            self._connection.downstream_eof()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        if self._connection is not None:
            self._connection.downstream_lost()
        elif not self._over.done():
            self._over.set_result(None)

    def pause_writing(self) -> None:
        if self._connection is not None:
            self._connection.downstream_full(full=True)

    def resume_writing(self) -> None:
        if self._connection is not None:
            self._connection.downstream_full(full=False)

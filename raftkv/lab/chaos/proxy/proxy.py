"""A user-space TCP proxy for one address of one node. It runs in the harness's process."""

import asyncio
import socket
from collections.abc import Callable
from typing import Protocol, cast

from raftkv.lab.chaos.proxy.connection import Connection
from raftkv.lab.chaos.proxy.link import Link
from raftkv.lab.chaos.proxy.listener import Door

MAX_CONNECTIONS = 4096
"""Connections per proxy, including hung ones. Further connections are reset."""

AGAIN_SECONDS = 0.05
"""Seconds between connection attempts to a node that is not listening."""


class Ways(Protocol):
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
    """

    def __init__(self, ways: Ways, target: str, host: str, port: int, source: str = "") -> None:
        self.connections: set[Connection] = set()
        self._ways = ways
        self._target = target
        self._address = (host, port)
        self._source = source
        self._door: Door | None = None
        self._trying: asyncio.Task[None] | None = None

    def open(self, at: int) -> None:
        """Start listening on port ``at``. Raises OSError if it is in use."""
        self._door = Door(at, self._serve)
        self.regulate()

    async def close(self) -> None:
        """Reset every connection and stop listening."""
        door, self._door = self._door, None
        if self._trying is not None:
            self._trying.cancel()
            await asyncio.wait({self._trying})
        self.reset(lambda connection: True)
        if door is not None:
            await door.close()

    @property
    def listens(self) -> bool:
        """Whether the proxy accepts connections."""
        return self._door is not None and self._door.is_open

    def node_is_gone(self) -> None:
        """Record that the node is not listening, and probe it until it is."""
        if self._trying is None and self._door is not None:
            self._trying = asyncio.get_running_loop().create_task(self._try())
            self.regulate()

    def regulate(self) -> None:
        """Start or stop listening as needed. Called whenever a link is held or released."""
        if self._door is None:
            return
        wanted = self._trying is None or self._ways.holds(self._source, self._target)
        if wanted and not self._door.is_open:
            self._door.open()
        elif not wanted and self._door.is_open:
            self._door.shut()

    async def _try(self) -> None:
        """Connect to the node repeatedly until it no longer refuses."""
        while True:
            try:
                _, writer = await asyncio.open_connection(*self._address)
            except ConnectionRefusedError:
                await asyncio.sleep(AGAIN_SECONDS)
                continue
            except OSError:
                break  # let the next real connection report this error
            writer.close()
            break
        self._trying = None
        self.regulate()

    def reset(self, chosen: Callable[[Connection], bool]) -> int:
        """Reset the connections for which ``chosen`` is true, and return their number."""
        broken = [connection for connection in self.connections if chosen(connection)]
        for connection in broken:
            connection.abort()
        return len(broken)

    async def _serve(self, accepted: socket.socket, port: int) -> None:
        """Serve a connection from ``port``, and return when both of its ends have closed."""
        loop = asyncio.get_running_loop()
        over = loop.create_future()
        try:
            await loop.connect_accepted_socket(lambda: _Near(self, port, over), accepted)
        except OSError:  # it broke before the transport was set up
            accepted.close()
            return
        await over

    def accept(self, near: asyncio.Transport, port: int, over: "asyncio.Future[None]") -> Connection | None:
        """Register a connection, or return None if there are too many. ``over`` completes when it closes."""
        if self._door is None or len(self.connections) >= MAX_CONNECTIONS:
            return None
        connection = Connection(
            near,
            self._address,
            lambda member: self._ways.identify(member, port),
            lambda source: (self._ways.link(source, self._target), self._ways.link(self._target, source)),
            lambda: self._done(connection, over),
        )
        self.connections.add(connection)
        if self._source:
            connection.begin(self._source)
        return connection

    def _done(self, connection: Connection, over: "asyncio.Future[None]") -> None:
        self.connections.discard(connection)
        if not over.done():
            over.set_result(None)
        if connection.refused:
            self.node_is_gone()


class _Near(asyncio.Protocol):
    """The asyncio protocol for the accepted side of a connection."""

    def __init__(self, proxy: Proxy, port: int, over: "asyncio.Future[None]") -> None:
        self._proxy = proxy
        self._port = port
        self._over = over
        self._connection: Connection | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio."""
        near = cast("asyncio.Transport", transport)
        self._connection = self._proxy.accept(near, self._port, self._over)
        if self._connection is None:
            near.abort()

    def data_received(self, data: bytes) -> None:
        """See asyncio."""
        if self._connection is not None:
            self._connection.near_said(data)

    def eof_received(self) -> bool:
        """Stay open for the other direction."""
        if self._connection is not None:
            self._connection.near_ended()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio."""
        if self._connection is not None:
            self._connection.near_lost()
        elif not self._over.done():
            self._over.set_result(None)

    def pause_writing(self) -> None:
        """See asyncio."""
        if self._connection is not None:
            self._connection.near_is_full(full=True)

    def resume_writing(self) -> None:
        """See asyncio."""
        if self._connection is not None:
            self._connection.near_is_full(full=False)

"""A TCP proxy in front of one address of one node, in user space and in the harness's process."""

import asyncio
import socket
from collections.abc import Callable
from typing import Protocol, cast

from raftkv.lab.chaos.proxy.connection import Connection
from raftkv.lab.chaos.proxy.link import Link
from raftkv.lab.chaos.proxy.listener import Door

MAX_CONNECTIONS = 4096
"""Connections of one proxy, those that hang included; further ones are broken off."""

AGAIN_SECONDS = 0.05
"""How often a node that nobody can connect to is tried."""


class Ways(Protocol):
    """What a proxy asks about the ends of its connections; ends are names."""

    def identify(self, member: int, port: int) -> str:
        """Return who has a connection that says to be ``member`` (0: nothing) and comes from ``port``."""
        ...

    def link(self, source: str, target: str) -> Link:
        """Return the link from one end to another."""
        ...

    def holds(self, source: str, target: str) -> bool:
        """Whether some link between the two is held; ``source`` "": between ``target`` and another node."""
        ...


class Proxy:
    """Listens at a port of this machine and passes on to ``host``:``port``, where the node ``target`` is.

    ``source``: who all connections come from; "": each says so itself. As long as nobody listens at the node
    nobody listens here either: who connects is refused, and knows that nothing was sent. But when a link is
    held connections are taken, and hang, for a refusal would not come through either.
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
        """Begin to listen at port ``at``; raises OSError when it is in use."""
        self._door = Door(at, self._serve)
        self.regulate()

    async def close(self) -> None:
        """Break every connection and listen no more."""
        door, self._door = self._door, None
        if self._trying is not None:
            self._trying.cancel()
            await asyncio.wait({self._trying})
        self.reset(lambda connection: True)
        if door is not None:
            await door.close()

    @property
    def listens(self) -> bool:
        """Whether connections are taken."""
        return self._door is not None and self._door.is_open

    def node_is_gone(self) -> None:
        """Take note that nobody listens at the node; that somebody does again is found out here."""
        if self._trying is None and self._door is not None:
            self._trying = asyncio.get_running_loop().create_task(self._try())
            self.regulate()

    def regulate(self) -> None:
        """Listen or don't: asked whenever a link is held or free again."""
        if self._door is None:
            return
        wanted = self._trying is None or self._ways.holds(self._source, self._target)
        if wanted and not self._door.is_open:
            self._door.open()
        elif not wanted and self._door.is_open:
            self._door.shut()

    async def _try(self) -> None:
        """Connect to the node until that is not refused any more."""
        while True:
            try:
                _, writer = await asyncio.open_connection(*self._address)
            except ConnectionRefusedError:
                await asyncio.sleep(AGAIN_SECONDS)
                continue
            except OSError:
                break  # whatever that is: who connects now finds out
            writer.close()
            break
        self._trying = None
        self.regulate()

    def reset(self, chosen: Callable[[Connection], bool]) -> int:
        """Break the connections that are ``chosen``; return how many."""
        broken = [connection for connection in self.connections if chosen(connection)]
        for connection in broken:
            connection.abort()
        return len(broken)

    async def _serve(self, accepted: socket.socket, port: int) -> None:
        """Take a connection that comes from ``port``, and return when both its ends are closed."""
        loop = asyncio.get_running_loop()
        over = loop.create_future()
        try:
            await loop.connect_accepted_socket(lambda: _Near(self, port, over), accepted)
        except OSError:  # it broke before it was ours
            accepted.close()
            return
        await over

    def accept(self, near: asyncio.Transport, port: int, over: "asyncio.Future[None]") -> Connection | None:
        """Take a connection, None when there are too many; ``over`` is done when it ends."""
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
    """The accepted end of a connection, as asyncio sees it."""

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

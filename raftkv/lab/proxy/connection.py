"""One proxied connection, between the process that opened it (downstream) and the node (upstream)."""

import asyncio
from collections.abc import Callable

from raftkv.lab.proxy import peer_id
from raftkv.lab.proxy.link import Link
from raftkv.lab.proxy.pipe import Pipe


class Connection:
    """Relays bytes in both directions.

    The connection hangs, with no upstream, until its source is known and neither direction is held.
    ``identify`` maps the member id that the opener announced (0 for none) to a node name. ``links`` returns
    the links towards the node and back. ``done`` is called when the connection has closed. ``refused`` means
    that the node was not listening. ``port`` is the opener's port.
    """

    def __init__(
        self,
        downstream: asyncio.Transport,
        address: tuple[str, int],
        identify: Callable[[int], str],
        links: Callable[[str], tuple[Link, Link]],
        done: Callable[[], None],
    ) -> None:
        self.refused = False  # whether the node was not listening
        self.member = 0  # the member id that the opener announced; 0 for none
        self.source = ""  # the opener's name, once it is identified
        self.port = 0  # the opener's port, set by the proxy
        self._downstream: asyncio.Transport | None = downstream
        self._upstream: asyncio.Transport | None = None
        self._address = address
        self._identify = identify
        self._links_of = links
        self._done = done
        self._head = bytearray()  # the first bytes, kept until they identify the opener
        self._ended = 0  # the number of EOFs forwarded
        self._links: tuple[Link, Link] | None = None  # towards the node, and back
        self._forward: Pipe | None = None  # from the opener to the node
        self._backward: Pipe | None = None
        self._connecting: asyncio.Task[None] | None = None

    @property
    def is_stuck(self) -> bool:
        """Whether a held link is blocking data, an EOF, or the connection attempt itself."""
        if self._links is None or self._forward is None or self._backward is None:
            return False
        waits_to_connect = (
            self._upstream is None and self._connecting is None and self._downstream is not None
        )
        return waits_to_connect or self._forward.is_held or self._backward.is_held

    def abort(self) -> None:
        """Reset both ends and discard the buffered bytes."""
        self._close_pipes()
        if self._connecting is not None:
            self._connecting.cancel()
        for side in (self._downstream, self._upstream):
            if side is not None:
                side.abort()

    # ---------------------------------------------------------------- downstream

    def begin(self, source: str) -> None:
        """Start relaying, now that the connection is known to come from ``source``."""
        assert self._downstream is not None
        self.source = source
        self._links = forward, backward = self._links_of(source)
        self._forward, self._backward = Pipe(forward, self.abort), Pipe(backward, self.abort)
        self._forward.read_from(self._downstream)
        self._backward.write_to(self._downstream)
        for link in self._links:
            link.subscribe(id(self), self._connect)
        # Count the connection as hung, once, if a fault is blocking either direction.
        if forward.is_held:
            forward.counters.hung += 1
        elif backward.is_held:
            backward.counters.hung += 1
        if self._head:  # the bytes that were read to identify the opener
            head, self._head = bytes(self._head), bytearray()
            self._forward.feed(head)
        self._connect()

    def downstream_data(self, data: bytes) -> None:
        """Relay bytes from the opener, or collect them until its HTTP headers say which member it is."""
        if self._forward is not None:
            self._forward.feed(data)
            return
        self._head += data
        if peer_id.is_complete(bytes(self._head)):
            self.member = peer_id.source_of(bytes(self._head))
            self.begin(self._identify(self.member))

    def downstream_eof(self) -> None:
        """Handle EOF from the opener."""
        if self._forward is None:  # it closed before it was identified
            self.abort()
        else:
            self._forward.end(lambda: self._end(self._upstream))

    def downstream_lost(self) -> None:
        """Handle the loss of the opener's connection: forward what it has sent, then reset the node's end."""
        self._downstream = None
        if self._backward is not None:
            self._backward.close()
        if self._upstream is None or self._forward is None:
            self._finish()
        else:
            self._forward.end(self._upstream.abort)

    def downstream_full(self, full: bool) -> None:  # noqa: FBT001  stands for pause_ and resume_writing
        """Handle flow control from the opener's transport."""
        if self._backward is not None:
            self._backward.sink_is_full(full)

    # ---------------------------------------------------------------- upstream

    def _connect(self) -> None:
        """Connect to the node, unless a fault blocks (holds) a direction. Its release calls this again."""
        if self._links is None or any(link.is_held for link in self._links):
            return
        for link in self._links:
            link.unsubscribe(id(self))
        if self._connecting is None and self._upstream is None and self._downstream is not None:
            self._connecting = asyncio.get_running_loop().create_task(self._open_upstream())

    async def _open_upstream(self) -> None:
        """Open the connection to the node, and attach both pipes to it."""
        try:
            upstream, _ = await asyncio.get_running_loop().create_connection(
                lambda: _Upstream(self), *self._address
            )
        except OSError as error:
            self.refused = isinstance(error, ConnectionRefusedError)
            self.abort()  # if the node refused, the proxy then refuses further connections itself
            return
        self._upstream = upstream
        if self._downstream is None or self._forward is None or self._backward is None:
            self._upstream.abort()  # the opener has gone in the meantime
            return
        self._backward.read_from(self._upstream)
        self._forward.write_to(self._upstream)

    def upstream_data(self, data: bytes) -> None:
        """Handle bytes from the node."""
        if self._backward is not None:
            self._backward.feed(data)

    def upstream_eof(self) -> None:
        """Handle EOF from the node."""
        if self._backward is not None:
            self._backward.end(lambda: self._end(self._downstream))

    def upstream_lost(self) -> None:
        """Handle the loss of the node's connection: forward what it has sent, then reset the opener's end."""
        self._upstream = None
        if self._forward is not None:
            self._forward.close()
        if self._downstream is None or self._backward is None:
            self._finish()
        else:
            self._backward.end(self._downstream.abort)

    def upstream_full(self, full: bool) -> None:  # noqa: FBT001  as above
        """Handle flow control from the node's transport."""
        if self._forward is not None:
            self._forward.sink_is_full(full)

    # ---------------------------------------------------------------- closing

    def _end(self, side: asyncio.Transport | None) -> None:
        """Forward an EOF to one side. After the second EOF, close the connection."""
        if side is None or side.is_closing():
            return
        other = self._downstream if side is self._upstream else self._upstream
        try:
            side.write_eof()
        except OSError:  # the other end broke it, and asyncio is about to report the loss
            side.abort()
            return
        self._ended += 1
        if self._ended == 2 and other is not None:
            side.close()
            other.close()

    def _close_pipes(self) -> None:
        for pipe in (self._forward, self._backward):
            if pipe is not None:
                pipe.close()
        for link in self._links or ():
            link.unsubscribe(id(self))

    def _finish(self) -> None:
        self._close_pipes()
        if self._connecting is not None and self._upstream is None:
            self._connecting.cancel()
        self._done()


class _Upstream(asyncio.Protocol):
    """The asyncio protocol for the node's side of a connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def data_received(self, data: bytes) -> None:
        self._connection.upstream_data(data)

    def eof_received(self) -> bool:
        """Stay open for the other direction."""
        self._connection.upstream_eof()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self._connection.upstream_lost()

    def pause_writing(self) -> None:
        self._connection.upstream_full(full=True)

    def resume_writing(self) -> None:
        self._connection.upstream_full(full=False)

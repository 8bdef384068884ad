"""Shows the messages of a member, as they leave and arrive, to whoever looks; the transport is another one.

While nobody looks this costs a comparison a message. Who looks is called at once, so it may neither block
nor raise.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from raftkv.raft.messages import Message
from raftkv.server.node.transport import Connection, Receiver, SnapshotChunk, Transport

Look = Callable[[Message], None]
"""Takes a message; whether it leaves or arrives is told by its source."""


class ShownTransport:
    """Implements ``raftkv.server.node.transport.Transport`` over another one."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._looking: tuple[Look, ...] = ()

    @contextmanager
    def shown_to(self, look: Look) -> Iterator[None]:
        """Show every message from now on to the end of the block."""
        self._looking = (*self._looking, look)
        try:
            yield
        finally:
            self._looking = tuple(one for one in self._looking if one is not look)

    def show(self, message: Message) -> None:
        """Show one message."""
        for look in self._looking:
            look(message)

    # ---------------------------------------------------------------- the port

    def start(self, receiver: Receiver) -> None:
        """See ``Transport``."""
        self._transport.start(_ShownReceiver(receiver, self))

    def set_peers(self, peers: Mapping[int, Sequence[str]]) -> None:
        """See ``Transport``."""
        self._transport.set_peers(peers)

    def send(self, messages: Sequence[Message]) -> None:
        """See ``Transport``."""
        if self._looking:
            for message in messages:
                self.show(message)
        self._transport.send(messages)

    async def fetch_snapshot(self, peer: int, index: int, term: int, offset: int) -> SnapshotChunk:
        """See ``Transport``."""
        return await self._transport.fetch_snapshot(peer, index, term, offset)

    def connection(self, peer: int) -> Connection | None:
        """See ``Transport``."""
        return self._transport.connection(peer)

    async def ask(self, peer: int, question: bytes, seconds: float) -> bytes:
        """See ``Transport``."""
        return await self._transport.ask(peer, question, seconds)

    async def close(self) -> None:
        """See ``Transport``."""
        await self._transport.close()


class _ShownReceiver:
    """What the transport behind calls: the node, which is shown each message first."""

    def __init__(self, receiver: Receiver, transport: ShownTransport) -> None:
        self._receiver = receiver
        self._transport = transport
        self.handshake = receiver.handshake
        self.stream_opened = receiver.stream_opened
        self.peer_event = receiver.peer_event
        self.standing = receiver.standing
        self.serve_snapshot = receiver.serve_snapshot
        self.answer = receiver.answer

    def receive(self, message: Message) -> None:
        self._transport.show(message)
        self._receiver.receive(message)

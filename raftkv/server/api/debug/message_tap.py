"""A transport wrapper that shows every sent and received Raft message to observers.

Without observers it costs one comparison per message. Observers are called synchronously, so they must
neither block nor raise.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from raftkv.raft.messages import Message
from raftkv.server.node.transport import Connection, Receiver, SnapshotChunk, Transport

MessageObserver = Callable[[Message], None]
"""Called with each message. Its ``source`` shows whether it was sent or received."""


class MessageTap:
    """A ``Transport`` that passes each message to its observers and then to the wrapped transport."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._observers: tuple[MessageObserver, ...] = ()

    @contextmanager
    def observed_by(self, observer: MessageObserver) -> Iterator[None]:
        """Call ``observer`` with every message for the duration of the block."""
        self._observers = (*self._observers, observer)
        try:
            yield
        finally:
            self._observers = tuple(one for one in self._observers if one is not observer)

    def notify(self, message: Message) -> None:
        """Pass a message to all observers."""
        for observer in self._observers:
            observer(message)

    # ---------------------------------------------------------------- Transport

    def start(self, receiver: Receiver) -> None:
        self._transport.start(_TappedReceiver(receiver, self))

    def set_peers(self, peers: Mapping[int, Sequence[str]]) -> None:
        self._transport.set_peers(peers)

    def send(self, messages: Sequence[Message]) -> None:
        if self._observers:
            for message in messages:
                self.notify(message)
        self._transport.send(messages)

    async def fetch_snapshot(self, peer: int, index: int, term: int, offset: int) -> SnapshotChunk:
        return await self._transport.fetch_snapshot(peer, index, term, offset)

    def has_stream_from(self, peer: int) -> bool:
        return self._transport.has_stream_from(peer)

    def connection(self, peer: int) -> Connection | None:
        return self._transport.connection(peer)

    async def call(self, peer: int, request: bytes, seconds: float) -> bytes:
        return await self._transport.call(peer, request, seconds)

    async def close(self) -> None:
        await self._transport.close()


class _TappedReceiver:
    """A ``Receiver`` that shows each incoming message to the observers before the node gets it."""

    def __init__(self, receiver: Receiver, transport: MessageTap) -> None:
        self._receiver = receiver
        self._transport = transport
        self.handshake = receiver.handshake
        self.stream_opened = receiver.stream_opened
        self.peer_event = receiver.peer_event
        self.peer_access = receiver.peer_access
        self.serve_snapshot = receiver.serve_snapshot
        self.serve_rpc = receiver.serve_rpc

    def receive(self, message: Message) -> None:
        self._transport.notify(message)
        self._receiver.receive(message)

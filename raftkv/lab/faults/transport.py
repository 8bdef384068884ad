"""A peer transport wrapper whose links can be made to fail.

Outgoing messages cross the link from this member to their target, and incoming messages the link from their
source. Streams stay open, as they do for a while after a cable is cut, so neither side is notified.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Final

from raftkv.errors import PeerUnavailable
from raftkv.lab.faults.links import FaultyLink
from raftkv.lab.faults.spec import LinkFault
from raftkv.raft.messages import Message
from raftkv.raft.types import PeerEvent
from raftkv.server.node.transport import (
    Connection,
    Introduction,
    PeerAccess,
    Receiver,
    SnapshotChunk,
    Transport,
)

FETCH_SECONDS: Final = 5.0
"""Timeout in seconds for fetching one snapshot chunk over a faulty link."""

Ends = tuple[int, int]
"""Member ids of the sender and the receiver."""


class FaultyTransport:
    """A ``Transport`` that wraps the transport of member ``member_id`` and applies link faults.

    ``links`` holds every link that has ever had a fault. The controller has validated their ids.
    """

    def __init__(self, transport: Transport, member_id: int, random: Random) -> None:
        self.links: dict[Ends, FaultyLink] = {}
        self._transport = transport
        self._member_id = member_id
        self._random = random
        self._receiver: Receiver | None = None

    def set(self, ends: Ends, fault: LinkFault) -> None:
        """Replace the fault of a link to or from this member."""
        link = self.links.get(ends)
        if link is not None:
            link.set(fault)
            return
        source, _target = ends
        deliver = self._send if source == self._member_id else self._receive
        self.links[ends] = FaultyLink(fault, self._random, deliver)

    # ---------------------------------------------------------------- Transport

    def start(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._transport.start(_FaultyReceiver(receiver, self))

    def set_peers(self, peers: Mapping[int, Sequence[str]]) -> None:
        self._transport.set_peers(peers)

    def send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            link = self.links.get((self._member_id, message.target))
            if link is None:
                self._send(message)
            else:
                link.carry(message)

    async def fetch_snapshot(self, peer: int, index: int, term: int, offset: int) -> SnapshotChunk:
        deadline = asyncio.get_running_loop().time() + FETCH_SECONDS
        return await self._request(
            peer, deadline, lambda _: self._transport.fetch_snapshot(peer, index, term, offset)
        )

    def has_stream_from(self, peer: int) -> bool:
        return self._transport.has_stream_from(peer)

    def connection(self, peer: int) -> Connection | None:
        """See ``Transport``. Return None while the outgoing link is cut, as a real cut breaks the stream."""
        link = self.links.get((self._member_id, peer))
        return None if link is not None and link.fault.cut else self._transport.connection(peer)

    async def call(self, peer: int, request: bytes, seconds: float) -> bytes:
        deadline = asyncio.get_running_loop().time() + seconds
        return await self._request(peer, deadline, lambda left: self._transport.call(peer, request, left))

    async def close(self) -> None:
        self._receiver = None
        for link in self.links.values():
            link.drop_held()
        await self._transport.close()

    # ---------------------------------------------------------------- internals

    def arrived(self, message: Message) -> None:
        """Pass a message from a peer through its link."""
        link = self.links.get((message.source, self._member_id))
        if link is None:
            self._receive(message)
        else:
            link.carry(message)

    def drop_held_from(self, peer: int) -> None:
        """Drop the delayed messages of a peer's previous stream."""
        if (link := self.links.get((peer, self._member_id))) is not None:
            link.drop_held()

    def _send(self, message: Message) -> None:
        self._transport.send((message,))

    def _receive(self, message: Message) -> None:
        if self._receiver is not None:
            self._receiver.receive(message)

    async def _request[T](self, peer: int, deadline: float, call: Callable[[float], Awaitable[T]]) -> T:
        """Send a request over the outgoing link, and receive its response over the incoming link.

        ``call`` receives the seconds that remain until the deadline.
        """
        await self._pass((self._member_id, peer), peer, deadline)
        answer = await call(deadline - asyncio.get_running_loop().time())
        await self._pass((peer, self._member_id), peer, deadline)
        return answer

    async def _pass(self, ends: Ends, peer: int, deadline: float) -> None:
        """Cross a link before the deadline, or count a failed request and raise PeerUnavailable."""
        if (link := self.links.get(ends)) is None:
            return
        try:
            async with asyncio.timeout_at(deadline):
                await link.passable()
        except TimeoutError:
            link.effects.requests_failed += 1
            raise PeerUnavailable(f"member {peer:x} does not respond (injected fault)") from None


class _FaultyReceiver:
    """Receiver for the wrapped transport. Messages cross their link; all other calls go to the node."""

    def __init__(self, receiver: Receiver, transport: FaultyTransport) -> None:
        self._receiver = receiver
        self._transport = transport
        self.handshake = receiver.handshake

    def stream_opened(self, peer: int, introduction: Introduction) -> None:
        self._transport.drop_held_from(peer)
        self._receiver.stream_opened(peer, introduction)

    def receive(self, message: Message) -> None:
        self._transport.arrived(message)

    def peer_event(self, peer: int, event: PeerEvent) -> None:
        self._receiver.peer_event(peer, event)

    def peer_access(self, peer: int) -> PeerAccess:
        return self._receiver.peer_access(peer)

    async def serve_snapshot(self, index: int, term: int, offset: int) -> SnapshotChunk | None:
        return await self._receiver.serve_snapshot(index, term, offset)

    async def serve_rpc(self, request: bytes) -> bytes:
        return await self._receiver.serve_rpc(request)

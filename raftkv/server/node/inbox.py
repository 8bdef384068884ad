"""The input of the Ready loop: what has arrived from peers, and the signal that there is work."""

import asyncio

from raftkv.raft import Message, PeerEvent
from raftkv.raft.messages import ForwardProposals, InstallSnapshot
from raftkv.server.node.context import NodeContext
from raftkv.server.node.outbound import Outbound
from raftkv.server.node.peers import Peers
from raftkv.server.node.proposals import Proposals
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.snapshots.installer import Installer
from raftkv.server.node.writer import Writer

FULL_BATCH = 16
"""Number of proposals at which a batch is written and sent without waiting for more."""


class Inbox:
    """Queues the transport's messages and events until ``drain``. Whoever sets ``wake`` ends ``wait``."""

    def __init__(
        self,
        context: NodeContext,
        *,
        peers: Peers,
        outbound: Outbound,
        writer: Writer,
        proposals: Proposals,
        barrier: ReadBarrier,
        installer: Installer,
    ) -> None:
        self._core = context.core
        self._wake = context.wake
        self._peers = peers
        self._outbound = outbound
        self._writer = writer
        self._proposals = proposals
        self._barrier = barrier
        self._installer = installer
        self._observer = context.observer
        self._steps = context.steps
        self._messages: list[Message] = []
        self._peer_events: list[tuple[int, PeerEvent]] = []
        self._has_new_stream = False

    async def wait(self) -> None:
        """Wait until the core may have something to do."""
        await self._wake.wait()
        if self._proposals.unbatched:
            await self._wait_for_batch()
        self._wake.clear()

    async def _wait_for_batch(self) -> None:
        """Yield to the event loop for as long as each iteration brings more proposals.

        This is an optimization: a batch costs an fsync and a message per follower, however few entries it
        has. Clients that got their responses together send their next requests microseconds apart. A single
        client never waits here.
        """
        proposals = self._proposals
        seen = 0
        while proposals.in_flight > 1 and seen < proposals.unbatched < FULL_BATCH:
            seen = proposals.unbatched
            await asyncio.sleep(0)
        proposals.unbatched = 0

    def receive(self, message: Message) -> None:
        """Queue a message from a peer."""
        self._messages.append(message)
        self._wake.set()

    def peer_event(self, peer: int, event: PeerEvent) -> None:
        """Queue a hint from the transport about a peer."""
        self._peer_events.append((peer, event))
        self._wake.set()

    def stream_opened(self, peer: int, *, restarted: bool) -> None:
        """Handle a new stream from a peer. If it has restarted, drop the messages that it sent before."""
        if restarted:
            self._messages = [message for message in self._messages if message.source != peer]
        self._has_new_stream = True
        self._wake.set()

    def drain(self) -> None:
        """Pass everything that has arrived since the last iteration to the core."""
        if self._has_new_stream:
            self._has_new_stream = False
            self._peers.gate.report_restarts()
            self._observer.on_peer_connected()
        messages, self._messages = self._messages, []
        for message in messages:
            if not self._peers.admits(message):
                continue
            self._steps.received(message)
            self._outbound.received(message)
            if isinstance(message, ForwardProposals):
                self._core.step(self._peers.filter_proposals(message, drop_all=self._writer.is_backlogged))
            elif isinstance(message, InstallSnapshot):
                self._installer.offer(message)
            else:
                self._core.step(message)
        if self._peer_events:
            self._drain_peer_events()
        self._barrier.advance()
        self._installer.step_fetched()  # last, so that the next Write shows whether the core accepted it

    def _drain_peer_events(self) -> None:
        events, self._peer_events = self._peer_events, []
        for peer, event in events:
            self._core.report(peer, event)
            if event is PeerEvent.CONNECTED:
                # The peer may have restarted and forgotten a snapshot that it was offered.
                self._core.report(peer, PeerEvent.SNAPSHOT_FAILED)
                self._observer.on_peer_connected()
            self._observer.on_peer_event(peer, event)

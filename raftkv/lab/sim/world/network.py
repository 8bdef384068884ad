"""Simulated network: directed links that delay, drop and duplicate messages, and can be cut.

Messages are encoded with the real codec. A link preserves their order, like a TCP stream, unless reordering
is enabled. A message on a cut link or to a stopped member is lost, and the sender is notified once per
outage, as by a broken connection, and again when the outage ends. Each link starts with the nodes' real
handshake, which is repeated when either end restarts. Messages can also be held back and delivered much
later; see ``held_messages.py``.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random

from raftkv.errors import PeerUnavailable, RaftKvError, SnapshotGone
from raftkv.lab.sim.scenario import RELIABLE, Link
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.held_messages import CHUNK, MESSAGE_KINDS, RPC, HeldMessages
from raftkv.lab.sim.world.loop import SimLoop
from raftkv.raft import Message, PeerEvent
from raftkv.server.node.transport import (
    Connection,
    Introduction,
    Receiver,
    Refusal,
    SnapshotChunk,
)
from raftkv.server.peer.codec import decode_message, encode_message
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL

Serve = Callable[[int, int, int, int], Awaitable[SnapshotChunk | None]]
"""Reads a snapshot chunk from a member, given member, index, term and offset. Raises PeerUnavailable."""

Answer = Callable[[int, bytes], Awaitable[bytes]]
"""Has a member handle a peer RPC. Raises PeerUnavailable."""

REPLY_WINDOW_SECONDS = 1.0
"""Seconds after receiving a message during which a member can reply to a sender that is not its peer."""

RECONNECT_SECONDS = 0.05
"""Seconds from the restoration of a link until its stream is connected."""

STALL_SECONDS = 5.0
"""Seconds after which a call fails if its request or reply is held, as with the real transport."""


def _reverse(link: Link) -> Link:
    source, target = link
    return target, source


class SimNetwork:
    """All links between the members of one cluster."""

    def __init__(
        self,
        loop: SimLoop,
        random: Random,
        on_frame: Callable[[int, int, bytes], None],
    ) -> None:
        """Create the network. ``on_frame(source, target, frame)`` is called for every delivered frame."""
        self.conditions = RELIABLE
        self.serve: Serve = _nobody_serves
        self.answer: Answer = _nobody_answers
        self.counts: Counter[str] = Counter()
        self.events = Listener()
        self.held = HeldMessages()
        self._late_requests: list[asyncio.Task[None]] = []  # the loop keeps only weak references
        self._loop = loop
        self._random = random
        self._on_frame = on_frame
        self._receivers: dict[int, Receiver] = {}
        self._introductions: dict[int, Introduction] = {}  # of each member's latest start
        self._streams: dict[Link, Introduction] = {}  # the one that opened each link's current stream
        self._peers: dict[int, tuple[int, ...]] = {}
        self._cut: dict[Link, int] = {}  # how many faults have cut each link
        self._cut_permanently: dict[Link, None] = {}
        self._down: dict[Link, None] = {}  # the links whose source has been notified of an outage
        self._last_arrival: dict[Link, float] = {}

    # ---------------------------------------------------------------- used by SimTransport

    def attach(self, member: int, receiver: Receiver) -> None:
        """Connect a member that has just started."""
        self._receivers[member] = receiver
        self._introductions[member] = receiver.handshake.introduction
        # The streams to its earlier process are gone.
        self._streams = {
            (source, target): sender for (source, target), sender in self._streams.items() if target != member
        }
        self.events.attached(member)
        # Like the real transport, a peer that could not reach the member connects as soon as it is up.
        for source, target in self._down:
            if target == member:
                self._connect((source, target))

    def detach(self, member: int) -> None:
        """Disconnect a stopped member. Peers that can reach its host soon get "connection refused"."""
        self._receivers.pop(member, None)
        self._peers.pop(member, None)
        for other in self._receivers:
            self._loop.call_world_at(
                self._loop.now + RECONNECT_SECONDS, self._connection_refused, (other, member)
            )

    def set_peers(self, member: int, peers: Sequence[int]) -> None:
        """Open streams from a member to its peers."""
        self._peers[member] = tuple(peers)
        for peer in peers:
            self._connect((member, peer))

    def send(self, source: int, message: Message) -> None:
        """Send a message. The network conditions decide whether and when it arrives."""
        link = (source, message.target)
        self.counts["sent"] += 1
        self.events.sent(message)
        # A member can reach its configured peers, and anyone from whom it has just received a message.
        if message.target not in self._peers.get(source, ()) and not self._may_answer(link):
            self.counts["to no peer"] += 1
            self.events.lost(message, "not a peer")
            return
        is_collecting = self.held.holding or self.held.copying  # a "hold" or "duplicate" fault is active
        if is_collecting and self._hold(link, message):
            return
        if self.is_cut(link) or message.target not in self._receivers:
            self.events.lost(message, "unreachable")
            self._lose(link)
            return
        conditions, random = self.conditions, self._random
        if conditions.loss and random.random() < conditions.loss:
            self.counts["lost"] += 1
            self.events.lost(message, "lost")
            return
        frame = encode_message(message)
        self._transmit(link, frame, message)
        if conditions.duplication and random.random() < conditions.duplication:
            self.counts["doubled"] += 1
            self.events.duplicated(message)
            self._transmit(link, frame, message)

    @property
    def is_partitioned(self) -> bool:
        """Whether any link is cut."""
        return bool(self._cut or self._cut_permanently)

    def _may_answer(self, link: Link) -> bool:
        """Return whether the target sent a message recently, so that a reply can use its connection."""
        return self._loop.now - self._last_arrival.get(_reverse(link), -1.0) < REPLY_WINDOW_SECONDS

    def sender_on(self, link: Link) -> Introduction | None:
        """Return the introduction with which the current stream on a link was opened."""
        return self._streams.get(link)

    def is_cut(self, link: Link) -> bool:
        """Return whether a link is cut."""
        return link in self._cut or link in self._cut_permanently

    async def fetch(self, link: Link, index: int, term: int, offset: int) -> SnapshotChunk:
        """Fetch a snapshot chunk from the link's target; see ``Transport.fetch_snapshot``."""
        _source, target = link
        chunk = await self._exchange(link, CHUNK, partial(self.serve, target, index, term, offset))
        if chunk is None:
            self._notify_later(_reverse(link), PeerEvent.SNAPSHOT_FAILED, delay=0.0)
            raise SnapshotGone(f"{target} has no snapshot {index}-{term} at {offset}")
        self.counts["chunks"] += 1
        return chunk

    async def call(self, link: Link, question: bytes) -> bytes:
        """Send a peer RPC to the link's target and return the response."""
        source, target = link

        def serve() -> Awaitable[bytes]:
            self._on_frame(source, target, question)
            self.counts["questions"] += 1
            return self.answer(target, question)

        answer = await self._exchange(link, RPC, serve)
        self._on_frame(target, source, answer)
        return answer

    def has_stream(self, link: Link) -> bool:
        """Return whether messages can arrive on the link without another handshake."""
        return link in self._streams

    def connection(self, link: Link) -> Connection | None:
        """Describe the link's connection, or return None if it is down. Its age is not modelled."""
        _source, target = link
        is_up = not self.is_cut(link) and link not in self._down and target in self._receivers
        return Connection(since=0.0, level=SUPPORTED_LEVEL) if is_up and link in self._streams else None

    async def _exchange[T](self, link: Link, kind: str, serve: Callable[[], Awaitable[T]]) -> T:
        """Carry a request to the link's target, which runs ``serve``, and carry the reply back.

        A ``hold`` fault may keep the request or the reply back. The call then waits for its release.
        """
        self.events.calling(link, kind)
        await self._request_passes(link)
        if self.held.holds(link, kind):
            served: asyncio.Future[T] = self._loop.create_future()
            serve_on_release = partial(self._serve_late, serve, served)
            reply = await self._await_release(link, kind, serve_on_release, served)
        else:
            reply = await serve()
        way_back, reply_kind = _reverse(link), f"{kind}-reply"
        if self.held.holds(way_back, reply_kind):
            delivered: asyncio.Future[T] = self._loop.create_future()
            deliver_on_release = partial(_resolve, delivered, reply)
            await self._await_release(way_back, reply_kind, deliver_on_release, delivered)
        await self._answer_passes(link)
        return reply

    async def _request_passes(self, link: Link) -> None:
        source, target = link
        await asyncio.sleep(self.conditions.longest)
        if self.is_cut(link) or self.is_cut(_reverse(link)) or target not in self._receivers:
            raise PeerUnavailable(f"no way from {source} to {target}")

    async def _answer_passes(self, link: Link) -> None:
        source, target = link
        await asyncio.sleep(self.conditions.longest)
        if self.is_cut(_reverse(link)):
            raise PeerUnavailable(f"no way from {target} to {source}")

    # ---------------------------------------------------------------- used by faults

    def cut(self, links: Iterable[Link]) -> None:
        """Cut links. Cuts are counted: a link cut twice must be restored twice."""
        for link in links:
            self._cut[link] = self._cut.get(link, 0) + 1
            self.events.link_cut(link)

    def cut_permanently(self, links: Iterable[Link]) -> None:
        """Cut links permanently."""
        for link in links:
            self._cut_permanently[link] = None
            self.events.link_cut(link)

    def restore_links(self, links: Iterable[Link]) -> None:
        """Undo one ``cut`` of each link."""
        for link in links:
            left = self._cut.get(link, 0) - 1
            if left > 0:
                self._cut[link] = left
            elif link in self._cut:
                del self._cut[link]
                self._link_restored(link)

    def restore_all(self) -> None:
        """Undo all cuts except the permanent ones, and discard all held messages."""
        self.held.clear()
        links, self._cut = list(self._cut), {}
        for link in links:
            self._link_restored(link)

    def _link_restored(self, link: Link) -> None:
        if not self.is_cut(link):
            self.events.link_restored(link)
            self._connect(link)

    # ---------------------------------------------------------------- held messages

    def _hold(self, link: Link, message: Message) -> bool:
        """Keep a message for a later release, if a ``hold`` or a ``duplicate`` fault selects it.

        Return True if it is held back, and False if it should also be sent now.
        """
        kind = MESSAGE_KINDS[type(message)]
        source, target = link
        if target not in self._receivers:
            return False
        is_held = self.held.holds(link, kind)
        if is_held or self.held.copies(link, kind):
            # An introduction identifies one process of a member, which may have restarted by the release.
            sender, addressee = self._introductions[source], self._introductions[target]
            self.held.keep(link, kind, message.term, partial(self._arrive_late, message, sender, addressee))
        if is_held:
            self.counts["held"] += 1
            self.events.lost(message, "held")
        return is_held

    def _arrive_late(self, message: Message, sender: Introduction, addressee: Introduction) -> None:
        """Deliver a released message, which the process ``sender`` had sent to the process ``addressee``."""
        link = (message.source, message.target)
        was_wiped = self._introductions[message.target].storage_id != addressee.storage_id
        if message.target not in self._receivers or was_wiped:
            return  # the sender's handshake would not have accepted a wiped member
        if self._open_stream(link, sender):
            self.counts["released"] += 1
            # Record the arrival, so that the target may reply even if the sender is not its peer.
            self._last_arrival[link] = max(self._loop.now, self._last_arrival.get(link, 0.0))
            self.events.released(message, addressee)
            self._deliver(link, encode_message(message), message)

    async def _await_release[T](
        self, link: Link, kind: str, deliver: Callable[[], None], reply: asyncio.Future[T]
    ) -> T:
        """Hold a request or a reply until its release calls ``deliver``, which resolves ``reply``."""
        self.counts["held"] += 1
        self.events.call_held(link, STALL_SECONDS)
        self.held.keep(link, kind, term=0, deliver=deliver)
        try:
            async with asyncio.timeout(STALL_SECONDS):
                return await reply
        except TimeoutError:
            source, target = link
            raise PeerUnavailable(f"no progress from {source} to {target} for {STALL_SECONDS} s") from None

    def _serve_late[T](self, serve: Callable[[], Awaitable[T]], reply: asyncio.Future[T]) -> None:
        """Execute a released request, even if its sender has given up or crashed."""

        async def run() -> None:
            with suppress(RaftKvError):  # the sender times out
                _resolve(reply, await serve())

        self.counts["released"] += 1
        self._late_requests.append(self._loop.create_task(run()))

    # ---------------------------------------------------------------- delivery

    def _transmit(self, link: Link, frame: bytes, message: Message) -> None:
        """Schedule a frame's arrival after a random delay. Without reordering, it overtakes no other."""
        conditions = self.conditions
        delay = conditions.shortest
        if conditions.longest > conditions.shortest:
            delay += self._random.random() * (conditions.longest - conditions.shortest)
        arrival = self._loop.now + delay
        if not conditions.reordering:
            arrival = max(arrival, self._last_arrival.get(link, 0.0))
        self._last_arrival[link] = arrival
        source, _target = link
        self._loop.call_world_at(arrival, self._arrive, link, frame, message, self._introductions[source])

    def _open_stream(self, link: Link, sender: Introduction) -> bool:
        """Return whether the link accepts messages of the process ``sender``, after a handshake if needed.

        A link has one stream, which belongs to the newest process of its source that has connected. In the
        handshake each end checks the other's storage id, and refuses a member whose disk was wiped.
        """
        source, target = link
        known = self._streams.get(link)
        if known is not None and known.started >= sender.started:
            return known == sender  # otherwise a later incarnation has replaced the stream
        receiver = self._receivers[target]
        refusal = receiver.handshake.check_storage(source, sender.storage_id)  # a reason, or ""
        is_sender_running = source in self._receivers and sender == self._introductions[source]
        if is_sender_running:  # only then does the other half of the handshake take place
            handshake = self._receivers[source].handshake
            handshake.refused_by(target, Refusal(refusal, is_wrong_storage=True) if refusal else None)
            # The receiver learns which storage id the sender expects of it. Then the sender checks that id.
            receiver.handshake.expected_storage(handshake.recorded_storage(target))
            refusal = refusal or handshake.check_storage(target, self._introductions[target].storage_id)
        if refusal:
            self.counts["refused"] += 1
            return False
        self._streams[link] = sender
        receiver.stream_opened(source, sender)
        return True

    def _arrive(self, link: Link, frame: bytes, message: Message, sender: Introduction) -> None:
        """Deliver a frame at the end of its delay, unless the link or its target has failed meanwhile."""
        _source, target = link
        receiver = self._receivers.get(target)
        if receiver is None or self.is_cut(link):
            self.events.lost(message, "member is down" if receiver is None else "unreachable")
            self._lose(link)
            return
        if not self._open_stream(link, sender):
            self.events.lost(message, "handshake failed")
            return
        self._deliver(link, frame, message)

    def _deliver(self, link: Link, frame: bytes, message: Message) -> None:
        """Hand a frame to its target, after reporting it to the run's digest and the listeners."""
        self.counts["arrived"] += 1
        source, target = link
        self._on_frame(source, target, frame)
        self.events.arrived(message)
        self._receivers[target].receive(decode_message(frame))

    def _lose(self, link: Link) -> None:
        """Drop a message, and notify its sender once per outage."""
        self.counts["cut off"] += 1
        if link not in self._down:
            self._down[link] = None
            self._notify_later(link, PeerEvent.UNREACHABLE, RECONNECT_SECONDS)

    def _connection_refused(self, link: Link) -> None:
        _source, target = link
        if target not in self._receivers and not self.is_cut(link) and not self.is_cut(_reverse(link)):
            self._notify(link, PeerEvent.GONE)

    def _connect(self, link: Link) -> None:
        self._loop.call_world_at(self._loop.now + RECONNECT_SECONDS, self._connected, link)

    def _connected(self, link: Link) -> None:
        """End a link's outage and notify its source, if the target can be reached and accepts the source."""
        source, target = link
        if self.is_cut(link) or target not in self._receivers:
            return
        if source not in self._receivers or self._open_stream(link, self._introductions[source]):
            self._down.pop(link, None)
            self._notify_later(link, PeerEvent.CONNECTED, delay=0.0)

    def _notify_later(self, link: Link, event: PeerEvent, delay: float) -> None:
        self._loop.call_world_at(self._loop.now + delay, self._notify, link, event)

    def _notify(self, link: Link, event: PeerEvent) -> None:
        source, peer = link
        if (receiver := self._receivers.get(source)) is not None and peer in self._peers.get(source, ()):
            receiver.peer_event(peer, event)


def _resolve[T](future: asyncio.Future[T], value: T) -> None:
    if not future.done():
        future.set_result(value)


async def _nobody_serves(member: int, index: int, term: int, offset: int) -> SnapshotChunk | None:
    raise PeerUnavailable(f"member {member} serves nothing")


async def _nobody_answers(member: int, question: bytes) -> bytes:
    raise PeerUnavailable(f"member {member} answers nothing")


class SimTransport:
    """One member's ``Transport`` on the simulated network."""

    def __init__(self, member: int, network: SimNetwork) -> None:
        self._member = member
        self._network = network

    def start(self, receiver: Receiver) -> None:
        """Start delivering messages to ``receiver``."""
        self._network.attach(self._member, receiver)

    def set_peers(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Connect to the given peers. Their URLs are ignored."""
        self._network.set_peers(self._member, tuple(peers))

    def send(self, messages: Sequence[Message]) -> None:
        """Send messages without waiting."""
        for message in messages:
            self._network.send(self._member, message)

    async def fetch_snapshot(self, peer: int, index: int, term: int, offset: int) -> SnapshotChunk:
        """Fetch one snapshot chunk from a peer."""
        return await self._network.fetch((self._member, peer), index, term, offset)

    def has_stream_from(self, peer: int) -> bool:
        """Return whether a stream from this peer is open."""
        return self._network.has_stream((peer, self._member))

    def connection(self, peer: int) -> Connection | None:
        """Describe the connection to a peer, or return None if it is down."""
        return self._network.connection((self._member, peer))

    async def call(self, peer: int, question: bytes, seconds: float) -> bytes:
        """Send a peer RPC. Raises PeerUnavailable if it fails or times out."""
        try:
            async with asyncio.timeout(seconds):
                return await self._network.call((self._member, peer), question)
        except TimeoutError:
            raise PeerUnavailable(f"no answer of {peer} within {seconds} s") from None

    async def close(self) -> None:
        """Disconnect from the network."""
        self._network.detach(self._member)

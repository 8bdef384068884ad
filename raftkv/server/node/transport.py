"""The interface between a node and the network.

It has two implementations: ``raftkv.server.peer`` and the simulator's network. Raft needs little from either.
A message may be lost, delayed or duplicated, but it is never altered, and messages on one unbroken stream
arrive in the order in which they were sent.
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import NamedTuple, Protocol

from raftkv.raft.messages import Message
from raftkv.raft.types import PeerEvent

REJOIN = (
    "To join the running cluster without the data, use raftkv member remove and raftkv member add, then "
    "start with an empty data directory and --initial-cluster-state existing. If the cluster has no quorum, "
    "first start one of its members with --force-new-cluster"
)
"""The advice at the end of every refusal of a data directory."""


class SnapshotChunk(NamedTuple):
    """A chunk of a snapshot file: ``data`` starts at byte ``offset``.

    ``size`` (bytes) and ``checksum`` describe the whole file. They distinguish it from any other file,
    including another member's snapshot of the same index.
    """

    size: int
    checksum: bytes
    offset: int
    data: bytes


class Connection(NamedTuple):
    """An open stream to a peer: when it was opened (event-loop time), and the peer's feature level."""

    since: float
    level: int


class Introduction(NamedTuple):
    """A member's description of itself when it opens a stream.

    ``storage_id`` identifies its WAL and ``started`` its process. ``last_index`` is the end of its log when
    that process started.
    """

    storage_id: int
    started: int
    last_index: int


class Refusal(NamedTuple):
    """A peer's rejection of this member's storage id, or else of its cluster id."""

    reason: str
    is_wrong_storage: bool


class Handshake(Protocol):
    """The checks that a node makes when a stream is opened. No method blocks or raises."""

    introduction: Introduction

    def check_storage(self, peer: int, storage_id: int) -> str:
        """Return the reason to reject streams to and from a peer with this storage id; "" to accept them."""

    def recorded_storage(self, member: int) -> int:
        """Return the storage id that this member has recorded for ``member``; 0 if it has none."""

    def expected_storage(self, storage_id: int, other_cluster: int = 0) -> None:
        """Report the storage id that a connecting peer expects of this member; 0 if it has recorded none.

        ``other_cluster`` is the peer's cluster id, if it is not this member's.
        """

    def refused_by(self, peer: int, refusal: Refusal | None) -> None:
        """Report the result of an attempt to open a stream to a peer: None for any but a ``Refusal``."""


class PeerAccess(Enum):
    """The access that a node grants to a peer."""

    MEMBER = "member"
    """A member, or one that is being removed. Its messages, RPCs and snapshot fetches are accepted."""

    REMOTE = "guest"
    """A peer that a stale configuration may lack, or a removed one that must learn of its removal.

    Only its Raft messages are accepted. The name is etcd's.
    """

    REJECTED = "stranger"
    """Nothing is accepted from this peer."""


class Receiver(Protocol):
    """The node as a transport sees it. Methods that are not coroutines must neither block nor raise.

    The transport calls these methods from event-loop callbacks, never while one of its own methods is being
    called. The node may therefore send messages while it handles one.
    """

    @property
    def handshake(self) -> Handshake:
        """The checks to make when a stream is opened."""

    def stream_opened(self, peer: int, introduction: Introduction) -> None:
        """Report a new stream from a peer. No message of an earlier stream is delivered after this."""

    def receive(self, message: Message) -> None:
        """Deliver a message to this member. The transport has checked that its source is the sender."""

    def peer_event(self, peer: int, event: PeerEvent) -> None:
        """Report a hint about a peer: it is connected, or messages or a snapshot for it were lost."""

    def peer_access(self, peer: int) -> PeerAccess:
        """Return the access that ``peer`` has now."""

    async def serve_snapshot(self, index: int, term: int, offset: int) -> SnapshotChunk | None:
        """Return a chunk of this member's snapshot at ``index`` and ``term``; None if it has no such chunk.

        On None the transport replies "gone" and reports ``SNAPSHOT_FAILED`` for the requesting peer. The call
        is rate-limited, so that serving snapshots does not slow down other work.
        """

    async def serve_rpc(self, request: bytes) -> bytes:
        """Return the encoded response to a peer's RPC. Errors are encoded as responses too."""


class Transport(Protocol):
    """Carries Raft messages, RPCs and snapshot chunks to the other members."""

    def start(self, receiver: Receiver) -> None:
        """Start delivering incoming messages and connecting to the peers. Called once."""

    def set_peers(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Replace the set of peers: a mapping from member id to peer URLs, without this member.

        A peer that is no longer in the mapping is disconnected and its queued messages are dropped. A peer
        whose URLs changed is reconnected. Other connections are not affected.

        Any peer with an open stream to this member is reachable too. A lagging member must be able to reply
        to a leader it does not know yet (thesis §4.1), and a removed member must learn of its removal
        (§4.2.3).
        """

    def send(self, messages: Sequence[Message]) -> None:
        """Queue messages for their targets, in order. Never blocks or raises.

        A message is dropped if its target is not a peer, if no stream to the target is open, or if the
        target's queue is full. The last two cases are reported as ``UNREACHABLE``.
        """

    async def fetch_snapshot(self, peer: int, index: int, term: int, offset: int) -> SnapshotChunk:
        """Fetch a chunk of at least one byte from a peer's snapshot file.

        Raises PeerUnavailable (retry later) or SnapshotGone (the peer has no such file, or it ends before
        ``offset``).
        """

    def has_stream_from(self, peer: int) -> bool:
        """Return whether a stream from this peer is open. The number of such streams is bounded."""

    def connection(self, peer: int) -> Connection | None:
        """Return the state of the stream to a peer; None if no stream is open."""

    async def call(self, peer: int, request: bytes, seconds: float) -> bytes:
        """Send an RPC to a peer and return its response.

        Raises PeerUnavailable on failure or after ``seconds``. The peer may then have executed the request.
        """

    async def close(self) -> None:
        """Close all streams, cancel all tasks and drop queued messages. May be called twice."""

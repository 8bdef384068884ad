"""A member's view of its peers: their addresses, and whose messages it accepts.

Addresses are learned when a configuration entry is appended, not when it is applied. The second voter of a
cluster must reply before its own addition can commit (thesis §4.1), so the leader has to reach it
immediately. A removed member stays reachable until it has learned of its removal.

Messages from an unknown sender are accepted only while this member's configuration may be out of date. Asking
the known members about the sender would fail just when it matters, because they may all have been replaced.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from raftkv.raft import NO_NODE, Consensus, Entry, EntryKind, Message, Status, decode_configuration
from raftkv.raft.messages import ForwardProposals, PreVoteReply, TimeoutNow
from raftkv.server.node.context import NodeContext
from raftkv.server.node.peer_gate import PeerGate
from raftkv.server.node.transport import PeerAccess, Transport
from raftkv.server.state.commands import is_command
from raftkv.server.state.membership import MemberChange, MemberInfo, decode_context
from raftkv.trace import PeerRefused

STALE_AFTER_TIMEOUTS: Final = 3
"""Election timeouts without a leader after which a member assumes that its configuration is stale.

From then on it accepts messages from unknown peers, and leads even if it cannot write.
"""

MAX_LOGGED_PEERS: Final = 64
"""Non-members whose forwarded proposals are logged; further ones are dropped silently."""


class AddressBook:
    """Peer URLs by member id. A removed member's URLs are kept, because the removal may be rolled back."""

    def __init__(self, members: Iterable[MemberInfo], entries: Sequence[Entry]) -> None:
        """Start with the URLs in ``members`` and ``entries``. Raises as ``learn_from`` does."""
        self._urls: dict[int, tuple[str, ...]] = {}
        self.learn(members)
        self.learn_from(entries)

    def learn(self, members: Iterable[MemberInfo]) -> None:
        """Record the peer URLs of ``members``."""
        self._urls.update((member.id, member.peer_urls) for member in members if member.peer_urls)

    def learn_from(self, entries: Sequence[Entry]) -> None:
        """Record the peer URLs in the configuration entries among ``entries``, which may be uncommitted.

        Raises FormatTooNew or PeerProtocolError: a member cannot continue past an entry that it cannot
        decode.
        """
        for entry in entries:
            if entry.kind == EntryKind.CONFIGURATION:
                context = decode_context(decode_configuration(entry.data)[1])
                self.learn([context.member] if isinstance(context, MemberChange) else context)

    def peers(self, status: Status) -> Mapping[int, tuple[str, ...]]:
        """Return the URLs of the other members, and of removed ones that this leader still sends to."""
        wanted = dict.fromkeys((*status.configuration.members, *status.peers))
        return {
            member: self._urls[member]
            for member in wanted
            if member != status.node_id and member in self._urls
        }


class PeerAdmission:
    """Decides which peers' messages to accept.

    The local configuration comes from the log and may be stale, so an unknown peer is not always rejected. A
    leader that was added recently carries the very entry that adds it, and may need this member's vote
    (thesis §4.1). A member that has a leader will get that entry from it, and needs no other unknown peer.
    """

    def __init__(self, core: Consensus, election_ticks: int) -> None:
        self._core = core
        self._stale_after_ticks = STALE_AFTER_TIMEOUTS * election_ticks
        self._leaderless_ticks = 0
        self.learn(core.status())

    def learn(self, status: Status) -> None:
        """Update the set of members, including those that are being removed."""
        self._members = frozenset((*status.configuration.members, *status.peers))

    def tick(self) -> None:
        """Count the ticks without a leader."""
        self._leaderless_ticks = 0 if self._core.leader != NO_NODE else self._leaderless_ticks + 1

    @property
    def is_stale(self) -> bool:
        """Whether this member has been without a leader for ``STALE_AFTER_TIMEOUTS``."""
        return self._leaderless_ticks >= self._stale_after_ticks

    def access(self, peer: int) -> PeerAccess:
        """Return the access that ``peer`` has now."""
        if peer in self._members:
            return PeerAccess.MEMBER
        status = self._core.status()
        self.learn(status)  # it may have been added since the last update
        if peer in self._members:
            return PeerAccess.MEMBER
        return PeerAccess.REMOTE if self._may_need(peer, status) else PeerAccess.REJECTED

    def _may_need(self, peer: int, status: Status) -> bool:
        voters, _, removed = status.configuration
        if not voters or peer in removed:
            return True  # a joining member knows no peers; a removed peer must learn of it (§4.2.3)
        if voters == (status.node_id,):
            return False  # no member can have been added without the only voter
        return peer == status.leader or self.is_stale


class Peers:
    """Keeps the transport connected to the current members, and checks what arrives from peers.

    ``members()`` returns the members according to the log.
    """

    def __init__(
        self,
        context: NodeContext,
        transport: Transport,
        gate: PeerGate,
        addresses: AddressBook,
        *,
        members: Callable[[], Iterable[MemberInfo]],
        can_write: Callable[[], bool],
    ) -> None:
        self.gate = gate
        self.addresses = addresses
        self.urls: Mapping[int, Sequence[str]] = {}
        """The peers that the transport connects to."""
        self._core = context.core
        self._transport = transport
        self._members = members
        self._can_write = can_write
        self._emit = context.emit
        self._admission = PeerAdmission(context.core, context.config.election_ticks)
        self._logged: set[int] = set()

    def connect(self) -> None:
        """Connect to the peers that the core sends to, as soon as an entry names them (thesis §4.1)."""
        status = self._core.status()
        self._admission.learn(status)
        urls = self.addresses.peers(status)
        if urls != self.urls:
            self.urls = urls
            self._transport.set_peers(urls)

    def configuration_changed(self) -> None:
        """Reconnect after a configuration change, or restore the earlier URLs after its rollback."""
        self.addresses.learn(self._members())
        self.connect()

    def tick(self) -> None:
        """Advance by one heartbeat interval. Raises MemberRefused if this member must stop."""
        self._admission.tick()
        self.gate.tick()

    def access(self, peer: int) -> PeerAccess:
        """Return the access that ``peer`` has now."""
        return PeerAccess.REJECTED if self.gate.is_replaced(peer) else self._admission.access(peer)

    def admits(self, message: Message) -> bool:
        """Return whether the core may get a message. Its sender may have lost access since it connected.

        A member that cannot write declines leadership, unless nobody else has won an election for long.
        """
        if self.access(message.source) is PeerAccess.REJECTED or not self.gate.admits(message):
            return False
        kind = type(message)
        if kind is TimeoutNow or (kind is PreVoteReply and not self._admission.is_stale):
            return self._can_write()
        return True

    def filter_proposals(self, message: ForwardProposals, *, drop_all: bool) -> ForwardProposals:
        """Return a message with only those forwarded proposals that may enter the log.

        A command names the user who issued it, so only members are trusted: they have authenticated their
        clients, and a leader knows all members. An unknown command would stop every member that applies it.
        """
        source = message.source
        if self.access(source) is not PeerAccess.MEMBER:
            if source not in self._logged and len(self._logged) < MAX_LOGGED_PEERS:
                self._logged.add(source)
                self._emit(PeerRefused(source, "it forwards proposals but is not a known member"))
            return message._replace(commands=())
        if drop_all:
            return message._replace(commands=())
        commands = tuple(data for data in message.commands if is_command(data))
        if dropped := len(message.commands) - len(commands):
            self._emit(PeerRefused(source, f"it forwarded {dropped} proposals that are not known commands"))
        return message._replace(commands=commands)

"""A member's view of its peers: their addresses, and whose messages it accepts.

Addresses are learned when a configuration entry is appended, not when it is applied. The second voter of a
cluster must reply before its own addition can commit (thesis §4.1), so the leader has to reach it
immediately. A removed member stays reachable until it has learned of its removal.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from raftkv.raft import NO_NODE, Consensus, Entry, EntryKind, Status, decode_configuration
from raftkv.server.node.transport import PeerAccess
from raftkv.server.state.membership import MemberChange, MemberInfo, decode_context
from raftkv.trace import Emit, PeerRefused

STALE_AFTER_TIMEOUTS: Final = 3
"""Election timeouts without a leader after which a member assumes that its configuration is stale.

From then on it accepts messages from unknown peers.
"""

MAX_LOGGED_PEERS: Final = 64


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

    def __init__(self, core: Consensus, election_ticks: int, emit: Emit) -> None:
        self._core = core
        self._stale_after_ticks = STALE_AFTER_TIMEOUTS * election_ticks
        self._emit = emit
        self._leaderless_ticks = 0
        self._logged: set[int] = set()
        self.learn(core.status())

    def learn(self, status: Status) -> None:
        """Update the set of members, including those that are being removed."""
        self._members = frozenset((*status.configuration.members, *status.peers))

    def tick(self) -> None:
        """Count the ticks without a leader."""
        self._leaderless_ticks = 0 if self._core.leader != NO_NODE else self._leaderless_ticks + 1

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
        return peer == status.leader or self._leaderless_ticks >= self._stale_after_ticks

    def log_refused_proposals(self, peer: int) -> None:
        """Log, once per peer, that a non-member forwarded proposals."""
        if peer not in self._logged and len(self._logged) < MAX_LOGGED_PEERS:
            self._logged.add(peer)
            self._emit(PeerRefused(peer, "it forwards proposals but is not a known member"))

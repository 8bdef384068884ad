"""A member's view of its peers: their addresses, and whose messages it accepts.

Addresses are learned when a configuration entry is appended, not when it is applied. The second voter of a
cluster must reply before its own addition can commit (thesis §4.1), so the leader has to reach it
immediately. A removed member stays reachable until it has learned of its removal.
"""

from collections.abc import Iterable, Mapping, Sequence

from raftkv.raft import Entry, EntryKind, Status, decode_configuration
from raftkv.server.state.membership import MemberChange, MemberInfo, decode_context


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

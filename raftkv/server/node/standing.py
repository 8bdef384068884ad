"""From whom a member takes what: its list of the members comes from its log, and may be old.

So it can't refuse all whom it does not know: a leader that was added meanwhile brings the very entry that
says so, and may need this member's vote (thesis §4.1). But who hears a leader gets that entry from it, and
needs nobody else.
"""

from typing import Final

from raftkv.raft import NO_NODE, Consensus, Status
from raftkv.server.node.transport import Standing
from raftkv.trace import Emit, PeerRefused

PATIENCE: Final = 3
"""Election timeouts without a leader after which a member assumes that its configuration is stale.

From then on it accepts messages from unknown peers.
"""

MAX_TOLD: Final = 64


class Standings:
    """Decides which peers' messages to accept.

    The local configuration comes from the log and may be stale, so an unknown peer is not always rejected. A
    leader that was added recently carries the very entry that adds it, and may need this member's vote
    (thesis §4.1). A member that has a leader will get that entry from it, and needs no other unknown peer.
    """

    def __init__(self, core: Consensus, election_ticks: int, emit: Emit) -> None:
        self._core = core
        self._patience = PATIENCE * election_ticks
        self._emit = emit
        self._alone = 0
        self._told: set[int] = set()
        self.learn(core.status())

    def learn(self, status: Status) -> None:
        """Update the set of members, including those that are being removed."""
        self._members = frozenset((*status.configuration.members, *status.peers))

    def tick(self) -> None:
        """Count the ticks without a leader."""
        self._alone = 0 if self._core.leader != NO_NODE else self._alone + 1

    def of(self, peer: int) -> Standing:
        """Return the access that ``peer`` has now."""
        if peer in self._members:
            return Standing.MEMBER
        status = self._core.status()
        self.learn(status)  # it may have been added since the last update
        if peer in self._members:
            return Standing.MEMBER
        return Standing.GUEST if self._may_need(peer, status) else Standing.STRANGER

    def _may_need(self, peer: int, status: Status) -> bool:
        voters, _, removed = status.configuration
        if not voters or peer in removed:
            return True  # a joining member knows no peers; a removed peer must learn of it (§4.2.3)
        if voters == (status.node_id,):
            return False  # no member can have been added without the only voter
        return peer == status.leader or self._alone >= self._patience

    def refuse_commands(self, peer: int) -> None:
        """Log, once per peer, that a non-member forwarded proposals."""
        if peer not in self._told and len(self._told) < MAX_TOLD:
            self._told.add(peer)
            self._emit(PeerRefused(peer, "it forwards proposals but is not a known member"))

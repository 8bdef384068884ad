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
"""Election time-outs without a leader after which a member takes its list for old: the members that it
knows have had their chance."""

MAX_TOLD: Final = 64


class Standings:
    """What one member makes of the others. ``election_ticks``: ticks in an election time-out."""

    def __init__(self, core: Consensus, election_ticks: int, emit: Emit) -> None:
        self._core = core
        self._patience = PATIENCE * election_ticks
        self._emit = emit
        self._alone = 0  # ticks without a leader
        self._told: set[int] = set()
        self.learn(core.status())

    def learn(self, status: Status) -> None:
        """Take over who is a member, or being removed, by the log."""
        self._members = frozenset((*status.configuration.members, *status.peers))

    def tick(self) -> None:
        """Take note that a heartbeat interval has passed."""
        self._alone = 0 if self._core.leader != NO_NODE else self._alone + 1

    def of(self, peer: int) -> Standing:
        """Return what ``peer`` is to this member now."""
        if peer in self._members:
            return Standing.MEMBER
        status = self._core.status()
        self.learn(status)  # it may have been added this very moment
        if peer in self._members:
            return Standing.MEMBER
        return Standing.GUEST if self._may_need(peer, status) else Standing.STRANGER

    def _may_need(self, peer: int, status: Status) -> bool:
        voters, _, removed = status.configuration
        if not voters or peer in removed:
            return True  # this member joins, and knows nobody yet; or the peer has to be told (§4.2.3)
        if voters == (status.node_id,):
            return False  # nobody was added without this member's vote
        return peer == status.leader or self._alone >= self._patience

    def refuse_commands(self, peer: int) -> None:
        """Tell once that ``peer`` wants something replicated, and is no member."""
        if peer not in self._told and len(self._told) < MAX_TOLD:
            self._told.add(peer)
            self._emit(PeerRefused(peer, "it is no member known here, and forwards proposals"))

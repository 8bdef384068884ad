"""Checks of the peer handshake that detect a member with less data than it acknowledged.

Raft's safety rests on every member keeping its vote and its log (thesis §3.8). Operators break that in two
ways, and each stream begins with an ``Introduction`` that reveals them:

- **A wiped data directory** has a new storage id. The leader replicates the first id that it sees of each
  member, and every member refuses a peer that presents another one.
- **A rolled-back data directory** keeps its id. So the leader treats every restart of a peer as a reason to
  forget what that peer acknowledged, and finds the end of its log again.

A member that a majority of the voters refuse can never take part, and stops.
"""

from raftkv.errors import MemberRefused
from raftkv.raft import NO_NODE, Consensus, EntryKind, PeerEvent
from raftkv.raft.quorum import is_majority
from raftkv.server.node.transport import Introduction
from raftkv.server.state.commands import storage_record_in
from raftkv.server.state.machine import Machine
from raftkv.trace import Emit, PeerLostEntries, PeerRefused

MAX_INTRODUCTIONS = 256
"""Introductions kept; beyond this, those of peers that are not members are dropped."""

REPLACE_MEMBER = (
    "Put its own data directory back, or replace the member: raftkv member remove, raftkv member add, "
    "then start it with an empty data directory and --initial-cluster-state existing"
)


class PeerGate:
    """Tracks the storage ids and restarts of a member's peers; implements ``transport.Handshake``."""

    def __init__(self, introduction: Introduction, core: Consensus, machine: Machine, emit: Emit) -> None:
        self.introduction = introduction
        self.rejected: set[int] = set()
        """Peers whose stream was accepted before this member learned that their storage id is wrong."""
        self._member_id = core.status().node_id
        self._core = core
        self._machine = machine
        self._emit = emit
        self._peers: dict[int, Introduction] = {}
        self._restarted: dict[int, Introduction] = {}
        self._refusals: dict[int, str] = {}
        self._is_replaced = False

    # ---------------------------------------------------------------- for the transport

    def check_storage(self, peer: int, storage_id: int) -> str:
        """See ``Handshake``."""
        if self.recorded_storage(peer) not in (0, storage_id):
            return _wrong_storage(peer)
        self.rejected.discard(peer)
        return ""

    def recorded_storage(self, member: int) -> int:
        """See ``Handshake``. A record counts even if its entry is not known to be committed.

        The stored commit index lags, and after a restart there may be no leader to advance it.
        """
        applied = self._machine.storage_ids.of(member)
        if applied is not None:
            return applied
        status = self._core.status()
        first = max(status.applied_index + 1, status.log.first_index)
        if member not in status.configuration.members or first > status.log.last_index:
            return 0
        for entry in status.log.slice(first, status.log.last_index):
            record = storage_record_in(entry.data) if entry.kind == EntryKind.COMMAND else None
            if record is not None and record.member == member:
                return record.storage_id
        return 0

    def expected_storage(self, storage_id: int) -> None:
        """See ``Handshake``.

        A member without other voters connects to nobody, so nobody refuses it. If it is the wiped founder of
        a cluster that has grown since, only this can stop it from leading a second cluster.
        """
        if storage_id not in (0, self.introduction.storage_id):
            self._is_replaced |= set(self._core.status().configuration.voters) <= {self._member_id}

    def refused_by(self, peer: int, reason: str) -> None:
        """See ``Handshake``."""
        if reason:
            self._refusals[peer] = reason
        else:
            self._refusals.pop(peer, None)

    # ---------------------------------------------------------------- for the node

    def introduce(self, peer: int, introduction: Introduction) -> bool:
        """Record the introduction of a new stream; return whether the peer has restarted since its last one.

        An older release does not identify its process, so each of its streams counts as a restart.
        """
        if len(self._peers) >= MAX_INTRODUCTIONS:
            members = self._core.status().configuration.members
            self._peers = {known: one for known, one in self._peers.items() if known in members}
        before = self._peers.get(peer)
        self._peers[peer] = introduction
        restarted = before is not None and (before != introduction or not introduction.started)
        if restarted:
            self._restarted[peer] = introduction
        return restarted

    def storage_id_of(self, member: int) -> int:
        """Return the storage id that a member presented; 0 if it presented none."""
        introduction = self.introduction if member == self._member_id else self._peers.get(member)
        return 0 if introduction is None else introduction.storage_id

    def report_restarts(self) -> None:
        """Report restarted peers to the core. Call this before stepping messages from their new streams."""
        while self._restarted:
            peer, introduction = self._restarted.popitem()
            progress = self._core.status().peers.get(peer)
            if (
                progress is not None
                and introduction.started
                and introduction.last_index < progress.match_index
            ):
                self._emit(PeerLostEntries(peer, progress.match_index, introduction.last_index))
            self._core.report(peer, PeerEvent.RESTARTED)

    def tick(self) -> None:
        """Apply newly recorded ids to open streams. Raises MemberRefused if this member must stop."""
        recorded = self._machine.storage_ids.of
        for peer, introduction in list(self._peers.items()):
            if recorded(peer) not in (None, introduction.storage_id) and peer not in self.rejected:
                self.rejected.add(peer)
                self._emit(PeerRefused(peer, _wrong_storage(peer)))
        if self._is_replaced or recorded(self._member_id) not in (None, self.introduction.storage_id):
            raise MemberRefused(_wrong_storage(self._member_id))
        if self._refusals and self._core.leader == NO_NODE:
            self._check_refusals()

    def _check_refusals(self) -> None:
        voters = self._core.status().configuration.voters
        refusing = [voter for voter in voters if voter in self._refusals]
        if is_majority(voters, refusing):
            raise MemberRefused(
                f"{len(refusing)} of the {len(voters)} voters refuse this member. "
                f"{self._refusals[refusing[0]]}"
            )


def _wrong_storage(member: int) -> str:
    return (
        f"member {member:x} runs on another data directory than the one the cluster recorded for it, so it "
        f"may have lost votes and acknowledged writes. {REPLACE_MEMBER}"
    )

"""A leader's replication state for one peer: nextIndex, matchIndex and flow control.

See paper §5.3 and thesis §3.5 and §10.2.2. The three states are those of etcd's progress tracker:

- PROBE: the leader does not know where the logs match. It sends one AppendEntries at a time to find out.
- REPLICATE: the logs are believed to match up to ``next_index - 1``. The leader sends entries without waiting
  for replies (pipelining), up to ``MAX_IN_FLIGHT`` messages.
- SNAPSHOT: the peer needs entries that were compacted, and a snapshot is in flight. The leader sends no
  entries. The peer's reply may be lost, so at most one empty AppendEntries per tick checks on the snapshot.

``match_index`` is a fact about the peer's disk and never decreases. ``next_index`` is a guess, and is always
greater than ``match_index``. A new term of leadership, or a restart of the peer, gets a new ``Progress``.
"""

from collections import deque
from enum import StrEnum

from raftkv.raft.types import PeerStatus

MAX_IN_FLIGHT = 64
"""Maximum number of unacknowledged AppendEntries per peer. Further entries wait for a reply."""

MAX_APPEND_BYTES = 1024 * 1024
"""Maximum bytes of entry data per AppendEntries, ForwardProposals or batch of committed entries.

The rest goes in the next one. A single larger entry is sent on its own.
"""

MAX_APPEND_ENTRIES = 2048
"""Maximum number of entries per AppendEntries or ForwardProposals. The rest go in the next message.

The byte limit is not enough, because many tiny entries take long to process.
"""


class ProgressState(StrEnum):
    """The way a leader currently sends entries to a peer."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress:
    """A leader's replication state for one peer, during one term."""

    __slots__ = (
        "commit_sent",
        "confirmed_round",
        "in_flight",
        "match_index",
        "next_index",
        "probe_sent",
        "recently_active",
        "removal_index",
        "removal_ticks_left",
        "snapshot_ticks_left",
        "state",
    )

    def __init__(self, next_index: int) -> None:
        self.match_index = 0
        self.next_index = next_index
        self.state = ProgressState.PROBE
        self.probe_sent = False  # a probe is in flight; in SNAPSHOT, one was sent in this tick
        self.in_flight: deque[int] = deque()  # last index of each unacknowledged AppendEntries
        self.recently_active = False
        self.commit_sent = 0
        self.confirmed_round = 0
        self.snapshot_ticks_left = 0  # until the snapshot in flight times out
        self.removal_index = 0  # of the entry that removed the peer; 0 if it is a member
        self.removal_ticks_left = 0  # until a removed peer is dropped even without a reply

    def __repr__(self) -> str:
        return f"Progress({self.state} match={self.match_index} next={self.next_index})"

    @property
    def replicating(self) -> bool:
        """Whether entries may be sent without waiting for replies."""
        return self.state is ProgressState.REPLICATE

    @property
    def may_send(self) -> bool:
        """Whether flow control allows another AppendEntries with entries."""
        if self.state is ProgressState.PROBE:
            return not self.probe_sent
        return self.state is ProgressState.REPLICATE and len(self.in_flight) < MAX_IN_FLIGHT

    def sent(self, last_index: int) -> None:
        """Record that an AppendEntries with entries up to ``last_index`` was sent."""
        if self.state is ProgressState.REPLICATE:
            self.next_index = last_index + 1
            self.in_flight.append(last_index)
        else:
            self.probe_sent = True

    def acknowledged(self, index: int) -> bool:
        """Record that the peer has stored the log up to ``index``. Return whether matchIndex advanced.

        Replies can arrive late or out of order, so ``match_index`` never decreases.
        """
        if advanced := index > self.match_index:
            self.match_index = index
        if index >= self.next_index - 1:
            if self.state is not ProgressState.REPLICATE:
                self.state, self.probe_sent = ProgressState.REPLICATE, False
            self.next_index = index + 1
        while self.in_flight and self.in_flight[0] <= index:
            self.in_flight.popleft()
        return advanced

    def refused(self, prev_index: int, next_index: int) -> bool:
        """Handle a rejection of ``prev_index`` by probing at ``next_index``. Return False if it is stale."""
        if prev_index <= self.match_index or prev_index >= self.next_index:
            return False
        if self.state is ProgressState.SNAPSHOT:
            return False
        if self.state is ProgressState.PROBE and prev_index != self.next_index - 1:
            return False
        self.probe_from(next_index)
        return True

    def probe_from(self, next_index: int) -> None:
        """Return to the PROBE state, with ``next_index`` as the new guess."""
        self.state, self.probe_sent = ProgressState.PROBE, False
        self.next_index = max(next_index, self.match_index + 1)
        self.in_flight.clear()

    def snapshot_sent(self, index: int, timeout_ticks: int) -> None:
        """Wait at most ``timeout_ticks`` for the peer to install the snapshot that ends at ``index``."""
        self.state, self.probe_sent = ProgressState.SNAPSHOT, True  # no probe until the next tick
        self.next_index = index + 1
        self.in_flight.clear()
        self.snapshot_ticks_left = timeout_ticks

    def snapshot_timed_out(self) -> bool:
        """Count one tick for a snapshot in flight, and return whether it has timed out."""
        if self.state is not ProgressState.SNAPSHOT:
            return False
        self.probe_sent = False
        self.snapshot_ticks_left -= 1
        return self.snapshot_ticks_left <= 0

    def mark_removed(self, index: int, timeout_ticks: int) -> None:
        """Record that the entry at ``index`` removes the peer. Track it for ``timeout_ticks`` at most."""
        self.removal_index, self.removal_ticks_left = index, timeout_ticks

    def removal_timed_out(self) -> bool:
        """Count one tick for a removed peer, and return whether it should be dropped."""
        if not self.removal_index:
            return False
        self.removal_ticks_left -= 1
        return self.removal_ticks_left <= 0

    def status(self) -> PeerStatus:
        """Return the part of this state that ``Status`` exposes."""
        return PeerStatus(self.match_index, self.next_index, self.state, self.recently_active)

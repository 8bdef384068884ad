"""The basic types of Raft: roles, log entries, persistent state, configurations and snapshots.

They are immutable values, so they can be compared, serialized and printed. Terms, indexes and member ids
start at 1. Zero means "none": the position before the first entry, no vote, or no known leader.

Basic Raft needs only ``Role``, ``Entry``, ``HardState`` and ``Configuration``; skim the rest at first.
"""

from collections.abc import Mapping
from enum import Enum, IntEnum
from typing import NamedTuple, Protocol

NO_NODE = 0
"""The member id that means "no vote" or "no known leader" (null in the paper's Figure 2)."""


class Role(Enum):
    """The server states (paper §5.1, thesis §3.3), plus the pre-candidate of PreVote (thesis §9.6)."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class EntryKind(IntEnum):
    """The kind of a log entry: a client command, a cluster configuration, or a new leader's no-op."""

    COMMAND = 0
    CONFIGURATION = 1
    NOOP = 2


class Entry(NamedTuple):
    """One log entry. ``data`` is opaque, and is the same bytes in memory, on the wire and on disk."""

    term: int
    index: int  # type: ignore[assignment]  # the paper's name wins over tuple.index
    kind: int
    data: bytes


class HardState(NamedTuple):
    """currentTerm and votedFor, which must survive a crash (paper Figure 2, thesis §3.8).

    ``commit`` is only a hint. It lets a restarted member apply its log again without waiting for a leader.
    Safety does not depend on it, so it needs no fsync of its own and is stored along with other writes.
    """

    term: int = 0
    vote: int = NO_NODE
    commit: int = 0

    @property
    def term_and_vote(self) -> tuple[int, int]:
        """The part that safety depends on."""
        return self.term, self.vote


class Configuration(NamedTuple):
    """The cluster's membership (paper §6, thesis §4). Each tuple holds member ids in ascending order.

    Learners receive the log but do not vote. The id of a removed member is never used again.
    """

    voters: tuple[int, ...]
    learners: tuple[int, ...] = ()
    removed: tuple[int, ...] = ()

    @property
    def members(self) -> tuple[int, ...]:
        """The voters and the learners."""
        return self.voters + self.learners


class ChangeKind(Enum):
    """The operation of a single-server membership change (thesis §4.1)."""

    ADD_VOTER = "add-voter"
    ADD_LEARNER = "add-learner"
    PROMOTE = "promote"
    REMOVE = "remove"
    UPDATE = "update"


class Change(NamedTuple):
    """A membership change. UPDATE keeps every member's role and only carries a new context, such as a URL."""

    kind: ChangeKind
    member: int


class Snapshot(NamedTuple):
    """Snapshot metadata: the last included index and term, and the configuration at that index.

    The snapshot replaces the log up to ``index`` (paper §7, thesis §5.1). The core never sees its contents.
    """

    index: int  # type: ignore[assignment]  # the paper's name wins over tuple.index
    term: int
    configuration: Configuration


class LogView(Protocol):
    """A read-only view of a member's log, used to check invariants from outside the core."""

    @property
    def first_index(self) -> int:
        """Index of the first entry that has not been compacted."""

    @property
    def last_index(self) -> int:
        """Index of the last entry, 0 for an empty log."""

    def term(self, index: int) -> int | None:
        """Return the term of the entry at ``index``: 0 for index 0, None if there is no such entry."""

    def slice(self, low: int, high: int, max_bytes: int | None = None) -> list[Entry]:
        """Return entries ``low`` to ``high`` inclusive, up to ``max_bytes`` of data but at least one."""


class PeerStatus(NamedTuple):
    """A leader's replication state for one peer, including matchIndex and nextIndex."""

    match_index: int
    next_index: int
    state: str
    recently_active: bool


class Status(NamedTuple):
    """A member's observable state. It is enough to check every invariant without access to the core."""

    node_id: int
    role: Role
    term: int
    vote: int
    leader: int
    durable_term: int
    durable_vote: int
    durable_index: int
    commit_index: int
    applied_index: int
    log: LogView
    snapshot: Snapshot | None
    configuration: Configuration
    configuration_index: int
    transferee: int
    peers: Mapping[int, PeerStatus]
    election_timer: tuple[int, int] = (0, 0)
    """Ticks since the election timer was reset, and its timeout. Optional, and used only for display."""


class PeerEvent(Enum):
    """A hint from the transport about a peer. Raft's safety never depends on these hints."""

    UNREACHABLE = "unreachable"
    CONNECTED = "connected"
    SNAPSHOT_FAILED = "snapshot-failed"
    GONE = "gone"
    """The peer's process seems to have exited: both streams broke and nothing listens at its address."""
    RESTARTED = "restarted"
    """The peer restarted and may have lost entries that it acknowledged. No older message arrives later."""


class Part(Enum):
    """An optional feature beyond Figure 2. A core is tested only on the features that it declares."""

    PRE_VOTE = "pre-vote"
    CHECK_QUORUM = "check-quorum"
    PIPELINING = "pipelining"
    FAST_BACKUP = "fast-backup"
    FORWARDING = "forwarding"
    READ_INDEX = "read-index"
    LEASE_READS = "lease-reads"
    TRANSFER = "transfer"
    MEMBERSHIP = "membership"
    SNAPSHOTS = "snapshots"
    PEER_RESTARTS = "peer-restarts"

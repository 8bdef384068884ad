"""The messages of Raft. Each RPC of the paper is two one-way messages here: a request and a reply.

Every message has the member ids ``source`` and ``target``, and the sender's ``term``. The wire format is in
``raftkv.server.peer.codec``.

Figure 2 needs only ``RequestVote``, ``AppendEntries`` and their replies; skip the rest at first reading.
"""

from typing import NamedTuple

from raftkv.raft.types import Entry, Snapshot


class RequestPreVote(NamedTuple):
    """PreVote request: asks whether the receiver would vote for the sender (thesis §9.6).

    ``term`` is the sender's currentTerm + 1. Neither side changes its term or its vote.
    """

    source: int
    target: int
    term: int
    last_log_index: int
    last_log_term: int


class PreVoteReply(NamedTuple):
    """Reply to RequestPreVote. ``term`` is the requested term if granted, else the voter's currentTerm."""

    source: int
    target: int
    term: int
    granted: bool


class RequestVote(NamedTuple):
    """A candidate's request for a vote in ``term`` (paper §5.2, thesis §3.4).

    ``transfer`` means that the leader asked for this election, so a member may vote even though it has
    recently heard from that leader (thesis §4.2.3).
    """

    source: int
    target: int
    term: int
    last_log_index: int
    last_log_term: int
    transfer: bool = False


class RequestVoteReply(NamedTuple):
    """Reply to RequestVote. ``granted`` is the paper's voteGranted."""

    source: int
    target: int
    term: int
    granted: bool


class AppendEntries(NamedTuple):
    """A leader's request to append entries (paper §5.3, thesis §3.5).

    ``prev_index``, ``prev_term`` and ``commit`` are the paper's prevLogIndex, prevLogTerm and leaderCommit.
    """

    source: int
    target: int
    term: int
    prev_index: int
    prev_term: int
    entries: tuple[Entry, ...]
    commit: int


class AppendEntriesReply(NamedTuple):
    """Reply to AppendEntries. It carries an index because replies can be lost or reordered.

    On success, the sender's log matches the leader's up to ``index``, and those entries are on its disk. On
    failure, ``index`` is the rejected ``prev_index``, and (``hint_index``, ``hint_term``) is the last entry
    in the sender's log that could still match. The hint lets the leader move nextIndex back by whole terms
    (fast backup: end of paper §5.3 and thesis §3.5).
    """

    source: int
    target: int
    term: int
    success: bool
    index: int  # type: ignore[assignment]  # the paper's name wins over tuple.index
    hint_index: int = 0
    hint_term: int = 0


class Heartbeat(NamedTuple):
    """A leader's heartbeat. The paper uses an empty AppendEntries; as in etcd, this has no log check.

    ``round`` numbers the broadcasts, so that reads can wait for a majority to answer one (thesis §6.4).
    """

    source: int
    target: int
    term: int
    commit: int
    round: int


class HeartbeatReply(NamedTuple):
    """Reply to Heartbeat, echoing its ``round``."""

    source: int
    target: int
    term: int
    round: int


class InstallSnapshot(NamedTuple):
    """A leader's snapshot, for a follower that needs compacted entries (paper §7, thesis §5.1).

    The message holds only the metadata. The host transfers the file, and passes the message to the core once
    the file has arrived. The reply is an AppendEntriesReply with the snapshot's index.
    """

    source: int
    target: int
    term: int
    snapshot: Snapshot


class TimeoutNow(NamedTuple):
    """A leader's request that an up-to-date follower start an election immediately (thesis §3.10)."""

    source: int
    target: int
    term: int


class RemovedNotice(NamedTuple):
    """Notice that a committed change has removed the receiver, which must stop.

    This is not in the paper. It keeps a removed member from campaigning forever (see thesis §4.2.3).
    """

    source: int
    target: int
    term: int


class ForwardProposals(NamedTuple):
    """Commands that were proposed at a follower, forwarded to the leader (thesis §6.2)."""

    source: int
    target: int
    term: int
    commands: tuple[bytes, ...]


class ReadIndex(NamedTuple):
    """A follower's request for a read index (thesis §6.4). ``contexts`` identify the reads in the reply."""

    source: int
    target: int
    term: int
    contexts: tuple[int, ...]


class ReadIndexReply(NamedTuple):
    """Reply to ReadIndex: the reads in ``contexts`` may be served once ``index`` has been applied."""

    source: int
    target: int
    term: int
    contexts: tuple[int, ...]
    index: int  # type: ignore[assignment]  # the paper's name wins over tuple.index


Message = (
    RequestPreVote
    | PreVoteReply
    | RequestVote
    | RequestVoteReply
    | AppendEntries
    | AppendEntriesReply
    | Heartbeat
    | HeartbeatReply
    | ForwardProposals
    | ReadIndex
    | ReadIndexReply
    | InstallSnapshot
    | TimeoutNow
    | RemovedNotice
)

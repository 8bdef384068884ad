"""The interface between a consensus core and its host.

A core is a pure state machine. It has no files, sockets, tasks or threads. Time reaches it through ``tick``,
and randomness through an injected ``Random``. The host (the server, the simulator or a test) feeds it ticks,
messages and proposals, and after each one runs this loop::

    while (ready := core.ready()) is not None:
        send(ready.messages)
        store(ready.write)            # later: core.persisted(write.number); send(write.after)
        apply(ready.committed)        # then:  core.applied(last index)

The host builds a core for basic Raft as ``MyRaft(node_id, entries, hard_state, *, rng, election_ticks)``. The
manual's page on the core contract has the details.

**Storing.** Writes are stored in order and each one atomically, so a crash leaves a prefix of them. (Half of
a Write could leave a commit index next to entries that it does not refer to.) The host may store several
Writes with one fsync and acknowledge them with the last number.

The rest of this text concerns membership changes and snapshots, and can be skipped at first reading.

**Addressing.** The recipients of messages follow the log, not the state machine:

- A new member gets messages as soon as its configuration entry is appended. If it is the second voter, the
  entry cannot be committed without its reply.
- A removed member gets messages for as long as ``status().peers`` lists it.
- A sender outside our configuration still gets a reply. It may be the leader of a configuration that we have
  not received yet (thesis §4.1), or it may need to learn that it was removed (thesis §4.2.3).

The host therefore reads addresses from the configuration entries in ``Write.entries`` before it sends the
messages of that Ready. It keeps the addresses of removed members, and replies to an unknown member over the
connection on which its message arrived.

**Installing a snapshot** from the leader (paper §7, thesis §5.1) takes six steps:

1. The host receives the file under a temporary name, and then passes the ``InstallSnapshot`` to ``step``.
   Until then the core knows nothing of it, and every call is allowed.
2. If the core accepts the snapshot, the next Write has it in ``Write.snapshot``; otherwise the file is not
   needed. This is how the host learns that its state machine will be replaced. Entries from an earlier
   ``Ready.committed`` are older than the snapshot, so the host may apply or drop them.
3. The host stores the Write. It first publishes the file durably, and then stores the record that refers to
   it atomically with the Write's term, vote and entries. A crash before that leaves the old log.
4. The host loads the file and replaces its state machine.
5. It calls ``applied(snapshot.index)``.
6. Only then does it call ``persisted(write.number)`` and send ``write.after``, which holds the reply. The
   next ``ready`` may return entries that follow the snapshot.

Between steps 2 and 6, ``ready`` returns no committed entries, ``status`` already describes the log after the
snapshot, and reads may be released at indexes that are not applied yet. Every call is allowed except
``applied`` with a higher index and ``compacted`` with the new snapshot; ``compacted`` with an older snapshot
of the old state machine is ignored. If an even newer ``InstallSnapshot`` arrives, its Write follows and goes
through the same steps.

Later Writes, including votes, wait for step 6. A host should therefore do a slow load before step 2, so that
step 4 only swaps one state machine for another.
"""

from typing import ClassVar, Protocol

from raftkv.raft.messages import Message
from raftkv.raft.ready import Ready
from raftkv.raft.types import Change, Part, PeerEvent, Snapshot, Status


class Consensus(Protocol):
    """The interface of one member's consensus core."""

    parts: ClassVar[frozenset[Part]]
    """The features that this core implements beyond Figure 2."""

    @property
    def leader(self) -> int:
        """The id of the known leader, or NO_NODE. Cheaper than ``status().leader``."""

    @property
    def current_term(self) -> int:
        """The paper's currentTerm. Cheaper than ``status().term``."""

    def tick(self, intervals: int = 1) -> None:
        """Advance the election and heartbeat timers by one heartbeat interval.

        ``intervals`` is the number of intervals that really passed since the previous call. The timers ignore
        ticks missed during a stall, but a leader lease must count them. With lease reads on, the host checks
        its clock before each ``ready`` and calls ``tick`` first if an interval has passed (thesis §6.4.1).
        """

    def step(self, message: Message) -> None:
        """Process a message from a peer. Raises ``MemberRemoved`` if this member must stop permanently."""

    def propose(self, data: bytes) -> None:
        """Append a command to the log, or forward it to the leader.

        Raises ``NoLeader``, ``LeaderMoving`` or ``TooManyRequests``, in which case the command was certainly
        not appended. A normal return guarantees nothing: the command is committed only if it later appears in
        ``Ready.committed``.
        """

    def read_index(self, context: int) -> None:
        """Request an index at which a linearizable read can be served (paper §8, thesis §6.4).

        The result is a ``ReadState`` with this ``context`` in a later Ready. The request can be lost; retry
        it with a new context. Raises ``NoLeader``.
        """

    def propose_change(self, change: Change, context: bytes) -> None:
        """Append a membership change to the leader's log. ``context`` is opaque data for the state machine.

        Raises ``NotLeader``, ``LeaderMoving`` or ``ChangeRefused``. A change is refused while another one is
        uncommitted, before the leader has committed an entry of its term, if it reuses a removed id, or if it
        promotes a learner that has not caught up (thesis §4.1, §4.2.1).
        """

    def transfer_leadership(self, target: int) -> None:
        """Transfer leadership to a voter (thesis §3.10). The attempt is aborted after an election timeout.

        Repeating the call for the same target sends TimeoutNow again but does not extend the deadline. A
        different target gets a new deadline. A leader that loses its majority steps down even during a
        transfer. Raises ``NotLeader`` or ``BadTransferee``.
        """

    def report(self, peer: int, event: PeerEvent) -> None:
        """Process a hint from the transport about a peer. Any resulting messages come from ``ready``.

        UNREACHABLE means that messages to the peer were lost, and CONNECTED that it is reachable again.
        Neither affects a snapshot in flight.

        SNAPSHOT_FAILED means that the file of the last ``InstallSnapshot`` will not arrive. The leader sends
        a snapshot again one election timeout after the first such report; repeated reports are harmless.
        Success is not reported: the peer acknowledges it. That reply can be lost, so the leader also probes a
        peer that answers heartbeats. After ten election timeouts without a result it sends a snapshot again,
        possibly a newer one. A transport that is still sending the file drops that message.

        RESTARTED means that the peer has restarted and that no message from before the restart will follow. A
        leader with ``Part.PEER_RESTARTS`` resets the peer's matchIndex, because its disk may have been rolled
        back.
        """

    def ready(self) -> Ready | None:
        """Return the pending work, or None if there is none. May be called while Writes are in flight.

        The number of committed entries in one Ready is limited. The rest come with the next call.
        """

    def persisted(self, number: int) -> None:
        """Record that every Write up to ``number`` is on disk and that its snapshot, if any, is loaded."""

    def applied(self, index: int) -> None:
        """Record that the state machine has reached ``index``, by applying entries or loading a snapshot.

        This is the paper's lastApplied. It must never decrease.
        """

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        """Record that the host has a durable snapshot of its own state machine, and compact the log.

        The snapshot's configuration must be the one applied at its index, not the active one, which may be
        uncommitted. The host keeps the file until it has reported a newer one and no longer sends this one.

        Entries before ``first_index`` are discarded. ``first_index`` is at most ``snapshot.index + 1``; a
        lower value keeps entries for followers that are slightly behind.
        """

    def status(self) -> Status:
        """Return the member's observable state."""

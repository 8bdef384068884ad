"""Mutants of the node: its loop, proposals, reads, snapshots and lease timers, and its transport."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from raftkv.errors import ProposalDropped, RaftKvError
from raftkv.lab.mutants.families import (
    ANY,
    ELECTION_SAFETY,
    FRESH_READS,
    LEADER_COMPLETENESS,
    LEASES,
    LIVENESS,
    LOST_WRITE,
    QUORUM_DURABLE,
    SENT_IS_DURABLE,
    SNAPSHOT,
    STATE_MACHINE_SAFETY,
)
from raftkv.lab.mutants.mutant import Patch, bug, edit, insert, replace, returns
from raftkv.lab.sim.world.network import SimTransport
from raftkv.raft import Entry, EntryKind, Message, Role
from raftkv.raft.core import Raft
from raftkv.raft.reads import LeaderLease
from raftkv.server.node import writer
from raftkv.server.node.applier import Applier
from raftkv.server.node.clock import Clock
from raftkv.server.node.context import NodeContext
from raftkv.server.node.node import Node
from raftkv.server.node.proposals import Proposals, Waiter, Waiters
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.snapshots import installer
from raftkv.server.node.snapshots.snapshotter import Snapshotter
from raftkv.server.node.snapshots.store import SnapshotStore
from raftkv.server.node.tasks.lessor import LeaderCommand, Lessor
from raftkv.server.node.voting import VotingRule
from raftkv.server.node.writer import Writer
from raftkv.server.state.auth.store import MEMBER
from raftkv.server.state.commands import RequestId
from raftkv.server.state.machine import Machine


def waiter_by_index(patch: Patch) -> None:
    """Match results to proposals by log index, even if another entry was committed at that index."""
    submit, apply, resolve = Proposals.submit, Applier._apply, Waiters.resolve

    def submit_and_note_index(self: Proposals, waiter: Waiter) -> None:
        submit(self, waiter)
        status = self._core.status()
        if status.role is Role.LEADER and waiter.proposed:
            # Remember which proposal went to which log index, in an extra attribute of ``Waiters``.
            sequence_at = vars(self._waiters).setdefault("sequence_at", {})
            sequence_at[status.log.last_index] = waiter.sequence

    def note_entry_and_apply(self: Applier, entry: Entry) -> None:
        self._waiters.applied = entry  # type: ignore[attr-defined]
        apply(self, entry)

    def resolve_by_index(self: Waiters, applied: Any) -> None:
        # The bug: the result goes to the proposal that was made at this index, whichever entry is there now.
        entry = self.applied  # type: ignore[attr-defined]
        sequence = vars(self).get("sequence_at", {}).pop(entry.index, None)
        if entry.kind == EntryKind.COMMAND and sequence is not None:
            applied.request_id = RequestId(self._member_id, self._boot, sequence)
        resolve(self, applied)

    patch.set(Proposals, "submit", submit_and_note_index)
    patch.set(Applier, "_apply", note_entry_and_apply)
    patch.set(Waiters, "resolve", resolve_by_index)


def expiry_through_any_leader(patch: Patch) -> None:
    """Propose lease expiry like a client request, so that it is forwarded to the next leader."""
    wire = Node._wire_leader_duties

    def with_any_leader(self: Node, context: NodeContext) -> None:
        async def carry_through(command: LeaderCommand) -> None:
            with suppress(RaftKvError):
                await self._proposals.propose(command, MEMBER)

        def propose(command: LeaderCommand) -> None:
            asyncio.get_running_loop().create_task(carry_through(command))

        wire(self, context)
        # The bug: expiry now takes the path of client requests, which are forwarded to whoever leads.
        self.lessor._propose = propose

    patch.set(Node, "_wire_leader_duties", with_any_leader)


def one_link_holds_up_all(patch: Patch) -> None:
    """Send to peers sequentially, so that one blocked link holds up the messages to all of them."""
    send = SimTransport.send

    def in_turn(self: SimTransport, messages: Sequence[Message]) -> None:
        # All messages share one queue, in an extra attribute. It is sent only while none of the links is cut.
        waiting: list[Message] = self.__dict__.setdefault("waiting", [])
        waiting += messages
        peers = self._network._peers.get(self._member, ())
        if not any(self._network.is_cut((self._member, peer)) for peer in peers):
            send(self, waiting)
            waiting.clear()

    patch.set(SimTransport, "send", in_turn)


# fmt: off
MUTANTS = (
    bug("S1", "snapshot install discards newer entries",
        LEADER_COMPLETENESS + QUORUM_DURABLE + SENT_IS_DURABLE + STATE_MACHINE_SAFETY,
        edit(installer, "needs_file", "status.commit_index", "(status.snapshot or [0])[0]"),
        edit(installer, "needs_file", "status.log.term(snapshot.index) != snapshot.term", "True"),
        edit(Raft, "on_install_snapshot", "> self.commit_index", "> (self.snapshot or [0])[0]"),
        edit(Raft, "on_install_snapshot", "self.log.term(snapshot.index) == snapshot.term", "False")),
    bug("S4", "snapshot with a stale configuration",
        (*ELECTION_SAFETY, *QUORUM_DURABLE, "rule snapshot_is_committed_prefix"),
        edit(Applier, "_apply", "self.applied = ",
             "if not self.applied.configuration.voters: self.applied = ")),
    bug("A1", "applied index not stored atomically with the data",
        (*STATE_MACHINE_SAFETY, *SNAPSHOT, "recovered log"),
        insert(Snapshotter, "_dump", "await self._write(", "view.close()\nview = self._machine.view()")),
    bug("A5", "proposal answered with the result of another entry at its index",
        (*LOST_WRITE, "TypeError in KvService"), waiter_by_index,
        remark="If the result is of another request type, the service fails before a client sees it"),
    bug("A6", "timeout reported as a failure", (*LOST_WRITE, "call status"),
        edit(Waiters, "expire", "RequestTimedOut(", "ProposalDropped(", ProposalDropped=ProposalDropped)),
    bug("R4", "read before its index is applied", FRESH_READS,
        edit(ReadBarrier, "set_read_index", "(applied_index)", "(max(applied_index, state.index))")),
    bug("R5", "lease outlives a pause", FRESH_READS,
        edit(LeaderLease, "passed", "+= intervals", "+= 1"),
        edit(Clock, "catch_up", "self._config.lease_reads", "False")),
    bug("R10", "retry of a read discards the late answer", LIVENESS,
        edit(ReadBarrier, "set_read_index", "<= self._context", "== self._context")),
    bug("R11", "late read index serves reads that began after it was requested", FRESH_READS,
        edit(ReadBarrier, "set_read_index", "round_.context <=", "self._in_flight[0].context <=")),
    bug("M5", "removed leader does not step down", (*LIVENESS, "rule removed_leader_leaves"),
        returns(Raft, "leave_when_removed"), returns(Applier, "_stop_if_removed")),
    bug("Z1", "new leader expires leases too early", ("early", "lease expiry"),
        edit(Lessor, "_begin", "self._since = ", "self._since = -60.0 + ")),
    bug("Z2", "lease revoked by a deposed leader", ("early", "lease expiry", "lease checkpoint"),
        expiry_through_any_leader,
        edit(Machine, "_run_lease", "_may_expire(request, term)", "_may_expire(request, request.term)")),
    bug("Z4", "lease expires on one member only", (*SNAPSHOT, *LEASES, "KeyError in Leases"),
        insert(Lessor, "_expire", "self._expired[lease] = None",
               "if lease in self._leases: self._machine._revoke(lease)\nreturn True")),
    bug("Z6", "leader writes no lease checkpoint", ("lease checkpoint",),
        returns(Lessor, "_log_checkpoints")),
    bug("Z7", "slow network stops the countdown of leases", ("lease overdue",),
        edit(Lessor, "_extend_clock", "self._round_trip()", "0.0")),
    bug("S10", "half-applied entry continues after a snapshot install", ANY,
        edit(Applier, "install_snapshot", "self._applying = None", "pass")),
    bug("M9", "vote of any data directory is counted", ANY, returns(VotingRule, "counts", value=True)),
    bug("N2", "one blocked peer blocks messages to all", LIVENESS, one_link_holds_up_all,
        remark="This mutates the simulated transport; the real one has a unit test for the same bug"),
    bug("B8", "read joins the in-flight ReadIndex round", ANY,
        edit(ReadBarrier, "wait", "self._queued.append",
             "(self._in_flight[-1].reads if self._in_flight else self._queued).append")),
    bug("B9", "messages sent before the WAL write is durable", ANY,
        edit(Writer, "_write_next", "if item.write.after:", "if False:"),
        insert(Writer, "_write_next", "await self._save(",
               "for item in batch: self._send(item.write.after)")),
    bug("B10", "entries acknowledged on a full disk", ANY, returns(writer, "_acknowledges_log", value=False)),
    bug("B11", "request ids reused after a restart", ANY,
        insert(Waiters, "__init__", "self._member_id = ", "boot, started = 1, 0"),
        returns(Waiters, "stay_ahead_of")),
    bug("B12", "proposals not resubmitted to a new leader", ANY,
        returns(Proposals, "resubmit_all"), returns(Proposals, "resubmit_stale"),
        remark="Safe: the client gets a timeout, as with etcd, which never resubmits"),
    bug("B13", "old snapshots deleted before the new one is registered", ANY,
        replace(SnapshotStore, "kept_with", lambda _, ref: (ref,)),
        insert(SnapshotStore, "publish", "return ref", "await self._directory.keep([ref])")),
    bug("B14", "WAL deleted beyond the oldest snapshot", ANY,
        insert(Snapshotter, "_compact_log", "for step in later:",
               "for segment in self._wal._segments: segment.last_index = max(0, segment.last_index - 40)")),
    bug("V1", "rest of an apply batch dropped after yielding",
        (*STATE_MACHINE_SAFETY, *SNAPSHOT, *LOST_WRITE, "rule snapshot_is_committed_prefix", "liveness"),
        insert(Applier, "apply_backlog", "if applied:", "self.backlog.clear()")),
    bug("V3", "every snapshot chunk is the first one", (*SNAPSHOT, "liveness", "refused start"),
        edit(SnapshotStore, "_read", "file.read(offset", "file.read(0")),
)
# fmt: on

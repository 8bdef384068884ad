"""Held-out mutants: bugs that were not written to fit the simulator's checks.

A model wrote B1 to B20 from common bugs in such systems, without looking at the checks (``sim mutants
--blind``). V1 to V5 come from a model-written review of the simulator; each exposed a gap that is now closed.
"""

import asyncio
from typing import Any

from raftkv.lab.mutants.families import LOST_WRITE, SENT_IS_DURABLE, SNAPSHOT, STATE_MACHINE_SAFETY
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft.core import Raft
from raftkv.raft.log import RaftLog
from raftkv.raft.membership import ConfigurationHistory
from raftkv.raft.messages import Heartbeat, Message
from raftkv.raft.progress import Progress
from raftkv.raft.types import Entry
from raftkv.schema.kv import Compare, PutRequest
from raftkv.server.node import writer
from raftkv.server.node.loop import ReadyLoop
from raftkv.server.node.proposals import Proposals, Waiters
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.snapshots.snapshotter import Snapshotter
from raftkv.server.node.snapshots.store import SnapshotStore
from raftkv.server.node.writer import Writer
from raftkv.server.state.dedup import _Boot
from raftkv.server.state.mvcc import range as scan
from raftkv.server.state.mvcc import txn
from raftkv.server.state.mvcc.range import RangeScan
from raftkv.server.state.mvcc.slicing import Sliced
from raftkv.server.state.mvcc.version_table import LATEST, IndexEntry, newest_of, visible_at
from raftkv.server.state.mvcc.versions import MOD, VERSION, Version
from raftkv.server.state.mvcc.write_txn import WriteTxn
from raftkv.server.storage import recovery, wal
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.recovery import RecoveredLog
from raftkv.server.storage.segments import Segment
from raftkv.server.storage.wal import Wal

# ---------------------------------------------------------------- the core


def b1_no_empty_entry(patch: Patch) -> None:
    """Become leader without appending a no-op entry."""
    become_leader = Raft.become_leader

    def lead(self: Raft) -> None:
        self._append = lambda *_: None  # type: ignore[method-assign]
        try:
            become_leader(self)
        finally:
            del self._append

    patch.set(Raft, "become_leader", lead)


def b2_no_check_quorum(patch: Patch) -> None:
    """Disable CheckQuorum: stay leader without hearing from a majority."""
    patch.set(Raft, "check_quorum", lambda _: None)


def b3_snapshot_never_resent(patch: Patch) -> None:
    """Never resend a snapshot that was lost."""
    patch.set(Progress, "snapshot_timed_out", lambda _: False)


def b4_base_term_of_the_next(patch: Patch) -> None:
    """After log compaction, use the first entry's term as the term of the entry before it."""
    compact = RaftLog.compact

    def off_by_one(self: RaftLog, first_index: int) -> None:
        term = self.term(first_index)
        compact(self, first_index)
        if term is not None and self.first_index == first_index:
            self._base_term = term

    patch.set(RaftLog, "compact", off_by_one)


def b5_truncated_stays_durable(patch: Patch) -> None:
    """Let in-flight writes mark entries durable that were truncated and replaced meanwhile."""
    patch.set(RaftLog, "_not_durable_from", lambda *_: None)


def b6_configuration_not_rolled_back(patch: Patch) -> None:
    """Keep a configuration whose entry was truncated."""
    patch.set(ConfigurationHistory, "truncate_from", lambda *_: False)


def b7_commit_of_a_heartbeat(patch: Patch) -> None:
    """Send the leader's full commit index in heartbeats, and let followers apply it to their whole log."""
    send = Raft._send

    def full(self: Raft, message: Message) -> None:
        if isinstance(message, Heartbeat):
            message = message._replace(commit=self.commit_index)
        send(self, message)

    patch.set(Raft, "_send", full)
    patch.set(Raft, "verified_index", lambda self: self.log.last_index)


CORE_MUTANTS = (
    Mutant("B1", "no no-op entry at the start of a term", b1_no_empty_entry),
    Mutant("B2", "leader without a quorum does not step down", b2_no_check_quorum),
    Mutant("B3", "lost snapshot is never resent", b3_snapshot_never_resent),
    Mutant("B4", "wrong term before the first entry after compaction", b4_base_term_of_the_next, SNAPSHOT),
    Mutant("B5", "in-flight writes count for truncated entries", b5_truncated_stays_durable),
    Mutant("B6", "configuration not rolled back", b6_configuration_not_rolled_back),
    Mutant("B7", "heartbeat commits entries that the peer may lack", b7_commit_of_a_heartbeat),
)


# ---------------------------------------------------------------- the node, the storage and the state machine


def b8_joins_in_flight_round(patch: Patch) -> None:
    """Let a read join a ReadIndex round that began before the read arrived."""
    passed = ReadBarrier.wait

    async def join(self: ReadBarrier) -> None:
        if not self._in_flight:
            await passed(self)
            return
        future: asyncio.Future[None] = self._loop.create_future()
        self._in_flight.append((self._loop.time() + self._timeout, future))
        await future

    patch.set(ReadBarrier, "wait", join)


def b9_sends_before_it_saves(patch: Patch) -> None:
    """Send the messages that depend on a WAL write before the write is durable."""
    save_next = Writer._write_next

    async def early(self: Writer) -> None:
        for position, step in enumerate(self._queue):
            if isinstance(step, writer._QueuedWrite):
                self._send(step.write.after)
                self._queue[position] = step._replace(write=step.write._replace(after=()))
        await save_next(self)

    patch.set(Writer, "_write_next", early)


def b10_acknowledges_on_a_full_disk(patch: Patch) -> None:
    """On a full disk, send acknowledgements of unsaved entries along with the vote."""
    patch.set(writer, "_acknowledges_log", lambda _: False)


def b11_same_ids_after_a_restart(patch: Patch) -> None:
    """Reuse request ids after a restart: same boot number, sequence from 1."""
    begin = Waiters.__init__

    def as_at_first(self: Waiters, member_id: int, _boot: int, loop: Any, timeout: float, _: int) -> None:
        begin(self, member_id, 1, loop, timeout)

    patch.set(Waiters, "__init__", as_at_first)
    patch.set(Waiters, "stay_ahead_of", lambda *_: None)


def b12_not_proposed_again(patch: Patch) -> None:
    """Never resubmit proposals after a leader change."""
    patch.set(Proposals, "resubmit_all", lambda _: None)
    patch.set(Proposals, "resubmit_stale", lambda _, *, is_leader: None)


def b13_snapshots_deleted_early(patch: Patch) -> None:
    """Delete all older snapshots before the new one is registered in the WAL."""
    patch.set(SnapshotStore, "kept_with", lambda _, ref: (ref,))
    publish = SnapshotStore.publish

    async def first(self: SnapshotStore, finished: Any) -> Any:
        ref = await publish(self, finished)
        await self._directory.keep([ref])
        return ref

    patch.set(SnapshotStore, "publish", first)


def b14_log_released_too_far(patch: Patch) -> None:
    """Delete WAL segments that reach up to 40 entries beyond the snapshot."""
    count = Snapshotter._compact_log

    async def too_far(self: Snapshotter, ref: Any, keys: int) -> None:
        await count(self, ref, keys)
        for segment in self._wal._segments:
            segment.last_index = max(0, segment.last_index - 40)

    patch.set(Snapshotter, "_compact_log", too_far)


def b15_torn_tail_left(patch: Patch) -> None:
    """Report a torn tail, but do not truncate it."""

    async def leave(disk: Disk, directory: str, log: RecoveredLog) -> Any:
        tear, log.tear = log.tear, None
        await repair(disk, directory, log)
        log.tear = tear

    repair = recovery.repair
    patch.set(wal, "repair", leave)


def b16_commit_hint_ahead(patch: Patch) -> None:
    """When saving a vote ahead of entries, store the last index as the commit index."""
    save_vote = Wal.save_vote

    async def ahead(self: Wal, term: int, vote: int) -> None:
        hint = self.hard_state._replace(commit=self._state.last_index)
        self._state = self._state._replace(hard_state=hint)
        await save_vote(self, term, vote)

    patch.set(Wal, "save_vote", ahead)


def b17_missing_key_compares_equal(patch: Patch) -> None:
    """Let every compare on a missing key succeed."""
    holds = txn.holds

    def lenient(table: Any, compare: Compare, revision: int, slice_keys: int) -> Sliced[bool]:
        return table.live(compare.key) is None or (yield from holds(table, compare, revision, slice_keys))

    patch.set(txn, "holds", lenient)


def b18_seen_too_early(patch: Patch) -> None:
    """Make a version visible one revision before it was written."""

    def early(entry: IndexEntry, revision: int) -> Version | None:
        return visible_at(entry, min(revision + 1, LATEST))

    patch.set(scan, "visible_at", early)


def b19_skipped_numbers_applied(patch: Patch) -> None:
    """Treat skipped request sequence numbers as already applied."""

    def skip(self: _Boot, first: int, end: int) -> None:
        for number in range(first, end if first <= end else len(self.ring)):
            self.ring[number] = 1

    patch.set(_Boot, "_clear", skip)


def b20_put_after_delete_uncounted(patch: Patch) -> None:
    """Do not count a put as a change if the previous revision deleted its key."""
    write = WriteTxn.write

    def unchanged(self: WriteTxn, request: PutRequest) -> Any:
        entry = self._table.entries.get(request.key)
        newest = newest_of(entry) if entry is not None else None
        changes = self._changes
        before = write(self, request)
        if newest is not None and not newest[VERSION] and newest[MOD] == self._base:
            self._changes = changes
        return before

    patch.set(WriteTxn, "write", unchanged)


NODE_MUTANTS = (
    Mutant("B8", "read joins the in-flight ReadIndex round", b8_joins_in_flight_round),
    Mutant("B9", "messages sent before the WAL write is durable", b9_sends_before_it_saves),
    Mutant("B10", "entries acknowledged on a full disk", b10_acknowledges_on_a_full_disk),
    Mutant("B11", "request ids reused after a restart", b11_same_ids_after_a_restart),
    Mutant(
        "B12",
        "proposals not resubmitted to a new leader",
        b12_not_proposed_again,
        remark="Safe: the client gets a timeout, as with etcd, which never resubmits",
    ),
    Mutant("B13", "old snapshots deleted before the new one is registered", b13_snapshots_deleted_early),
    Mutant("B14", "WAL deleted beyond the oldest snapshot", b14_log_released_too_far),
    Mutant("B15", "torn tail not truncated", b15_torn_tail_left),
    Mutant("B16", "whole log treated as committed after a restart", b16_commit_hint_ahead),
    Mutant("B17", "compares on a missing key succeed", b17_missing_key_compares_equal),
    Mutant("B18", "reads see one revision too far", b18_seen_too_early),
    Mutant("B19", "skipped request numbers treated as applied", b19_skipped_numbers_applied),
    Mutant("B20", "put after a delete does not advance the revision", b20_put_after_delete_uncounted),
)


# ---------------------------------------------------------------- from the review


def v1_rest_of_a_slice_forgotten(patch: Patch) -> None:
    """Drop the rest of a batch of committed entries after yielding to other tasks."""
    some = ReadyLoop._apply_committed

    def once(self: ReadyLoop) -> None:
        some(self)
        self._committed.clear()

    patch.set(ReadyLoop, "_apply_committed", once)


def v2_gap_at_the_bound(patch: Patch) -> None:
    """Skip an entry that does not fit into a message, and include smaller ones after it."""
    whole = RaftLog.slice

    def skipping(self: RaftLog, low: int, high: int, max_bytes: int | None = None) -> list[Entry]:
        entries = whole(self, low, high)
        if max_bytes is None:
            return entries
        taken: list[Entry] = []
        for entry in entries:
            if not taken or max_bytes >= len(entry.data):
                max_bytes -= len(entry.data)
                taken.append(entry)
        return taken

    patch.set(RaftLog, "slice", skipping)


def v3_first_chunk_again(patch: Patch) -> None:
    """Serve the first chunk of a snapshot for every offset."""
    read = SnapshotStore._read

    async def first(self: SnapshotStore, ref: Any, _offset: int) -> bytes:
        return await read(self, ref, 0)

    patch.set(SnapshotStore, "_read", first)


def v4_sync_before_the_write(patch: Patch) -> None:
    """Start the fsync before the write, and treat the write as durable when it returns."""

    async def early(self: Wal, segment: Segment, data: bytes) -> None:
        syncs = segment.file.syncs
        syncing = asyncio.ensure_future(segment.file.sync())
        await asyncio.sleep(0)
        await segment.file.write(segment.offset, data, sync=False)
        await syncing
        segment.offset += len(data)
        self.counters.fsyncs += segment.file.syncs - syncs
        self.counters.batches += 1
        self.counters.bytes += len(data)

    patch.set(Wal, "_write", early)


def v5_last_key_of_a_range_dropped(patch: Patch) -> None:
    """Omit the last key from a range response with several keys."""
    response = RangeScan.response

    def shorter(self: RangeScan, *arguments: Any, **options: Any) -> Any:
        found = response(self, *arguments, **options)
        if len(found.kvs) > 1:
            found.kvs.pop()
            found.count -= 1
        return found

    patch.set(RangeScan, "response", shorter)


REVIEW_MUTANTS = (
    Mutant(
        "V1",
        "rest of an apply batch dropped after yielding",
        v1_rest_of_a_slice_forgotten,
        (*STATE_MACHINE_SAFETY, *SNAPSHOT, *LOST_WRITE, "rule snapshot_is_committed_prefix", "liveness"),
    ),
    Mutant(
        "V2",
        "entry that does not fit is skipped in a message",
        v2_gap_at_the_bound,
        (*STATE_MACHINE_SAFETY, "rule", "AssertionError", "PeerProtocolError", "loose end", "liveness"),
    ),
    Mutant(
        "V3",
        "every snapshot chunk is the first one",
        v3_first_chunk_again,
        (*SNAPSHOT, "liveness", "refused start"),
    ),
    Mutant(
        "V4",
        "fsync started before the write counts for it",
        v4_sync_before_the_write,
        (*LOST_WRITE, *SENT_IS_DURABLE, "refused start"),
    ),
    Mutant("V5", "last key of a range omitted", v5_last_key_of_a_range_dropped, LOST_WRITE),
)

"""Mutants from a model-written review of the simulator. Each exposed a gap that is now covered."""

import asyncio
from typing import Any

from raftkv.lab.mutants.families import LOST_WRITE, SENT_IS_DURABLE, SNAPSHOT, STATE_MACHINE_SAFETY
from raftkv.lab.mutants.mutant import Difficulty, Mutant, Patch
from raftkv.raft.log import RaftLog
from raftkv.raft.types import Entry
from raftkv.server.node.node import Node
from raftkv.server.node.snapshots.snapshot_store import SnapshotStore
from raftkv.server.state.mvcc.range import RangeScan
from raftkv.server.storage.segments import Segment
from raftkv.server.storage.wal import Wal


def v1_rest_of_a_slice_forgotten(patch: Patch) -> None:
    """Drop the rest of a batch of committed entries after yielding to other tasks."""
    some = Node._apply_some

    def once(self: Node) -> None:
        some(self)
        self._committed.clear()

    patch.set(Node, "_apply_some", once)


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
        under_way = asyncio.ensure_future(segment.file.sync())
        await asyncio.sleep(0)
        await segment.file.write(segment.offset, data, sync=False)
        await under_way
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


MUTANTS = (
    Mutant(
        "V1",
        "rest of an apply batch dropped after yielding",
        v1_rest_of_a_slice_forgotten,
        Difficulty.MEDIUM,
        (*STATE_MACHINE_SAFETY, *SNAPSHOT, *LOST_WRITE, "rule snapshot_is_committed_prefix", "liveness"),
    ),
    Mutant(
        "V2",
        "entry that does not fit is skipped in a message",
        v2_gap_at_the_bound,
        Difficulty.MEDIUM,
        (*STATE_MACHINE_SAFETY, "rule", "AssertionError", "PeerProtocolError", "loose end", "liveness"),
    ),
    Mutant(
        "V3",
        "every snapshot chunk is the first one",
        v3_first_chunk_again,
        Difficulty.MEDIUM,
        (*SNAPSHOT, "liveness", "refused start"),
    ),
    Mutant(
        "V4",
        "fsync started before the write counts for it",
        v4_sync_before_the_write,
        Difficulty.MEDIUM,
        (*LOST_WRITE, *SENT_IS_DURABLE, "refused start"),
    ),
    Mutant(
        "V5",
        "last key of a range omitted",
        v5_last_key_of_a_range_dropped,
        Difficulty.MEDIUM,
        LOST_WRITE,
    ),
)

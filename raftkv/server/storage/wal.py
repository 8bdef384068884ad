"""The write-ahead log (WAL), which stores Raft's persistent state: currentTerm, votedFor and the log.

A member must have this state on disk before it replies to an RPC (paper Figure 2, thesis §3.8). The WAL is a
series of preallocated segment files, to which checksummed batches are appended. Two rules make it safe:

- Each ``save`` is one batch, one write and one fsync. After a crash, the batch is recovered completely or not
  at all. Every batch header holds both the term and the vote, so they are always stored together.
- If the outcome of a write is unknown, after an error or a cancellation, every later call fails. A failed
  fsync is never retried. Only recovery can find out what is on the disk.

The WAL is read only at startup; a running member keeps its entries in memory. To compact the log, the host
registers a snapshot with ``register_snapshots`` and deletes the segments that it covers with ``release``.
``docs/reference/formats.md`` specifies the format.

To follow a put, read ``save``, ``_append`` and ``_write``. The rest opens the WAL and manages its space.
"""

from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from hashlib import sha256
from typing import NamedTuple

from raftkv.errors import NoSpace, StorageError
from raftkv.raft.ready import Write
from raftkv.raft.types import Entry, HardState
from raftkv.server.storage.delta import Delta, LogState, combine_writes
from raftkv.server.storage.disk import Disk, Lock, ReadableDisk
from raftkv.server.storage.records import (
    BATCH_HEADER_BYTES,
    BatchHeader,
    Checkpoint,
    Metadata,
    SegmentHeader,
    encode_batch,
    encode_boot,
    encode_checkpoint,
    encode_entries,
    encode_segment_header,
    encode_snapshots,
)
from raftkv.server.storage.recovery import RecoveredLog, read_log, repair
from raftkv.server.storage.segments import (
    OpenSegment,
    Segment,
    SegmentSupply,
    open_segment,
    parse_segment_name,
    publish_segment,
)
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.trace import TornTailCut

SEGMENT_BYTES = 64 << 20
"""Default size of a segment file. A batch that does not fit starts the next segment."""

RESERVE_BYTES = 64 << 10
"""Bytes at the end of a segment that entries may not use while there is no spare segment."""

RETRY_SECONDS = 1.0
"""Seconds between attempts to create the next segment on a full disk."""

LOCK_NAME = "lock"


class Recovered(NamedTuple):
    """The state recovered from a WAL.

    ``boot`` counts the times it was opened, including this one. ``snapshots`` are the registered snapshots,
    oldest first; the log continues from each of them. ``entries`` follow ``base_index``. ``torn`` reports an
    incomplete last batch that was erased.
    """

    metadata: Metadata
    boot: int
    hard_state: HardState
    snapshots: tuple[SnapshotRef, ...]
    base_index: int
    entries: list[Entry]
    torn: TornTailCut | None

    def entries_after(self, index: int) -> list[Entry]:
        """Return the entries after ``index``, which is a snapshot's index, or 0 if nothing was compacted."""
        assert self.base_index <= index <= self.base_index + len(self.entries), f"{index} is not in the log"
        return self.entries[index - self.base_index :]


@dataclass(slots=True)
class WalCounters:
    """Totals since the WAL was opened. ``fsyncs`` is taken from the disk's own count."""

    fsyncs: int = 0
    batches: int = 0
    bytes: int = 0
    entries: int = 0


class Wal:
    """One member's WAL. Get one from ``create``, ``open`` or ``resume``, and run only one save at a time."""

    def __init__(
        self, disk: Disk, directory: str, lock: Lock, log: RecoveredLog, current: OpenSegment, *, size: int
    ) -> None:
        """Continue ``log`` in its last segment, ``current``. New segments get ``size`` bytes."""
        self.counters = WalCounters()
        self._lock = lock
        self._disk = disk
        self._directory = directory
        self._segments = [*log.segments[:-1], current]
        self._segment = current
        self._released_sequence = 0  # the segments up to this one are deleted, or about to be
        self._metadata = log.metadata
        self._marker = log.marker
        self._number = log.number
        self._chain = log.chain
        replay = log.replay
        self._state = LogState(replay.boot, replay.hard_state, replay.last_index, replay.snapshots)
        self._base_index = replay.base_index
        self._reserve = _reserve_bytes(size)
        self._supply = SegmentSupply(disk, directory, size, RETRY_SECONDS)
        self._inherited = current if replay.boot else None  # the segment that earlier runs wrote to
        self._failure: str | None = None
        self._saving = False

    @classmethod
    async def exists(cls, disk: ReadableDisk, directory: str) -> bool:
        """Return whether ``directory`` holds a WAL. One whose creation was interrupted does not count."""
        return any(parse_segment_name(name) is not None for name in await disk.list(directory))

    @classmethod
    async def create(
        cls,
        disk: Disk,
        directory: str,
        metadata: Metadata,
        hard_state: HardState,
        entries: Sequence[Entry],
        *,
        snapshot: SnapshotRef | None = None,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> tuple[Wal, Recovered]:
        """Atomically create a WAL that holds ``entries``, and open it.

        If ``snapshot`` is given, its file must be durable and ``entries`` must follow it. Raises
        ``DataDirInUse``, ``NoSpace``, or ``StorageError`` if a WAL already exists.
        """
        await disk.make_directories(directory)
        async with AsyncExitStack() as stack:
            lock = await disk.lock(f"{directory}/{LOCK_NAME}")
            stack.push_async_callback(lock.release)
            if await cls.exists(disk, directory):
                raise StorageError(f"{directory}: there is a log already")
            header = SegmentHeader(1, 0, 1, 0, await disk.nonce(), metadata, 0)
            records = [] if snapshot is None else [encode_snapshots((snapshot,), reset=True)]
            encode_entries(entries, records)
            first = BatchHeader(1, 0, 0, hard_state)
            batch, _ = encode_batch(header.marker, first, b"".join(records))
            used = len(encode_segment_header(header)) + len(batch)
            size = max(segment_bytes, used + _reserve_bytes(segment_bytes))
            content = encode_segment_header(header._replace(size=size)) + batch
            await publish_segment(disk, directory, 1, size, content)
            log = await read_log(disk, directory, written=len(content))
            wal = await cls.resume(disk, directory, lock, log, segment_bytes=segment_bytes)
            stack.pop_all()
            return wal

    @classmethod
    async def open(
        cls, disk: Disk, directory: str, *, segment_bytes: int = SEGMENT_BYTES
    ) -> tuple[Wal, Recovered]:
        """Open the WAL in ``directory`` and recover its contents. Everything returned is durable.

        Raises ``StorageCorrupt`` if data that was once durable is corrupt. Also raises ``FormatTooNew``,
        ``DataDirInUse``, ``NoSpace`` and ``StorageError``.
        """
        async with AsyncExitStack() as stack:
            lock = await disk.lock(f"{directory}/{LOCK_NAME}")
            stack.push_async_callback(lock.release)
            log = await read_log(disk, directory)
            wal = await cls.resume(disk, directory, lock, log, segment_bytes=segment_bytes)
            stack.pop_all()
            return wal

    @classmethod
    async def resume(
        cls, disk: Disk, directory: str, lock: Lock, log: RecoveredLog, *, segment_bytes: int
    ) -> tuple[Wal, Recovered]:
        """Repair a log that ``read_log`` has read, and continue it. The WAL releases ``lock`` when it closes.

        Everything returned is durable. Raises ``NoSpace`` and ``StorageError``.
        """
        assert log.current is not None, "a log has a segment"
        torn = await repair(disk, directory, log)
        replay = log.replay
        boot = replay.boot + 1
        wal = cls(disk, directory, lock, log, await open_segment(disk, log.current), size=segment_bytes)
        try:
            await wal._start(log.unused, segment_bytes)
            await wal._append(Delta([encode_boot(boot)], 0, wal._state._replace(boot=boot)))
        except BaseException:
            await wal._abandon()
            raise
        return wal, Recovered(
            log.metadata,
            boot,
            replay.hard_state,
            replay.snapshots,
            replay.base_index,
            replay.entries,
            torn,
        )

    @property
    def storage_id(self) -> int:
        """A positive number that identifies this WAL, fixed when it was created."""
        return storage_id_of(self._marker)

    @property
    def batches(self) -> int:
        """The number of batches that have become durable since the WAL was created."""
        return self._number - 1

    @property
    def closed_segments(self) -> list[Segment]:
        """The full segments that are still needed, oldest first."""
        return [segment for segment in self._segments[:-1] if segment.sequence > self._released_sequence]

    @property
    def open_segments(self) -> list[OpenSegment]:
        """The segment that is being written, and then the spare if there is one."""
        spare = self._supply.spare
        return [self._segment] if spare is None else [self._segment, spare]

    @property
    def has_space(self) -> bool:
        """Whether the next segment is reserved. While False, the host must not accept proposals.

        A background task retries, so it becomes True again when disk space is freed.
        """
        return self._supply.has_space

    async def reserve(self) -> bool:
        """Try to reserve the next segment now, and return ``has_space``."""
        self._check_usable()
        return await self._supply.reserve()

    @property
    def hard_state(self) -> HardState:
        """The durable term and vote, with a commit index that is valid for the durable entries."""
        return self._state.hard_state

    @property
    def last_index(self) -> int:
        """Index of the last durable entry."""
        return self._state.last_index

    @property
    def log_bytes(self) -> int:
        """Total size in bytes of the segments in use. Space is freed one whole segment at a time."""
        return sum(segment.size for segment in self._segments)

    async def save(self, writes: Sequence[Write], refs: Sequence[SnapshotRef] = ()) -> None:
        """Store ``writes`` in order as one atomic batch, and return after the fsync.

        If only the commit index changed, nothing is written; it is stored with the next batch. ``refs``
        identify the files of the Writes' snapshots, which must already be published.

        Raises ``NoSpace`` if nothing was written; the WAL stays usable. After any other ``StorageError`` it
        is unusable.
        """
        self._check_usable()
        assert not self._saving, "one save at a time"
        delta = combine_writes(self._state, writes, refs)
        if not delta.records and delta.state.hard_state.term_and_vote == self.hard_state.term_and_vote:
            self._state = delta.state
            return
        await self._append(delta)

    async def save_vote(self, term: int, vote: int) -> None:
        """Store the term and vote ahead of Writes that are waiting for disk space.

        This lets a member with a full disk take part in elections. Those Writes may hold an older term or
        vote, which ``save`` then ignores. The commit index is left unchanged, because the disk may still hold
        entries that a waiting Write truncates. Raises the same errors as ``save``.
        """
        self._check_usable()
        assert not self._saving, "one save at a time"
        assert term >= self.hard_state.term, f"term {term} after {self.hard_state}"
        if (term, vote) != self.hard_state.term_and_vote:
            hard_state = HardState(term, vote, self.hard_state.commit)
            await self._append(Delta([], 0, self._state._replace(hard_state=hard_state)))

    async def register_snapshots(self, kept: Sequence[SnapshotRef]) -> None:
        """Record ``kept``, oldest first, as the snapshots from which this member can recover.

        Their files must be durable, and the durable log must continue from each of them. This call may use
        the segment's reserve, because it is the step that allows space to be freed. Raises the same errors as
        ``save``.
        """
        self._check_usable()
        assert not self._saving, "one save at a time"
        indexes = [ref.snapshot.index for ref in kept]
        assert indexes == sorted(set(indexes)), f"snapshots at {indexes}"
        assert self._base_index <= indexes[0], (
            f"a snapshot at {indexes[0]}, the log begins after {self._base_index}"
        )
        assert indexes[-1] <= self._state.last_index, f"{indexes} in a log to {self._state.last_index}"
        state = self._state._replace(snapshots=tuple(kept))
        await self._append(Delta([encode_snapshots(kept, reset=False)], 0, state))

    async def release(self, index: int) -> None:
        """Delete the segments that hold no entry after ``index``.

        ``index`` must not exceed that of the oldest registered snapshot. May run concurrently with ``save``.
        Raises ``StorageError``.
        """
        oldest = self._state.snapshots[0].snapshot.index if self._state.snapshots else 0
        assert index <= oldest, f"release to {index}, the oldest snapshot is at {oldest}"
        while len(self._segments) > 1 and any(s.last_index <= index for s in self._segments[1:]):
            self._check_open()
            self._released_sequence = self._segments[0].sequence
            # Fsync each removal separately, or a power loss could leave a gap in the sequence numbers.
            await self._disk.remove(self._segments[0].path)
            await self._disk.sync_directory(self._directory)
            # Use ``index``, not the next segment's start: entries before that may have been replaced since.
            self._base_index = max(self._base_index, index)
            del self._segments[0]

    async def close(self) -> None:
        """Close the WAL. Idempotent.

        A final empty batch proves that all earlier batches were durable. After a clean shutdown, recovery can
        therefore distinguish corruption of the last real batch from a torn tail.
        """
        clean = self._failure is None and not self._saving
        try:
            if clean and self._fits(BATCH_HEADER_BYTES, keep_free=0):
                await self._append(Delta([], 0, self._state))
        finally:
            await self._abandon()

    async def _start(self, unused: list[Segment], segment_bytes: int) -> None:
        """Reuse an empty segment from the previous run as the spare, if it is large enough."""
        sequence = self._segment.sequence + 1
        if not unused or unused[0].size < segment_bytes:
            await self._supply.begin(sequence, None)
            return
        spare = await open_segment(self._disk, unused[0])
        await self._supply.begin(sequence, spare)
        # The fsync after its preallocation may have failed, so its length may not be durable.
        await spare.file.preallocate(spare.size)
        await spare.file.sync()

    async def _abandon(self) -> None:
        """Close the files, release the lock and stop the background task, without writing anything."""
        self._failure = self._failure or "it is closed"
        await self._supply.close()
        await self._segment.file.close()
        await self._lock.release()

    def _check_usable(self) -> None:
        self._check_open()
        self._supply.check()

    def _check_open(self) -> None:
        if self._failure is not None:
            raise StorageError(f"{self._segment.path}: the log accepts no more writes: {self._failure}")

    def _fits(self, size: int, keep_free: int) -> bool:
        return self._segment.offset + size + keep_free <= self._segment.size

    async def _append(self, delta: Delta) -> None:
        """Write ``delta`` as one batch, starting a new segment if the current one is full."""
        payload = b"".join(delta.records)
        self._saving = True
        try:
            segment, header, payload = await self._place(payload, delta)
            fields = BatchHeader(self._number, self._chain, self._position, delta.state.hard_state)
            batch, chain = encode_batch(self._marker, fields, payload)
            await self._write(segment, header + batch)
        finally:
            self._saving = False
        full, self._segment = self._segment, segment
        self._number += 1
        self._chain = chain
        self._state = delta.state
        self.counters.entries += delta.entries
        if full is not segment:
            self._segments.append(segment)
            self._supply.prepare()
            await full.file.close()

    @property
    def _position(self) -> int:
        """The log position of the next batch. Everything before it is durable, as saves never overlap."""
        return self._segment.base + self._segment.offset

    async def _place(self, payload: bytes, delta: Delta) -> tuple[OpenSegment, bytes, bytes]:
        """Choose the segment for a batch. Return it, its header if it is new, and the batch's payload.

        In a new segment the payload starts with a checkpoint. Unless a spare exists, entries may not use the
        reserve at the end of a segment. That leaves space for a vote, and for the boot record of the next
        start.
        """
        keep = self._reserve if delta.entries and self._supply.spare is None else 0
        if self._fits(BATCH_HEADER_BYTES + len(payload), keep):
            return self._segment, b"", payload
        fields = SegmentHeader(
            self._segment.sequence + 1,
            self._position,
            self._number,
            self._chain,
            self._marker,
            self._metadata,
            0,
        )
        checkpoint = Checkpoint(self._state.boot, self._state.last_index, self._state.snapshots)
        payload = encode_checkpoint(checkpoint) + payload
        size = len(encode_segment_header(fields)) + BATCH_HEADER_BYTES + len(payload)
        segment = await self._supply.take(size + self._reserve)
        segment.base = self._position
        segment.last_index = self._state.last_index
        return segment, encode_segment_header(fields._replace(size=segment.size)), payload

    async def _write(self, segment: OpenSegment, data: bytes) -> None:
        """Write and fsync ``data``. Any failure or cancellation makes the WAL unusable."""
        syncs = segment.file.syncs
        try:
            self._check_open()  # the WAL may have been closed while we waited for a new segment
            if segment is not self._segment and self._segment is self._inherited:
                await self._erase_tail()
            await segment.file.write(segment.offset, data, sync=True)
        except BaseException as error:
            self._failure = self._failure or str(error) or "a save was interrupted"
            if segment is not self._segment:
                await segment.file.close()
            if isinstance(error, NoSpace):
                raise StorageError(f"the disk is full although space had been reserved: {error}") from error
            raise
        segment.advance(data)
        self.counters.fsyncs += segment.file.syncs - syncs
        self.counters.batches += 1
        self.counters.bytes += len(data)

    async def _erase_tail(self) -> None:
        """Durably zero the rest of the current segment, before the next one is used.

        An earlier run may have erased a torn tail here with an fsync that failed. The bytes then read as
        zeros until a power loss brings them back, and before a later segment they would look like corruption.
        """
        segment = self._segment
        await segment.file.write(segment.offset, bytes(segment.size - segment.offset), sync=True)


def storage_id_of(marker: bytes) -> int:
    """Return the storage id of the WAL with this batch marker.

    It is a hash, because the marker itself must never appear in an entry (see ``records``).
    """
    return int.from_bytes(sha256(marker).digest()[:8], "big") or 1


def _reserve_bytes(segment_bytes: int) -> int:
    return min(RESERVE_BYTES, segment_bytes // 8)

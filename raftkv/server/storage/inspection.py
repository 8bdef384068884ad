"""Read-only inspection of a WAL, for ``raftkv wal`` and for verifying a copy or a backup.

It uses the recovery code, so it classifies a log as intact, torn or corrupt exactly as a starting member
would. It takes no lock, so a member may be writing at the same time. Apparent corruption may then be an
inconsistent read, and the log is read again.
"""

from contextlib import aclosing
from dataclasses import dataclass, field

from raftkv.errors import SnapshotDamaged, StorageCorrupt
from raftkv.server.storage.disk import ReadableDisk
from raftkv.server.storage.records import BATCH_HEADER_BYTES, Batch, BatchHeader, Record, decode_records
from raftkv.server.storage.recovery import RecoveredLog, TornTail, read_log
from raftkv.server.storage.segments import Segment
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.server.storage.snapshots import DAMAGED_SUFFIX, SnapshotReader, snapshot_name

MAX_REREADS = 5
"""Number of times a log with a live writer is read again before it is reported as corrupt."""


@dataclass(slots=True)
class BatchFound:
    """A valid batch with its location. ``records`` is empty unless they were requested."""

    segment: int
    offset: int
    header: BatchHeader
    records: tuple[Record, ...]


@dataclass(slots=True)
class Inspection:
    """The contents of a WAL, as far as it could be read.

    ``corruption`` is the error with which a member would refuse to start. ``bad_snapshots`` are the
    registered snapshots that cannot be used. ``wrongly_marked`` are intact ones that a member has marked as
    damaged after a read error; its next start renames them back.
    """

    log: RecoveredLog
    batches: list[BatchFound] = field(default_factory=list)
    corruption: StorageCorrupt | None = None
    bad_snapshots: dict[SnapshotRef, SnapshotDamaged] = field(default_factory=dict)
    wrongly_marked: list[SnapshotRef] = field(default_factory=list)

    @property
    def torn(self) -> TornTail | None:
        """The incomplete last batch, if there is one."""
        return self.log.tear if self.corruption is None else None

    @property
    def is_intact(self) -> bool:
        """Whether all acknowledged data is intact."""
        return self.corruption is None and not self.bad_snapshots


async def inspect(
    disk: ReadableDisk, wal: str, snapshots: str, *, records: bool, written: bool
) -> Inspection:
    """Read and verify the WAL in the directory ``wal``, and the snapshots registered in it.

    ``records`` keeps the decoded records. ``written`` means that a process may be writing to the log. Raises
    StorageError if there is no log, and FormatTooNew.
    """
    found = await inspect_wal(disk, wal, records=records, written=written)
    directory = SnapshotReader(disk, snapshots)
    found.wrongly_marked = await directory.wrongly_marked(found.log.replay.snapshots)
    names = await disk.list(snapshots) if found.log.replay.snapshots else []
    for ref in found.log.replay.snapshots:
        name = snapshot_name(ref.snapshot)
        is_marked = ref in found.wrongly_marked or (name + DAMAGED_SUFFIX in names and name not in names)
        try:
            async with aclosing(directory.read(ref, DAMAGED_SUFFIX if is_marked else "")) as blocks:
                async for _ in blocks:
                    pass
        except SnapshotDamaged as error:
            found.bad_snapshots[ref] = error
    return found


async def inspect_wal(disk: ReadableDisk, wal: str, *, records: bool, written: bool) -> Inspection:
    """Like ``inspect``, without the snapshots."""
    found = await _read(disk, wal, records=records)
    for _ in range(MAX_REREADS if written else 0):
        if found.corruption is None:
            break
        found = await _read(disk, wal, records=records)
    return found


async def _read(disk: ReadableDisk, directory: str, *, records: bool) -> Inspection:
    found = Inspection(RecoveredLog())

    def note(segment: Segment, batch: Batch, data: bytes) -> None:
        kept = tuple(decode_records(data, batch)) if records else ()
        offset = batch.start - BATCH_HEADER_BYTES
        found.batches.append(BatchFound(segment.sequence, offset, batch.header, kept))

    found.log.observe = note
    try:
        await read_log(disk, directory, into=found.log)
    except StorageCorrupt as error:
        found.corruption = error
    return found

"""Periodic check that a running member's files are still where it opened them.

Writes to an open file succeed even after it was deleted, moved or replaced. The member would go on
acknowledging them, and its next start would find none. The check runs on a thread of its own and adds nothing
to a write, so the writes between such a change and the next check are still lost with the files.

The monitor also keeps the data directory's record of its WAL up to date, after each snapshot and when the
member stops. A start refuses a copy of the WAL that is older than the record, because it would delete the
later snapshots. The record is written only after a check has shown that the directory is still this member's.
"""

import asyncio
import errno
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftkv.errors import DataDirMismatch, FormatTooNew, StorageError
from raftkv.platform import files
from raftkv.server.datadir.layout import DataDir
from raftkv.server.datadir.opening import write_record
from raftkv.server.datadir.records import IdentityRecord, WalIdentity, read_record
from raftkv.server.node.snapshots.store import SnapshotStore
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.segments import TAIL_BYTES, OpenSegment, Segment
from raftkv.server.storage.snapshots import snapshot_name
from raftkv.server.storage.wal import LOCK_NAME, Wal
from raftkv.thread_pool import ThreadPool

CHECK_SECONDS = 1.0
"""Seconds between two checks."""

_GONE = (errno.ENOENT, errno.ENOTDIR, errno.ESTALE)


class Watched(NamedTuple):
    """A file to check, with a range of bytes that the member will not change.

    The inode is compared only if the member has the file open. Some file systems renumber closed files.
    ``written`` is what the range must end with.
    """

    start: int
    end: int
    is_open: bool
    written: bytes = b""


class Sample(NamedTuple):
    """A file as one check saw it: its device and inode, and its bytes from ``start`` on."""

    inode: tuple[int, int]
    start: int
    content: bytes


class FileMonitor:
    """Stops a member whose WAL or data directory is gone, and has a lost snapshot file replaced."""

    def __init__(
        self, directory: DataDir, disk: Disk, identity: WalIdentity, wal: Wal, snapshots: SnapshotStore
    ) -> None:
        """Take the first samples. Call this as soon as the member has opened its files."""
        self._directory = directory
        self._resolved_path = Path(directory.path).resolve()
        self._disk = disk
        self._identity = identity
        self._wal = wal
        self._snapshots = snapshots
        self._recorded_snapshot = snapshots.newest
        self._has_snap_directory = Path(directory.snap).exists()  # a full disk may have had no space for it
        self._worker = ThreadPool(1, thread_name_prefix="raftkv-monitor")
        self._samples: dict[str, Sample] = {}
        self._find_changes(self._watched())

    async def run(self) -> None:
        """Check until cancelled. Raises DataDirMismatch."""
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            has_record = await self._check_directory()
            if not has_record or self._snapshots.newest != self._recorded_snapshot:
                await self._write_record()
            await self._check_snapshots()

    async def close(self) -> None:
        """Record where the WAL ends. Call this before closing the WAL."""
        is_worker_idle = False
        try:
            with suppress(DataDirMismatch):
                await self._check_directory()
                await self._write_record()
            is_worker_idle = True
        finally:
            # If this is cancelled, a check may still hang in the file system. It only reads, so it may go on.
            self._worker.shutdown(wait=is_worker_idle)

    async def _check_directory(self) -> bool:
        """Return whether the directory has its record. Raises DataDirMismatch if its files have changed."""
        loop = asyncio.get_running_loop()
        changes = await loop.run_in_executor(self._worker, self._find_changes, self._watched())
        for path, change in changes.items():
            if path in self._watched():  # otherwise the member has just deleted it itself
                raise _changed(path, change)
        if not Path(self._directory.path).is_absolute():
            await loop.run_in_executor(self._worker, self._check_resolved_path)
        return await loop.run_in_executor(self._worker, self._check_record)

    def _check_resolved_path(self) -> None:
        """Notice a moved working directory. Relative paths follow it, but the next start would not."""
        try:
            is_same = self._resolved_path.samefile(self._directory.path)
        except OSError as error:
            if error.errno in _GONE:  # other errors, such as a parent that cannot be searched, prove nothing
                raise _changed(str(self._resolved_path), "deleted or moved") from None
            return
        if not is_same:
            raise _changed(str(self._resolved_path), "replaced")

    def _check_record(self) -> bool:
        path = self._directory.identity
        try:
            record = read_record(IdentityRecord, path)
        except FormatTooNew:
            raise _changed(path, "replaced") from None
        except StorageError:  # an error such as too many open files proves nothing
            return True
        if record is not None and record.wal != self._identity:
            raise _changed(path, "replaced")
        if record is None and self._has_snap_directory and not Path(self._directory.snap).is_dir():
            raise _changed(self._directory.snap, "deleted or moved")
        return record is not None

    async def _write_record(self) -> None:
        newest = self._snapshots.newest
        record = IdentityRecord(*self._identity, self._wal.batches)
        with suppress(StorageError):  # the earlier record stays valid, and the next check tries again
            await write_record(self._disk, self._directory.identity, record)
            self._recorded_snapshot = newest

    async def _check_snapshots(self) -> None:
        """Report a missing snapshot. A new one repairs that loss, while stopping would make it permanent."""
        loop = asyncio.get_running_loop()
        for ref in self._snapshots.kept:
            path = Path(self._directory.snap, snapshot_name(ref.snapshot))
            is_intact = await loop.run_in_executor(self._worker, _has_size, path, ref.size)
            if not is_intact and ref in self._snapshots.kept:
                self._snapshots.report_suspect(ref)

    def _watched(self) -> dict[str, Watched]:
        watched = {one.path: _end_of(one, is_open=True) for one in self._wal.open_segments}
        watched |= {one.path: _end_of(one, is_open=False) for one in self._wal.closed_segments}
        watched[f"{self._directory.wal}/{LOCK_NAME}"] = Watched(0, 0, is_open=True)
        return watched

    def _find_changes(self, watched: Mapping[str, Watched]) -> dict[str, str]:
        """Compare the files with their samples, and take new ones. Return what happened to each, by path."""
        changes = {}
        self._samples = {path: sample for path, sample in self._samples.items() if path in watched}
        for path, how in watched.items():
            try:
                if not self._sample_again(path, how):
                    changes[path] = "replaced"
            except OSError as error:
                if error.errno in _GONE:  # other errors, such as too many open files, prove nothing
                    changes[path] = "deleted or moved"
        return changes

    def _sample_again(self, path: str, how: Watched) -> bool:
        """Return whether a file matches its previous sample and the last write. If so, take a new sample."""
        before = self._samples.get(path)
        descriptor = files.open_file(path, os.O_RDONLY)
        try:
            status = os.fstat(descriptor)
            inode = (status.st_dev, status.st_ino)
            if before is not None:
                if how.is_open and inode != before.inode:
                    return False
                if _read(descriptor, before.start, len(before.content)) != before.content:
                    return False
            content = _read(descriptor, how.start, how.end - how.start)
            if not content.endswith(how.written):
                return False
            self._samples[path] = Sample(inode, how.start, content)
            return True
        finally:
            os.close(descriptor)


def _end_of(segment: Segment, *, is_open: bool) -> Watched:
    written = segment.tail if isinstance(segment, OpenSegment) else b""
    return Watched(max(0, segment.offset - TAIL_BYTES), segment.offset, is_open, written)


def _changed(path: str, change: str) -> DataDirMismatch:
    return DataDirMismatch(
        f"{path} was {change} while the member was running, so later writes would be lost. If the member's "
        f"files were moved, put them back and start it again. Otherwise replace the member, or restore a "
        f"backup if it was the only one"
    )


def _read(descriptor: int, start: int, size: int) -> bytes:
    return files.read_at(descriptor, size, start) if size else b""


def _has_size(path: Path, size: int) -> bool:
    try:
        return path.stat().st_size == size
    except OSError as error:
        return error.errno not in _GONE

"""A member's snapshot files: which are kept, which are being served, and which can be deleted.

The last few snapshots are kept and registered in the WAL. An older file stays while a follower is fetching
it. A lock serializes the tasks that create, receive and delete files.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from typing import Final

from raftkv.errors import SnapshotDamaged, StorageError
from raftkv.server.node.transport import SnapshotChunk
from raftkv.server.storage.disk import ReadableFile
from raftkv.server.storage.snapshot_format import SnapshotMeta, SnapshotRef
from raftkv.server.storage.snapshots import (
    IncomingSnapshot,
    ScratchFile,
    SnapshotDirectory,
    SnapshotDraft,
    UnpublishedSnapshot,
)

KEPT_SNAPSHOTS: Final = 3
"""Number of snapshots kept. If the newest is corrupt, recovery uses an older one and the log after it."""

CHUNK_BYTES: Final = 256 * 1024
"""Bytes per chunk.

One is in flight at a time, so the rate limit is reached if a round trip is under 30 ms.
"""

SERVE_BYTES_PER_SECOND: Final = 8 * 1024 * 1024
"""Rate limit for all followers together, so that serving snapshots barely slows down writes."""

SERVED_SECONDS: Final = 30.0
"""A file counts as being served for this many seconds after its last chunk was requested."""


VERIFY_PAUSE_SECONDS: Final = 0.002
"""Seconds between two blocks when a file is read only to verify it."""


class Throttle:
    """Rate limiter for ``rate`` bytes per second, first come, first served. Idle time earns no burst."""

    def __init__(self, rate: int) -> None:
        self._rate = rate
        self._free_at = 0.0

    async def take(self, size: int) -> None:
        """Wait until ``size`` bytes may be sent."""
        now = asyncio.get_running_loop().time()
        begins = max(now, self._free_at)
        self._free_at = begins + size / self._rate
        await asyncio.sleep(begins - now)


class SnapshotStore:
    """Manages a member's snapshot files. ``kept`` holds the registered snapshots, oldest first.

    ``on_suspect`` is called when a file may be corrupt. Methods raise StorageError.
    """

    def __init__(self, directory: SnapshotDirectory, kept: Sequence[SnapshotRef]) -> None:
        self.kept = tuple(kept)
        self.replacements = 0
        self.chunk_bytes = CHUNK_BYTES
        self._directory = directory
        self._files = {_key(ref): ref for ref in kept}
        # Where the WAL may differ from ``kept``: it still registers replaced and corrupt snapshots, and does
        # not register installed ones yet.
        self._replaced: tuple[SnapshotRef, ...] = ()
        self._unregistered: tuple[SnapshotRef, ...] = ()
        self._quarantined: tuple[SnapshotRef, ...] = ()
        self._pinned: dict[tuple[int, int], SnapshotRef] = {}
        self._served: dict[tuple[int, int], float] = {}
        self._sent_whole: list[tuple[int, int]] = []
        self._suspect: SnapshotRef | None = None
        self.on_suspect: Callable[[], None] = lambda: None
        self._throttle = Throttle(SERVE_BYTES_PER_SECOND)
        self._lock = asyncio.Lock()

    @property
    def newest(self) -> SnapshotRef | None:
        """The newest kept snapshot, or None."""
        return self.kept[-1] if self.kept else None

    def kept_with(self, ref: SnapshotRef) -> tuple[SnapshotRef, ...]:
        """Return the snapshots to keep once the new snapshot ``ref`` is added."""
        return (*self.kept, ref)[-KEPT_SNAPSHOTS:]

    def add(self, ref: SnapshotRef) -> None:
        """Add ``ref`` as the newest snapshot, after the WAL has registered exactly ``kept_with(ref)``."""
        self.kept = self.kept_with(ref)
        self.confirm()
        self._files[_key(ref)] = ref
        self.unpin(ref)

    def replace(self, ref: SnapshotRef) -> None:
        """Replace all snapshots by ``ref``.

        Their files stay until ``confirm``: the WAL still registers them.
        """
        self._replaced += self.kept
        self.kept = (ref,)
        self._unregistered += (ref,)
        self.replacements += 1
        self._files[_key(ref)] = ref
        self.unpin(ref)

    def confirm(self) -> None:
        """Report that the WAL now registers only the kept snapshots."""
        self._replaced = self._quarantined = self._unregistered = ()

    @property
    def oldest_index(self) -> int:
        """Index of the oldest snapshot that the WAL may register; 0 if there is none.

        An installed snapshot is used immediately, but is registered only when its Write is durable.
        """
        registered = [
            ref for ref in (*self._replaced, *self._quarantined, *self.kept) if ref not in self._unregistered
        ]
        return min((ref.snapshot.index for ref in registered), default=0)

    def keep_until_confirmed(self, ref: SnapshotRef) -> None:
        """Report that ``ref`` was replaced while it was being registered.

        Its file stays until ``confirm``.
        """
        self._replaced += (ref,)
        self.unpin(ref)

    def unpin(self, ref: SnapshotRef) -> None:
        """Allow ``prune`` to delete a published file, unless it is one of the kept snapshots."""
        self._pinned.pop(_key(ref), None)

    # ---------------------------------------------------------------- serving

    async def serve(self, index: int, term: int, offset: int) -> SnapshotChunk | None:
        """Return a chunk of a snapshot file, rate-limited; None if there is no such file or offset.

        An unreadable file gives None too, so that the follower is offered another snapshot.
        """
        ref = self._files.get((index, term))
        if ref is None or offset >= ref.size:
            return None
        self._served[index, term] = asyncio.get_running_loop().time()
        if offset == 0 and (index, term) in self._sent_whole:
            # The whole file was sent before, possibly to this follower, which then found it corrupt.
            self.report_suspect(ref)
        await self._throttle.take(self.chunk_bytes)
        try:
            data = await self._read(ref, offset)
        except StorageError:
            data = b""
        if not data:  # missing or truncated: without a new snapshot the follower would retry forever
            self.report_suspect(ref)
            return None
        if offset + len(data) >= ref.size and (index, term) not in self._sent_whole:
            self._sent_whole.append((index, term))
        return SnapshotChunk(ref.size, ref.checksum, offset, data)

    @asynccontextmanager
    async def opened(self, ref: SnapshotRef) -> AsyncIterator[ReadableFile]:
        """Open a snapshot file for reading. It stays readable even if it is deleted meanwhile."""
        file = await self._directory.open(ref)
        try:
            yield file
        finally:
            await file.close()

    def report_suspect(self, ref: SnapshotRef) -> None:
        """Report that a snapshot file may be missing or corrupt, so that it is verified."""
        self._suspect = ref
        self.on_suspect()

    async def check_suspect(self) -> SnapshotDamaged | None:
        """Verify the suspect file in slices. If it is corrupt, quarantine it and return the error."""
        ref, self._suspect = self._suspect, None
        if ref is None:
            return None
        self._sent_whole = [key for key in self._sent_whole if key != _key(ref)]
        try:
            async with aclosing(self._directory.read(ref)) as blocks:
                async for _ in blocks:
                    await asyncio.sleep(VERIFY_PAUSE_SECONDS)
        except SnapshotDamaged as error:
            async with self._lock:
                if ref in self.kept:
                    self._quarantined += (ref,)
                self.kept = tuple(kept for kept in self.kept if kept != ref)
                self._replaced = tuple(kept for kept in self._replaced if kept != ref)
                self._files.pop(_key(ref), None)
                await self._directory.mark_damaged(ref)
            return error
        return None

    async def _read(self, ref: SnapshotRef, offset: int) -> bytes:
        async with self.opened(ref) as file:
            return await file.read(offset, self.chunk_bytes)

    def being_served(self) -> list[int]:
        """Return the indexes of the snapshots that followers are fetching, in ascending order."""
        since = asyncio.get_running_loop().time() - SERVED_SECONDS
        self._served = {key: at for key, at in self._served.items() if at >= since}
        return sorted(index for index, _ in self._served)

    # ---------------------------------------------------------------- files

    async def create(self, meta: SnapshotMeta) -> SnapshotDraft:
        """Create a draft for a new snapshot."""
        async with self._lock:
            return await self._directory.create(meta)

    async def create_scratch(self) -> ScratchFile:
        """Create a temporary file for a backup in etcd's format."""
        async with self._lock:
            return await self._directory.create_scratch()

    async def receive(self, ref: SnapshotRef) -> IncomingSnapshot:
        """Start or resume the download of a snapshot file."""
        async with self._lock:
            return await self._directory.receive(ref)

    async def publish(self, finished: UnpublishedSnapshot) -> SnapshotRef:
        """Give a file its final name, and protect it from ``prune`` until ``unpin`` is called."""
        async with self._lock:
            ref = await self._directory.publish(finished)
            self._pinned[_key(ref)] = ref
            return ref

    async def discard(self, unpublished: UnpublishedSnapshot) -> None:
        """Delete a file that was not published."""
        async with self._lock:
            await unpublished.discard()

    async def prune(self, offered: Sequence[int]) -> None:
        """Delete every file that is neither kept nor being sent to a follower.

        ``offered`` holds the indexes of the snapshots that were offered to followers.
        """
        async with self._lock:
            needed = [*self.being_served(), *offered]
            needed_by_wal = {_key(ref): ref for ref in (*self._replaced, *self.kept)}
            self._files = {key: ref for key, ref in self._files.items() if key[0] in needed} | needed_by_wal
            self._sent_whole = [key for key in self._sent_whole if key in self._files]
            await self._directory.keep([*self._files.values(), *self._pinned.values()])


def _key(ref: SnapshotRef) -> tuple[int, int]:
    return ref.snapshot.index, ref.snapshot.term

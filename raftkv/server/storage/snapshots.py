"""Snapshot files: creating, receiving, publishing, reading and deleting them.

A snapshot is named ``INDEX-TERM.snap``, with 16 hex digits each. The suffix ``.draft`` marks one that is
being created, ``.part`` one that is being received, and ``.damaged`` a corrupt one that is kept for
inspection. **Only a complete and durable file gets the suffix .snap.** A member uses such a file only once it
is registered in the WAL.

Files are written in pieces and fsynced every few MiB. One large fsync at the end would stall all other writes
to the device, including the WAL's.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress

from raftkv.errors import FormatTooNew, NoSpace, PeerProtocolError, SnapshotDamaged, StorageError
from raftkv.raft.types import Snapshot
from raftkv.server.storage.disk import Disk, File, ReadableDisk, ReadableFile
from raftkv.server.storage.snapshot_format import (
    Block,
    SnapshotDecoder,
    SnapshotEncoder,
    SnapshotMeta,
    SnapshotRef,
)

SUFFIX = ".snap"
DRAFT_SUFFIX = ".draft"
PART_SUFFIX = ".part"
DAMAGED_SUFFIX = ".damaged"

WRITE_BYTES = 1 << 20
"""Bytes per write. Smaller blocks are combined, and larger ones are split."""

SYNC_BYTES = 8 << 20
"""Bytes written to a snapshot file after which it is fsynced."""

READ_BYTES = 1 << 20
"""Bytes read and verified at a time, which takes about 1 ms."""


def snapshot_name(snapshot: Snapshot) -> str:
    """Return a snapshot's file name. Names sort in the order of their indexes."""
    return f"{snapshot.index:016x}-{snapshot.term:016x}{SUFFIX}"


class UnpublishedSnapshot:
    """A snapshot file under a temporary name. Its owner must publish or discard it.

    ``ref`` is set once the file is complete and durable.
    """

    def __init__(self, owner: SnapshotDirectory, path: str, file: File) -> None:
        self.path = path
        self.file = file
        self.ref: SnapshotRef | None = None
        self._owner = owner
        self._unsynced = 0

    async def discard(self) -> None:
        """Close and remove the file. Idempotent. Raises StorageError."""
        await self._owner.forget(self)

    async def _write_at(self, offset: int, data: bytes) -> None:
        """Write ``data``, with an fsync every ``SYNC_BYTES``. Remove the file if the disk is full."""
        try:
            for start in range(0, len(data), WRITE_BYTES):
                piece = data[start : start + WRITE_BYTES]
                self._unsynced += len(piece)
                due = self._unsynced >= SYNC_BYTES
                await self.file.write(offset + start, piece, sync=due)
                if due:
                    self._unsynced = 0
        except NoSpace:
            await self.discard()
            raise

    async def _sync(self) -> None:
        try:
            await self.file.sync()
        except NoSpace:
            await self.discard()
            raise


class SnapshotDraft(UnpublishedSnapshot):
    """A snapshot being created: ``write`` each block, then call ``finish``.

    Both can raise ``StorageError``. After ``NoSpace`` the file has been removed.
    """

    def __init__(self, owner: SnapshotDirectory, path: str, file: File, meta: SnapshotMeta) -> None:
        super().__init__(owner, path, file)
        self._snapshot = meta.snapshot
        self._encoder = SnapshotEncoder(meta)
        self._pending = [self._encoder.begin()]
        self._written = 0

    async def write(self, block: Block) -> None:
        """Add a block. Small blocks are buffered and written together."""
        self._pending.append(self._encoder.block(block))
        if self._encoder.size - self._written >= WRITE_BYTES:
            await self._flush()

    async def finish(self) -> SnapshotRef:
        """Write the trailer and fsync the file, which keeps its temporary name."""
        self._pending.append(self._encoder.end())
        await self._flush()
        await self._sync()
        self.ref = SnapshotRef(self._snapshot, self._encoder.size, self._encoder.checksum)
        return self.ref

    async def _flush(self) -> None:
        data = b"".join(self._pending)
        self._pending.clear()
        offset, self._written = self._written, self._written + len(data)
        await self._write_at(offset, data)


class ScratchFile(UnpublishedSnapshot):
    """A temporary file in another format, which is never published. ``size`` is its size in bytes."""

    size = 0

    async def write(self, offset: int, data: bytes) -> None:
        """Write at ``offset``. Raises ``StorageError``; after ``NoSpace`` the file has been removed."""
        await self._write_at(offset, data)
        self.size = max(self.size, offset + len(data))


class IncomingSnapshot(UnpublishedSnapshot):
    """A snapshot being received in chunks. ``offset`` is the byte offset of the next chunk."""

    def __init__(self, owner: SnapshotDirectory, path: str, file: File, wanted: SnapshotRef) -> None:
        super().__init__(owner, path, file)
        self.wanted = wanted
        self.offset = 0
        self._verified = False

    @property
    def complete(self) -> bool:
        """Whether every byte has arrived."""
        return self.offset == self.wanted.size

    async def write(self, offset: int, data: bytes) -> None:
        """Write the chunk that starts at ``offset``.

        Raises PeerProtocolError if the chunk is out of order or extends past the end, and ``StorageError``.
        After ``NoSpace`` the file has been removed.
        """
        if offset != self.offset or offset + len(data) > self.wanted.size:
            raise PeerProtocolError(
                f"{len(data)} bytes at offset {offset} of a snapshot of {self.wanted.size} bytes, "
                f"of which {self.offset} have arrived"
            )
        await self._write_at(offset, data)
        self.offset += len(data)

    async def blocks(self) -> AsyncGenerator[Block]:
        """Yield the received blocks. They are verified only once the iteration has finished.

        Raises SnapshotDamaged or FormatTooNew, after removing the file.
        """
        try:
            async with aclosing(_verified(self.file, self.path, self.wanted)) as blocks:
                async for block in blocks:
                    yield block
        except SnapshotDamaged, FormatTooNew:
            await self.discard()
            raise
        self._verified = True

    async def finish(self) -> SnapshotRef:
        """Verify the file, unless ``blocks`` already has, and fsync it. It keeps its temporary name.

        Raises ``StorageError``. After SnapshotDamaged, FormatTooNew or ``NoSpace`` the file has been removed.
        """
        if not self._verified:
            async with aclosing(self.blocks()) as blocks:
                async for _ in blocks:
                    pass
        await self._sync()
        self.ref = self.wanted
        return self.ref


class SnapshotReader:
    """Read access to a member's snapshot directory. Every method can raise ``StorageError``."""

    def __init__(self, disk: ReadableDisk, directory: str) -> None:
        self._readable = disk
        self._directory = directory

    async def read(self, ref: SnapshotRef, suffix: str = "") -> AsyncGenerator[Block]:
        """Yield the blocks of a snapshot. They are verified only once the iteration has finished.

        ``suffix`` follows the file's usual name. Raises SnapshotDamaged if the file is missing, unreadable,
        corrupt or does not match ``ref``, and FormatTooNew. Close the iterator if you stop early.
        """
        path = self._path(snapshot_name(ref.snapshot) + suffix)
        file = await self.open(ref, suffix)
        try:
            async with aclosing(_verified(file, path, ref)) as blocks:
                async for block in blocks:
                    yield block
        finally:
            await file.close()

    async def open(self, ref: SnapshotRef, suffix: str = "") -> ReadableFile:
        """Open a snapshot file without verifying it.

        The caller closes it. Raises SnapshotDamaged if missing.
        """
        name = snapshot_name(ref.snapshot) + suffix
        if name not in await self._readable.list(self._directory):
            raise SnapshotDamaged(self._path(name), 0, "the file is missing")
        return await self._readable.open(self._path(name))

    async def wrongly_marked(self, refs: Sequence[SnapshotRef]) -> list[SnapshotRef]:
        """Return those of ``refs`` that are marked as damaged but intact after all: a read error can pass."""
        names = await self._readable.list(self._directory) if refs else []
        marked = [ref for ref in refs if snapshot_name(ref.snapshot) + DAMAGED_SUFFIX in names]
        return [ref for ref in marked if await self._is_intact(ref, DAMAGED_SUFFIX)]

    async def headers(self) -> list[SnapshotMeta]:
        """Return the header of each snapshot file, except for corrupt ones."""
        found = []
        for name in await self._readable.list(self._directory):
            if name.endswith(SUFFIX) and (meta := await self._read_meta(self._path(name))) is not None:
                found.append(meta)
        return found

    async def _read_meta(self, path: str) -> SnapshotMeta | None:
        decoder = SnapshotDecoder(path)
        file = await self._readable.open(path)
        try:
            with suppress(SnapshotDamaged, FormatTooNew):
                decoder.feed(await _read(file, path, 0))
        finally:
            await file.close()
        return decoder.meta

    async def _is_intact(self, ref: SnapshotRef, suffix: str) -> bool:
        try:
            async with aclosing(self.read(ref, suffix)) as blocks:
                async for _ in blocks:
                    pass
        except SnapshotDamaged, FormatTooNew:
            return False
        return True

    def _path(self, name: str) -> str:
        return f"{self._directory}/{name}"


class SnapshotDirectory(SnapshotReader):
    """A member's snapshot directory. Every method can raise ``StorageError``.

    Only one task may use it at a time, except for ``open`` and operations on the files themselves.
    """

    def __init__(self, disk: Disk, directory: str) -> None:
        super().__init__(disk, directory)
        self._disk = disk
        self._made = False
        self._drafts = 0
        self._unpublished: dict[str, UnpublishedSnapshot] = {}
        self._incoming: IncomingSnapshot | None = None
        self._published: dict[str, SnapshotRef] = {}

    async def make_directory(self) -> None:
        """Create the directory and its parents, unless this object has done so before."""
        if not self._made:
            await self._disk.make_directories(self._directory)
            self._made = True

    async def create(self, meta: SnapshotMeta) -> SnapshotDraft:
        """Start a new snapshot. Several can be in progress concurrently, such as one for a backup."""
        self._drafts += 1
        name = f"{snapshot_name(meta.snapshot)}.{self._drafts}{DRAFT_SUFFIX}"
        draft = SnapshotDraft(self, self._path(name), await self._create(name), meta)
        self._unpublished[name] = draft
        return draft

    async def create_scratch(self) -> ScratchFile:
        """Create a temporary file. Like a draft, it is removed at the next startup if it is left behind."""
        self._drafts += 1
        name = f"backup.{self._drafts}{DRAFT_SUFFIX}"
        scratch = ScratchFile(self, self._path(name), await self._create(name))
        self._unpublished[name] = scratch
        return scratch

    async def receive(self, wanted: SnapshotRef) -> IncomingSnapshot:
        """Start receiving a snapshot, or resume where an earlier attempt stopped.

        Any other partly received snapshot is discarded.
        """
        incoming = self._incoming
        if incoming is not None and incoming.wanted == wanted and incoming.ref is None:
            return incoming
        if incoming is not None:
            await incoming.discard()
        name = snapshot_name(wanted.snapshot) + PART_SUFFIX
        self._incoming = IncomingSnapshot(self, self._path(name), await self._create(name), wanted)
        self._unpublished[name] = self._incoming
        return self._incoming

    async def publish(self, finished: UnpublishedSnapshot) -> SnapshotRef:
        """Durably rename a finished snapshot to its final name, and return its reference.

        If one with the same index and term is already published, it has the same state, and the WAL may refer
        to it by its checksum. In that case the new file is removed and the existing reference is returned.
        """
        ref = finished.ref
        assert ref is not None, "published before it was finished"
        name = snapshot_name(ref.snapshot)
        if (existing := self._published.get(name)) is not None:
            await finished.discard()
            return existing
        await self._disk.rename(finished.path, self._path(name))
        await self._disk.sync_directory(self._directory)
        self._published[name] = ref
        await self._release(finished)
        return ref

    async def mark_damaged(self, ref: SnapshotRef) -> None:
        """Rename a corrupt snapshot to ``.damaged``, if its file exists."""
        name = snapshot_name(ref.snapshot)
        self._published.pop(name, None)
        if name in await self._disk.list(self._directory):
            await self._disk.rename(self._path(name), self._path(name + DAMAGED_SUFFIX))
            await self._disk.sync_directory(self._directory)

    async def reinstate(self, ref: SnapshotRef) -> None:
        """Undo ``mark_damaged``."""
        name = snapshot_name(ref.snapshot)
        await self._disk.rename(self._path(name + DAMAGED_SUFFIX), self._path(name))
        await self._disk.sync_directory(self._directory)

    async def keep(self, refs: Sequence[SnapshotRef]) -> None:
        """Remove all snapshots except ``refs``, and all temporary files left by an earlier run.

        Files that are being created or received stay. Call this at startup with the snapshots registered in
        the WAL.
        """
        self._published = {snapshot_name(ref.snapshot): ref for ref in refs}
        stale = [
            name
            for name in await self._disk.list(self._directory)
            if name.endswith((SUFFIX, DRAFT_SUFFIX, PART_SUFFIX))
            and name not in self._published
            and name not in self._unpublished
        ]
        for name in stale:
            await self._disk.remove(self._path(name))
        if stale:
            await self._disk.sync_directory(self._directory)

    async def forget(self, unpublished: UnpublishedSnapshot) -> None:
        """Close and remove an unpublished file, if it still exists."""
        if await self._release(unpublished):
            await self._disk.remove(unpublished.path)

    async def close(self) -> None:
        """Close the files that are still being created or received. The next startup removes them."""
        for unpublished in list(self._unpublished.values()):
            await self._release(unpublished)

    async def _release(self, unpublished: UnpublishedSnapshot) -> bool:
        """Close a temporary file and stop tracking it. Return whether it was still tracked."""
        await unpublished.file.close()
        if unpublished is self._incoming:
            self._incoming = None
        name = unpublished.path.removeprefix(f"{self._directory}/")
        return self._unpublished.pop(name, None) is not None

    async def _create(self, name: str) -> File:
        await self.make_directory()
        return await self._disk.create(self._path(name))


async def _verified(file: ReadableFile, path: str, ref: SnapshotRef) -> AsyncGenerator[Block]:
    """Yield the blocks of an open file, while verifying that the whole file matches ``ref``."""
    if (size := await file.size()) != ref.size:
        raise SnapshotDamaged(path, min(size, ref.size), f"it has {size} bytes where it had {ref.size}")
    decoder = SnapshotDecoder(path)
    offset = 0
    while data := await _read(file, path, offset):
        offset += len(data)
        blocks = decoder.feed(data)
        if decoder.meta is not None and decoder.meta.snapshot != ref.snapshot:
            raise SnapshotDamaged(path, 0, "its index, term or configuration is not the expected one")
        for block in blocks:
            yield block
    decoder.finish()
    if decoder.checksum != ref.checksum:
        raise SnapshotDamaged(path, 0, "its checksum is not the expected one")


async def _read(file: ReadableFile, path: str, offset: int) -> bytes:
    try:
        return await file.read(offset, READ_BYTES)
    except StorageError as error:  # an unreadable sector counts as corruption
        raise SnapshotDamaged(path, offset, str(error)) from error

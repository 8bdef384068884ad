"""WAL segment files: naming, creation and preallocation.

A segment is created under a draft name, preallocated, fsynced and only then renamed. An empty segment (all
zeros) is a *spare*. **Space is reserved before a proposal is accepted**: a new spare is created as soon as
the previous one goes into use, so a full disk is detected a whole segment in advance.
"""

import asyncio
import contextlib
from dataclasses import asdict, dataclass

from raftkv.errors import NoSpace, StorageError
from raftkv.server.storage.disk import Disk, File

SUFFIX = ".wal"
DRAFT_SUFFIX = ".draft"
SEQUENCE_DIGITS = 16

TAIL_BYTES = 256
"""Bytes at the end of a segment's content that a member reads again, to notice an overwritten file."""


@dataclass(slots=True)
class Segment:
    """A segment file.

    ``offset`` is where the next batch goes. ``base`` is the segment's position in the log, and ``last_index``
    the index of the last entry before the segment.
    """

    sequence: int
    path: str
    size: int
    base: int = 0
    offset: int = 0
    last_index: int = 0


@dataclass(slots=True, kw_only=True)
class OpenSegment(Segment):
    """A segment whose file is open for writing. ``tail`` is the end of this run's last write to it."""

    file: File
    tail: bytes = b""

    def advance(self, written: bytes) -> None:
        """Note that these bytes were written at ``offset``."""
        self.offset += len(written)
        self.tail = written[-TAIL_BYTES:]


async def open_segment(disk: Disk, segment: Segment) -> OpenSegment:
    """Open a segment's file for writing."""
    return OpenSegment(**asdict(segment), file=await disk.open(segment.path))


def segment_name(sequence: int) -> str:
    """Return a segment's file name. Names sort in the order of their sequence numbers."""
    return f"{sequence:0{SEQUENCE_DIGITS}d}{SUFFIX}"


def parse_segment_name(name: str) -> int | None:
    """Return the sequence number in a file name, or None if it is not a segment's name."""
    digits = name.removesuffix(SUFFIX)
    if len(digits) != SEQUENCE_DIGITS or not (digits.isascii() and digits.isdigit()) or digits == name:
        return None
    return int(digits)


async def publish_segment(disk: Disk, directory: str, sequence: int, size: int, content: bytes) -> None:
    """Durably create a segment of ``size`` bytes that starts with ``content``.

    The file gets its name only after its contents are durable. Raises ``NoSpace``, leaving no file behind.
    """
    path = f"{directory}/{segment_name(sequence)}"
    draft = path + DRAFT_SUFFIX
    file = await disk.create(draft)
    try:
        await file.preallocate(size)
        if content:
            await file.write(0, content, sync=False)
        await file.sync()
        await disk.rename(draft, path)
        await disk.sync_directory(directory)
    except NoSpace:
        await disk.remove(draft)
        raise
    finally:
        await file.close()


class SegmentSupply:
    """Keeps one preallocated spare segment ready.

    ``has_space`` is False from a failed attempt to create the spare until an attempt succeeds.
    """

    def __init__(self, disk: Disk, directory: str, segment_bytes: int, retry_seconds: float) -> None:
        self.has_space = True
        self._disk = disk
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._retry_seconds = retry_seconds
        self._spare: OpenSegment | None = None
        self._next = 0
        self._preparing = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._failure: StorageError | None = None

    @property
    def spare(self) -> OpenSegment | None:
        """The next segment, if it exists and is durable."""
        return self._spare

    async def begin(self, sequence: int, spare: OpenSegment | None) -> None:
        """Start with ``sequence`` as the next segment. ``spare`` is that segment, if it already exists."""
        self._next = sequence
        self._spare = spare
        if not await self.reserve():
            self.prepare()

    async def reserve(self) -> bool:
        """Create the next segment if necessary, and return whether it exists."""
        self.check()
        async with self._preparing:
            if self._spare is None:
                try:
                    self._spare = await self._make()
                except NoSpace:
                    self.has_space = False
                    return False
                except StorageError as error:
                    self._failure = error
                    self.check()
            self.has_space = True
            return True

    def prepare(self) -> None:
        """Create the next segment in the background, retrying until there is enough space."""
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._prepare(), name="wal-prepare")

    def check(self) -> None:
        """Raise the error from an earlier attempt, if one failed for a reason other than a full disk."""
        if self._failure is not None:
            raise StorageError(f"the next segment could not be created: {self._failure}") from self._failure

    async def take(self, minimum: int) -> OpenSegment:
        """Return the next segment, grown to at least ``minimum`` bytes. Raises ``NoSpace``."""
        if not await self.reserve() or self._spare is None:
            raise NoSpace(
                f"{self._directory}: no space for segment {self._next} of {self._segment_bytes} bytes"
            )
        spare = self._spare
        if spare.size < minimum:
            await spare.file.preallocate(minimum)
            await spare.file.sync()
            spare.size = minimum
        self._spare = None
        self._next += 1
        return spare

    async def close(self) -> None:
        """Stop the background task and close the spare."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
        if self._spare is not None:
            await self._spare.file.close()

    async def _make(self) -> OpenSegment:
        sequence, size = self._next, self._segment_bytes
        await publish_segment(self._disk, self._directory, sequence, size, b"")
        path = f"{self._directory}/{segment_name(sequence)}"
        return await open_segment(self._disk, Segment(sequence, path, size))

    async def _prepare(self) -> None:
        with contextlib.suppress(StorageError):  # reserve() stores the error, and the next save raises it
            while not await self.reserve():  # noqa: ASYNC110 - no event signals free disk space
                await asyncio.sleep(self._retry_seconds)

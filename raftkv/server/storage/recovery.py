"""WAL recovery at startup: return everything that was acknowledged, or refuse to start.

The hard part is to distinguish an interrupted write from corruption. After the last valid batch there can be:

- Only zeros. This is the normal end of the log.
- The end of a file that used to be longer (segments are preallocated to their full size). Acknowledged data
  may have been lost, so recovery fails.
- Invalid bytes, and no later evidence that they were ever durable. This is a *torn tail*: the write that a
  crash interrupted. It was never acknowledged, so it is erased and reported.
- Invalid bytes that are known to have been durable. A later batch header or a later non-empty segment proves
  that, because each is written only after everything before it was fsynced. The very first batch was also
  durable, before its segment was named or the previous segment was deleted. This is *corruption* of
  acknowledged data. Recovery fails; it never shortens the log.

Segments are deleted one at a time, oldest first, so their numbers have no gaps. They are deleted only below
the oldest registered snapshot, so a log that starts later than that has lost data.

``read_log`` only reads. ``repair`` writes, and runs before anything else is written.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from io import BytesIO
from typing import NamedTuple

from raftkv.errors import FormatTooNew, StorageCorrupt, StorageError
from raftkv.server.storage.disk import ZEROS, Disk, File, ReadableDisk, ReadableFile
from raftkv.server.storage.records import (
    BATCH_HEADER_BYTES,
    MARKER_BYTES,
    MIN_SEGMENT_HEADER_BYTES,
    BadFrame,
    Batch,
    BatchHeader,
    Metadata,
    RecordType,
    SegmentHeader,
    decode_batch,
    decode_batch_header,
    decode_records,
    decode_segment_header,
)
from raftkv.server.storage.replay import Replay
from raftkv.server.storage.segments import DRAFT_SUFFIX, Segment, parse_segment_name, segment_name
from raftkv.trace import TornTailCut

CHUNK_BYTES = len(ZEROS)
NO_METADATA = Metadata(0, 0, "")


BatchCallback = Callable[[Segment, Batch, bytes], None]
"""Callback that receives a segment, a valid batch in it, and the segment's contents."""


@dataclass(slots=True)
class TornTail:
    """Invalid bytes from ``start`` to ``end`` of a segment. ``fault`` is the offset where decoding failed."""

    segment: Segment
    start: int
    end: int
    fault: int
    reason: str

    def corruption(self) -> StorageCorrupt:
        """Return the error to raise if these bytes turn out to have been durable."""
        return StorageCorrupt(self.segment.path, self.fault, self.reason)


class LastBatch(NamedTuple):
    """The bytes of the last valid batch, and their offset in a segment."""

    segment: Segment
    start: int
    data: bytes


@dataclass(slots=True)
class RecoveredLog:
    """The state of recovery so far; when it has finished, the whole log.

    ``segments`` are the non-empty segments. The next batch goes into the last of them, with the batch number
    ``number`` and the previous checksum ``chain``. ``unused`` are the empty segments after it. ``observe`` is
    called for each valid batch.
    """

    observe: BatchCallback = lambda _segment, _batch, _data: None
    replay: Replay = field(default_factory=Replay)
    segments: list[Segment] = field(default_factory=list)
    unused: list[Segment] = field(default_factory=list)
    metadata: Metadata = NO_METADATA
    marker: bytes = b""
    number: int = 1
    chain: int = 0
    tear: TornTail | None = None
    last_batch: LastBatch | None = None

    @property
    def current(self) -> Segment | None:
        """The last non-empty segment."""
        return self.segments[-1] if self.segments else None

    @property
    def position(self) -> int:
        """The log position of the end of the last valid batch."""
        return self.segments[-1].base + self.segments[-1].offset if self.segments else 0

    def moved_to(self, directory: str) -> None:
        """Note that the segments are now in ``directory``."""
        for segment in (*self.segments, *self.unused):
            segment.path = f"{directory}/{segment_name(segment.sequence)}"


class _Image:
    """A segment's contents in memory. Trailing zeros start at ``used_end``, and ``data`` may omit them."""

    def __init__(self, data: bytes, used_end: int, size: int) -> None:
        self.data = data
        self.used_end = used_end
        self._size = size

    def batch_at(self, offset: int, marker: bytes) -> Batch:
        """Return the batch at ``offset``. Raises ``BadFrame``."""
        try:
            return decode_batch(self.data, offset, marker)
        except BadFrame:
            if len(self.data) >= self._size:
                raise
        self.data += bytes(self._size - len(self.data))  # a batch may end in zeros
        return decode_batch(self.data, offset, marker)


async def read_log(
    disk: ReadableDisk, directory: str, *, into: RecoveredLog | None = None, written: int = 0
) -> RecoveredLog:
    """Read and verify every segment.

    Pass an empty ``RecoveredLog`` as ``into`` to see how far recovery got if it fails. ``written`` is the
    length of a log that this process has just created; the zeros after it are not read. Raises
    ``StorageCorrupt``, ``FormatTooNew`` or ``StorageError``.
    """
    names = await disk.list(directory)
    sequences = [number for name in names if (number := parse_segment_name(name)) is not None]
    if not sequences:
        raise StorageError(f"{directory}: there is no log")
    log = RecoveredLog() if into is None else into
    for expected, sequence in enumerate(sequences, start=sequences[0]):
        if sequence != expected:
            raise _missing(directory, expected)
        path = f"{directory}/{segment_name(sequence)}"
        file = await disk.open(path)
        try:
            segment = Segment(sequence, path, await file.size())
            image = await _read_image(file, segment.size, written or segment.size)
        finally:
            await file.close()
        try:
            _add_segment(log, segment, image)
        except FormatTooNew as error:
            raise FormatTooNew(f"{path}: {error}") from error
    if not log.replay.is_covered:
        raise _missing(directory, sequences[0] - 1)
    return log


async def read_header(disk: ReadableDisk, directory: str) -> SegmentHeader | None:
    """Return the first valid segment header in a directory, which says whose log it is; None if it has none.

    Raises ``FormatTooNew`` or ``StorageError``.
    """
    for name in await disk.list(directory):
        if parse_segment_name(name) is not None:
            file = await disk.open(f"{directory}/{name}")
            try:
                return decode_segment_header(await file.read(0, CHUNK_BYTES))[0]
            except BadFrame:
                continue
            finally:
                await file.close()
    return None


def _missing(directory: str, sequence: int) -> StorageCorrupt:
    return StorageCorrupt(f"{directory}/{segment_name(sequence)}", 0, "the segment is missing")


async def repair(disk: Disk, directory: str, log: RecoveredLog) -> TornTailCut | None:
    """Make a log that was just read durable, erase its torn tail and remove draft segments.

    Returns a report of the tail, if there was one. The last batch is written again. If its fsync had failed,
    the kernel marked its pages clean: they can still be read, and another fsync reports success, but they are
    not on the disk.
    """
    for segment in (*log.segments, *log.unused):
        async with _opened(disk, segment) as file:
            await file.sync()  # a killed process may have left data in the page cache only
    for name in await disk.list(directory):
        if name.endswith(DRAFT_SUFFIX):
            await disk.remove(f"{directory}/{name}")
    await disk.sync_directory(directory)
    if (last := log.last_batch) is not None:
        async with _opened(disk, last.segment) as file:
            await file.write(last.start, last.data, sync=True)
    if (tear := log.tear) is None:
        return None
    length = tear.end - tear.start
    if tear.segment is log.current:
        async with _opened(disk, tear.segment) as file:
            await file.write(tear.start, bytes(length), sync=True)
    else:
        await _remove_unused(disk, directory, log)
    return TornTailCut(segment_name(tear.segment.sequence), tear.start, length)


@asynccontextmanager
async def _opened(disk: Disk, segment: Segment) -> AsyncIterator[File]:
    file = await disk.open(segment.path)
    try:
        yield file
    finally:
        await file.close()


async def _remove_unused(disk: Disk, directory: str, log: RecoveredLog) -> None:
    """Remove a segment whose first write is torn, and any empty ones after it, newest first.

    Zeroing it is not enough. If that fsync failed, the next start would read zeros from the page cache and
    append to the previous segment, and a power loss would bring back a header that contradicts the log.
    """
    while log.unused:
        await disk.remove(log.unused.pop().path)
        await disk.sync_directory(directory)


async def _read_image(file: ReadableFile, size: int, end: int) -> _Image:
    """Read a segment of ``size`` bytes, which has only zeros after ``end``."""
    # Joining a list of chunks would need twice the memory, and page faults cost more than the reads.
    content = BytesIO()
    last, last_offset = b"", 0
    for offset in range(0, end, CHUNK_BYTES):
        chunk = await file.read(offset, CHUNK_BYTES)
        if not ZEROS.startswith(chunk):
            content.seek(offset)  # BytesIO fills the gap with zeros
            content.write(chunk)
            last, last_offset = chunk, offset
    return _Image(content.getvalue(), last_offset + len(last.rstrip(b"\0")), size)


def _add_segment(log: RecoveredLog, segment: Segment, image: _Image) -> None:
    """Verify the next segment and add it to ``log``."""
    if image.used_end == 0 and segment.sequence > 1:
        if segment.size < MIN_SEGMENT_HEADER_BYTES:  # even an unused segment has its full size
            raise StorageCorrupt(segment.path, segment.size, "the file ends where its header should be")
        if log.current is None:  # the first segment is never empty
            raise _missing(segment.path.rpartition("/")[0], segment.sequence - 1)
        log.unused.append(segment)
        return
    fault = 0
    try:
        header, fault = decode_segment_header(image.data)
        _check_continuity(log, segment, header)
        log.tear = None  # this header shows where the previous segment ends; bytes after that are no batch
        _check_first_batch(header, image, fault, segment)
    except BadFrame as error:
        _add_torn_segment(log, TornTail(segment, 0, image.used_end, fault, str(error)), image)
        return
    log.segments.append(segment)
    log.metadata, log.marker = header.metadata, header.marker
    log.number, log.chain = header.number, header.chain
    segment.base, segment.offset, segment.last_index = header.base, fault, log.replay.last_index
    _read_batches(log, segment, image)
    _check_size(log, segment, header.size)


def _check_size(log: RecoveredLog, segment: Segment, size: int) -> None:
    """Raise StorageCorrupt if a segment was truncated where it may have held batches.

    Batches are contiguous, so nothing is lost if the remaining file ends in zeros.
    """
    ends_in_zeros = log.tear is None and segment.size - segment.offset >= MARKER_BYTES
    if segment.size < size and not ends_in_zeros:
        raise _truncated(segment, size)


def _truncated(segment: Segment, size: int) -> StorageCorrupt:
    return StorageCorrupt(segment.path, segment.size, f"the file ends here, but should have {size} bytes")


def _add_torn_segment(log: RecoveredLog, tear: TornTail, image: _Image) -> None:
    """Handle a segment whose header or first batch is invalid. Both are stored by one write.

    Either a crash interrupted that write, or the segment is corrupt. In the oldest segment it is always
    corruption, because the write was durable before the segment was named or its predecessor was deleted.
    """
    if log.tear is not None:
        raise log.tear.corruption()
    if log.current is None or log.unused or _proves_durable(log, image, 0):
        raise tear.corruption()
    if (
        tear.segment.size - tear.end < BATCH_HEADER_BYTES
    ):  # a segment always has a reserve after its first write
        raise StorageCorrupt(tear.segment.path, tear.end, "the file is truncated here")
    log.tear = tear
    log.unused.append(tear.segment)


def _check_continuity(log: RecoveredLog, segment: Segment, header: SegmentHeader) -> None:
    """Verify that a segment continues exactly where the previous one ends."""
    current = log.current
    if header.sequence != segment.sequence:
        raise StorageCorrupt(
            segment.path, 0, f"the file was renamed: its header says segment {header.sequence}"
        )
    if current is None and segment.sequence > 1:
        return  # the earlier segments were deleted after a snapshot
    if current is not None and (header.metadata, header.marker) != (log.metadata, log.marker):
        raise StorageCorrupt(segment.path, 0, "the segment belongs to another log")
    if not log.unused and (header.base, header.number, header.chain) == (log.position, log.number, log.chain):
        return
    if log.tear is not None:
        raise log.tear.corruption()
    if current is None:
        raise StorageCorrupt(segment.path, 0, "the log does not begin with this segment")
    raise StorageCorrupt(current.path, current.offset, "batches are missing before the next segment")


def _check_first_batch(header: SegmentHeader, image: _Image, start: int, segment: Segment) -> None:
    """Verify the batch that was written together with the segment header."""
    if segment.size < header.size and segment.size == image.used_end:
        raise _truncated(segment, header.size)
    batch = image.batch_at(start, header.marker).header
    if (batch.number, batch.previous, batch.durable) != (header.number, header.chain, header.base):
        raise BadFrame("the first batch does not continue the one before")


def _read_batches(log: RecoveredLog, segment: Segment, image: _Image) -> None:
    start = last = segment.offset
    while segment.offset < image.used_end:
        try:
            batch = image.batch_at(segment.offset, log.marker)
            _check_chain(log, batch.header)
        except BadFrame as error:
            log.tear = TornTail(segment, segment.offset, image.used_end, segment.offset, str(error))
            if _proves_durable(log, image, segment.offset):
                raise log.tear.corruption() from error
            break
        try:
            if segment.offset == start and segment.sequence > 1:
                _check_checkpoint(batch, image.data)
            log.replay.apply(batch.header.hard_state, decode_records(image.data, batch))
        except BadFrame as error:
            raise StorageCorrupt(segment.path, segment.offset, str(error)) from error
        log.observe(segment, batch, image.data)
        last = segment.offset
        log.number, log.chain, segment.offset = log.number + 1, batch.chain, batch.end
    begin = 0 if last == start else last  # the first batch is written together with the header
    log.last_batch = LastBatch(segment, begin, image.data[begin : segment.offset])


def _check_checkpoint(batch: Batch, data: bytes) -> None:
    if batch.start == batch.end or data[batch.start] != RecordType.CHECKPOINT:
        raise BadFrame("the segment does not begin with a checkpoint")


def _check_chain(log: RecoveredLog, header: BatchHeader) -> None:
    if (header.number, header.previous) != (log.number, log.chain) or header.durable > log.position:
        raise BadFrame("a batch does not continue the one before")


def _proves_durable(log: RecoveredLog, image: _Image, start: int) -> bool:
    """Return whether a later batch header proves that the bytes at ``start`` were once durable.

    A valid header is proof even if its records are torn, because it was written only after the previous batch
    had been fsynced.
    """
    found = image.data.find(log.marker, start)
    while found >= 0:
        try:
            header = decode_batch_header(image.data, found, log.marker).header
        except BadFrame:
            pass  # a torn header proves nothing, but a later one may
        else:
            if header.durable > log.position:
                return True
        found = image.data.find(log.marker, found + 1)
    return False

"""The WAL's binary format: segment headers, batches and records. No I/O.

All integers are unsigned and little-endian. ``docs/reference/formats.md`` specifies the format.
A release that adds a record type must first start a new segment with a higher format version.

A segment is a header followed by batches. A batch is the result of one write: a 64-byte header and then
records. The header's checksum covers the checksum of the records and that of the previous header. This chain
detects a batch that comes from another position or from an earlier use of the file.

Each batch header starts with the log's *marker*, eight random bytes chosen when the log was created. After
corrupt data, recovery finds later batches by searching for the marker. Clients cannot guess it, so no stored
value can be mistaken for a batch.

Batches are not split into fixed blocks, as in LevelDB's log, because a large one would need thousands of
fragment headers. They are not padded to sectors either, because a sector is assumed to be written atomically.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from raftkv.errors import FormatTooNew, StorageError
from raftkv.raft.types import Configuration, Entry, HardState, Snapshot
from raftkv.server.storage.snapshot_format import SnapshotRef

FORMAT_VERSION = 1
MAGIC = b"raftkvwl"
MARKER_BYTES = 8

CHECKSUM_BYTES = 32


class RecordType(IntEnum):
    """The first byte of a record. These numbers are part of the file format and never change."""

    ENTRY = 1
    TRUNCATE = 2
    BOOT = 3
    SNAPSHOTS = 4
    CHECKPOINT = 5


_PRELUDE = Struct("<8sII")  # magic, CRC, length of the whole header
_SEGMENT = Struct("<IIQQQI8sQQQH")  # version, flags, sequence ... size, length of the name
_CHECKED_FROM = 12  # in both headers, the CRC covers everything after itself
_BATCH_CHECKED = Struct("<IIIQQQQQ")  # the fields after the marker and the CRC
_BATCH = Struct("<IIIIQQQQQ")  # the same fields with the CRC
_RECORD = Struct("<BBHI")
_ENTRY = Struct("<BBHIQQ")
_PAIR = Struct("<QQ")
_NUMBER = Struct("<BBHIQ")
_U64 = Struct("<Q")
_REF = Struct("<QQQ32sIII")  # index, term, size, checksum, counts of voters, learners, removed

MIN_SEGMENT_HEADER_BYTES = _PRELUDE.size + _SEGMENT.size
"""Size in bytes of a segment header with an empty member name."""

BATCH_HEADER_BYTES = _CHECKED_FROM + _BATCH_CHECKED.size
MAX_PAYLOAD_BYTES = 0xFFFF_FFFF


class BadFrame(StorageError):
    """Bytes that are not a valid header, batch or record.

    Recovery decides if it is a torn tail or corruption.
    """


class Metadata(NamedTuple):
    """The identity of the member that owns a log."""

    cluster_id: int
    member_id: int
    name: str


class SegmentHeader(NamedTuple):
    """The header of a segment, which links it to the previous segment.

    ``base`` is the segment's position in the log: the used bytes of all earlier segments. ``number`` is the
    number of its first batch, and ``chain`` the checksum of the batch before that. ``size`` is the file's
    length in bytes, all of it preallocated before the header was written.
    """

    sequence: int
    base: int
    number: int
    chain: int
    marker: bytes
    metadata: Metadata
    size: int


class BatchHeader(NamedTuple):
    """The header of a batch.

    ``previous`` is the checksum of the previous batch's header. ``durable`` is the position up to which the
    log had been fsynced before this batch was written.
    """

    number: int
    previous: int
    durable: int
    hard_state: HardState


class Batch(NamedTuple):
    """A decoded batch: its header, the header's checksum, and the offsets and checksum of its records."""

    header: BatchHeader
    chain: int
    start: int
    end: int
    records_checksum: int


class Truncate(NamedTuple):
    """Record that deletes the entry at ``from_index`` and all that follow it."""

    from_index: int


class Boot(NamedTuple):
    """Record that the log was opened for the ``number``-th time."""

    number: int


class Snapshots(NamedTuple):
    """Record that replaces the list of registered snapshots. ``refs`` are ordered oldest first.

    With ``reset``, all entries are discarded and the log restarts after the newest snapshot.
    """

    refs: tuple[SnapshotRef, ...]
    reset: bool


class Checkpoint(NamedTuple):
    """Record that summarizes all earlier segments, so that recovery can start at this segment.

    ``boot`` counts the times the log was opened, ``last_index`` is the index of the last entry, and ``refs``
    are the registered snapshots, oldest first.
    """

    boot: int
    last_index: int
    refs: tuple[SnapshotRef, ...]


Record = Entry | Truncate | Boot | Snapshots | Checkpoint


def encode_segment_header(header: SegmentHeader) -> bytes:
    """Encode a segment header. The first batch follows it directly."""
    name = header.metadata.name.encode()
    fields = _SEGMENT.pack(
        FORMAT_VERSION,
        0,
        header.sequence,
        header.base,
        header.number,
        header.chain,
        header.marker,
        header.metadata.cluster_id,
        header.metadata.member_id,
        header.size,
        len(name),
    )
    length = (_PRELUDE.size + len(fields) + len(name)).to_bytes(4, "little")
    return MAGIC + crc32(length + fields + name).to_bytes(4, "little") + length + fields + name


def decode_segment_header(data: bytes) -> tuple[SegmentHeader, int]:
    """Decode the segment header at the start of ``data``, and return it with its length.

    Raises ``BadFrame`` if it is invalid, and ``FormatTooNew`` for a newer format version.
    """
    if len(data) < _PRELUDE.size:
        raise BadFrame("the segment header is missing")
    magic, checksum, length = _PRELUDE.unpack_from(data)
    if magic != MAGIC:
        raise BadFrame("the segment header is missing")
    if not _PRELUDE.size < length <= len(data) or crc32(memoryview(data)[_CHECKED_FROM:length]) != checksum:
        raise BadFrame("the checksum of the segment header is wrong")
    version = int.from_bytes(data[_PRELUDE.size : _PRELUDE.size + 4], "little")
    if version > FORMAT_VERSION:
        msg = f"the log has format version {version}; this raftkv reads up to version {FORMAT_VERSION}"
        raise FormatTooNew(msg)
    if version < 1 or length < MIN_SEGMENT_HEADER_BYTES:
        raise BadFrame("the segment header is malformed")
    return _segment_fields(data, length), length


def _segment_fields(data: bytes, length: int) -> SegmentHeader:
    _, flags, sequence, base, number, chain, marker, cluster_id, member_id, size, name_length = (
        _SEGMENT.unpack_from(data, _PRELUDE.size)
    )
    name = data[_PRELUDE.size + _SEGMENT.size : length]
    if flags or len(name) != name_length:
        raise BadFrame("the segment header is malformed")
    try:
        metadata = Metadata(cluster_id, member_id, name.decode())
    except UnicodeDecodeError as error:
        raise BadFrame("the member name in the segment header is not UTF-8") from error
    return SegmentHeader(sequence, base, number, chain, marker, metadata, size)


def encode_entries(entries: Iterable[Entry], records: list[bytes]) -> None:
    """Append one record for each entry to ``records``."""
    for term, index, kind, data in entries:
        records.append(_ENTRY.pack(RecordType.ENTRY, kind, 0, 16 + len(data), term, index))
        records.append(data)


def encode_truncate(index: int) -> bytes:
    """Encode a ``Truncate`` record."""
    return _NUMBER.pack(RecordType.TRUNCATE, 0, 0, 8, index)


def encode_boot(boot: int) -> bytes:
    """Encode a ``Boot`` record."""
    return _NUMBER.pack(RecordType.BOOT, 0, 0, 8, boot)


def encode_snapshots(refs: Sequence[SnapshotRef], *, reset: bool) -> bytes:
    """Encode a ``Snapshots`` record."""
    body = _encode_refs(refs)
    return _RECORD.pack(RecordType.SNAPSHOTS, reset, 0, len(body)) + body


def encode_checkpoint(checkpoint: Checkpoint) -> bytes:
    """Encode a ``Checkpoint`` record. Every segment but the first begins with one."""
    body = _PAIR.pack(checkpoint.boot, checkpoint.last_index) + _encode_refs(checkpoint.refs)
    return _RECORD.pack(RecordType.CHECKPOINT, 0, 0, len(body)) + body


def _encode_refs(refs: Sequence[SnapshotRef]) -> bytes:
    parts: list[bytes] = []
    for (index, term, configuration), size, checksum in refs:
        assert len(checksum) == CHECKSUM_BYTES, f"a checksum of {len(checksum)} bytes"
        counts = [len(group) for group in configuration]
        parts.append(_REF.pack(index, term, size, checksum, *counts))
        parts.extend(struct.pack(f"<{len(group)}Q", *group) for group in configuration)
    return b"".join(parts)


def encode_batch(marker: bytes, header: BatchHeader, payload: bytes) -> tuple[bytes, int]:
    """Encode a batch. Also return its header's checksum, which is ``previous`` in the next batch."""
    assert len(payload) <= MAX_PAYLOAD_BYTES, f"a batch of {len(payload)} bytes"
    number, previous, durable, hard_state = header
    checked = _BATCH_CHECKED.pack(len(payload), previous, crc32(payload), number, durable, *hard_state)
    chain = crc32(checked)
    return b"".join((marker, chain.to_bytes(4, "little"), checked, payload)), chain


def decode_batch_header(data: bytes, offset: int, marker: bytes) -> Batch:
    """Decode the batch at ``offset``, verifying its header but not its records. Raises ``BadFrame``."""
    start = offset + BATCH_HEADER_BYTES
    if start > len(data) or not data.startswith(marker, offset):
        raise BadFrame("no batch starts here")
    (chain, length, previous, checksum, number, durable, *state) = _BATCH.unpack_from(
        data, offset + MARKER_BYTES
    )
    if crc32(data[offset + _CHECKED_FROM : start]) != chain:
        raise BadFrame("the checksum of a batch header is wrong")
    header = BatchHeader(number, previous, durable, HardState(*state))
    return Batch(header, chain, start, start + length, checksum)


def decode_batch(data: bytes, offset: int, marker: bytes) -> Batch:
    """Decode the batch at ``offset``, verifying its header and its records. Raises ``BadFrame``."""
    batch = decode_batch_header(data, offset, marker)
    if batch.end > len(data):
        raise BadFrame("a batch runs beyond its segment")
    if crc32(memoryview(data)[batch.start : batch.end]) != batch.records_checksum:
        raise BadFrame("the checksum of a batch's records is wrong")
    return batch


def decode_records(data: bytes, batch: Batch) -> Iterator[Record]:
    """Yield the records of a verified batch.

    Raises ``BadFrame`` if they are malformed (the checksum is correct, so this is not a torn write), and
    ``FormatTooNew`` for an unknown record type.
    """
    offset, end = batch.start, batch.end
    while offset < end:
        if end - offset < _RECORD.size:
            raise BadFrame("a record is truncated")
        record_type, kind, _, length = _RECORD.unpack_from(data, offset)
        body = offset + _RECORD.size
        offset = body + length
        if offset > end:
            raise BadFrame("a record is truncated")
        if record_type == RecordType.ENTRY and length >= _PAIR.size:
            term, index = _PAIR.unpack_from(data, body)
            yield Entry(term, index, kind, data[body + _PAIR.size : offset])
        else:
            yield _decode_control_record(record_type, kind, data[body:offset])


def _decode_control_record(record_type: int, kind: int, body: bytes) -> Record:
    match record_type:
        case RecordType.TRUNCATE if len(body) == _U64.size:
            return Truncate(*_U64.unpack(body))
        case RecordType.BOOT if len(body) == _U64.size:
            return Boot(*_U64.unpack(body))
        case RecordType.SNAPSHOTS if kind in (0, 1):
            return Snapshots(_decode_refs(body, 0), reset=kind == 1)
        case RecordType.CHECKPOINT if len(body) >= _PAIR.size:
            boot, last_index = _PAIR.unpack_from(body)
            return Checkpoint(boot, last_index, _decode_refs(body, _PAIR.size))
    if record_type not in set(RecordType):
        raise FormatTooNew(f"the log has a record of type {record_type}; it was written by a newer raftkv")
    raise BadFrame(f"a record of type {record_type} and kind {kind} has {len(body)} bytes")


def _decode_refs(body: bytes, offset: int) -> tuple[SnapshotRef, ...]:
    refs: list[SnapshotRef] = []
    while offset < len(body):
        if len(body) - offset < _REF.size:
            raise BadFrame("a snapshot reference is truncated")
        index, term, size, checksum, *counts = _REF.unpack_from(body, offset)
        offset += _REF.size
        groups: list[tuple[int, ...]] = []
        for count in counts:
            if count > (len(body) - offset) // _U64.size:
                raise BadFrame("a snapshot's configuration is truncated")
            groups.append(struct.unpack_from(f"<{count}Q", body, offset))
            offset += count * _U64.size
        refs.append(SnapshotRef(Snapshot(index, term, Configuration(*groups)), size, checksum))
    return tuple(refs)

"""Reading and verifying backup files.

A backup file is a body, zero padding up to a whole sector, and the SHA-256 of both (the seal). The body is a
snapshot file in raftkv's format, and a bbolt database in etcd's (see ``etcd_format``). The Snapshot call
streams exactly these bytes.

Every function that reads a backup also takes a download of one (see ``backup_download``).
"""

import json
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from hashlib import sha256
from io import BufferedReader, TextIOWrapper
from pathlib import Path
from typing import BinaryIO, Literal, NamedTuple
from zlib import crc32

from raftkv.errors import (
    BackupDamaged,
    BackupNotSealed,
    ExportNotBackup,
    NotABackup,
    SnapshotDamaged,
)
from raftkv.raft import Configuration, Snapshot
from raftkv.server import file_kinds
from raftkv.server.backup_download import DOWNLOAD_COMMAND, DownloadReader
from raftkv.server.etcd_format import SECTOR_BYTES
from raftkv.server.etcd_format.bolt import BoltReader, is_bolt
from raftkv.server.storage.snapshot_format import MAGIC, Block, SnapshotDecoder, SnapshotMeta
lazy from raftkv.server.etcd_format.reader import EtcdReader, Summary

SEAL_BYTES = 32
"""Size of the SHA-256 at the end of a backup file."""

_READ_BYTES = 1 << 20

type BackupFormat = Literal["raftkv", "etcd"]


class Backup(NamedTuple):
    """Description of a backup file. ``size``: bytes of the body; ``checksum``: its CRC-32.

    ``digest`` is the body's SHA-256, which identifies it with or without the seal. In etcd's format, ``meta``
    has no cluster id and no log position.
    """

    meta: SnapshotMeta
    size: int
    checksum: int
    sealed: bool
    digest: bytes
    format: BackupFormat = "raftkv"


@contextmanager
def opened(path: Path) -> Iterator[BinaryIO]:
    """Open a backup, or the backup inside a download. Raises NotABackup for any other file."""
    with path.open("rb") as file:
        start = file.read(file_kinds.START_BYTES)
        if start.startswith(MAGIC):
            yield file
        elif advice := file_kinds.unpacking_advice(start, str(path)):
            raise NotABackup(str(path), advice)
        elif is_bolt(file):
            yield file
        elif file_kinds.is_response(start):
            file.seek(0)
            with TextIOWrapper(file, json.detect_encoding(start), "replace") as text:
                yield BufferedReader(DownloadReader(text, str(path)))
        else:
            raise _not_a_backup(start, str(path))


def _not_a_backup(start: bytes, name: str) -> NotABackup:
    if file_kinds.is_export(start):
        return ExportNotBackup(name, "this is an export of keys and values, not a backup")
    first_line = file_kinds.text_of(start).partition("\n")[0].strip()[:80]
    if not start:
        finding = "the file is empty"
    elif first_line and first_line.isascii() and first_line.isprintable():  # such as an HTTP error
        finding = f"this is not a backup, but text that begins with {first_line!r}"
    else:
        finding = "this is not a backup of raftkv or etcd, or it has lost its header"
    return NotABackup(name, f"{finding}; a backup comes from `snapshot save`, or from: {DOWNLOAD_COMMAND}")


def format_of(path: Path) -> BackupFormat:
    """Return a backup's format. Raises NotABackup."""
    with opened(path) as file:
        return format_of_file(file)


def format_of_file(file: BinaryIO) -> BackupFormat:
    """Like ``format_of``, for the result of ``opened``."""
    file.seek(0)
    return "etcd" if file.read(len(MAGIC)) != MAGIC and is_bolt(file) else "raftkv"


def verify_backup(path: Path) -> Backup:
    """Verify a backup file in either format, and describe it. Raises the errors of ``read_backup``."""
    with opened(path) as file:
        if format_of_file(file) == "raftkv":
            return read_blocks(file, path, lambda _: None)
        reader, describe = open_etcd(file, path, needs_seal=False)
        return describe(reader.summarize())


def open_etcd(
    file: BinaryIO, path: Path, *, needs_seal: bool
) -> tuple[EtcdReader, Callable[[Summary], Backup]]:
    """Verify the start and seal of an etcd backup. Return its reader, and a function to describe it."""
    size = file.seek(0, os.SEEK_END)
    sealed = size % SECTOR_BYTES == SEAL_BYTES
    size -= SEAL_BYTES * sealed
    reader = EtcdReader(BoltReader(file, size, str(path)), str(path))
    if needs_seal and not sealed:
        raise not_sealed(path, "the file db copied from etcd's data directory")
    hashed, checksum = sha256(), 0
    file.seek(0)
    for offset in range(0, size, _READ_BYTES):
        data = file.read(min(_READ_BYTES, size - offset))
        hashed.update(data)
        checksum = crc32(data, checksum)
    if sealed and file.read(SEAL_BYTES) != hashed.digest():
        raise BackupDamaged(str(path), size, "the SHA-256 at its end is wrong")

    def describe(summary: Summary) -> Backup:
        meta = SnapshotMeta(0, Snapshot(0, 0, Configuration(())), *summary)
        return Backup(meta, size, checksum, sealed, hashed.digest(), "etcd")

    return reader, describe


def not_sealed(path: Path, origin: str) -> BackupNotSealed:
    """Return the error for a file without a seal, which may be the one that ``origin`` describes."""
    return BackupNotSealed(
        f"{path}: the SHA-256 at its end is missing. The file is truncated, or it is {origin}; "
        "restore such a snapshot with --skip-hash-check"
    )


def read_backup(path: Path, take: Callable[[Block], object]) -> Backup:
    """Read and verify a backup file in raftkv's format, passing each block to ``take``.

    The blocks are verified only once this function returns. A snapshot file copied from a data directory is
    accepted too; it has no seal. Raises SnapshotDamaged, FormatTooNew and OSError.
    """
    with opened(path) as file:
        return read_blocks(file, path, take)


def read_blocks(file: BinaryIO, path: Path, take: Callable[[Block], object]) -> Backup:
    """Like ``read_backup``, for the result of ``opened``."""
    decoder = SnapshotDecoder(str(path), padding=SECTOR_BYTES - 1)
    hashed, checksum, size = sha256(), 0, 0
    body = file.seek(0, os.SEEK_END) - SEAL_BYTES
    file.seek(0)
    while size < body and (data := file.read(min(_READ_BYTES, body - size))):
        size += len(data)
        hashed.update(data)
        for block in decoder.feed(data):
            take(block)
        checksum = crc32(_without_padding(data, size, decoder), checksum)
    tail = file.read(SEAL_BYTES)
    sealed = bool(decoder.checksum)
    if sealed and tail != hashed.digest():
        raise SnapshotDamaged(str(path), size, "the SHA-256 at its end is wrong")
    if not sealed:
        for block in decoder.feed(tail):
            take(block)
        checksum = crc32(_without_padding(tail, size + len(tail), decoder), checksum)
    decoder.finish()
    assert decoder.meta is not None, "a complete snapshot has a header"
    return Backup(decoder.meta, decoder.offset, checksum, sealed, decoder.checksum)


def _without_padding(data: bytes, size: int, decoder: SnapshotDecoder) -> bytes:
    """Strip the padding from ``data``, which is the end of the ``size`` bytes read so far."""
    return data[: max(0, len(data) - (size - decoder.offset))] if decoder.checksum else data

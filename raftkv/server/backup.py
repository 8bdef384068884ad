"""Backup files, and restoring a new cluster from one.

A backup file is a body, zero padding up to a whole sector, and the SHA-256 of both (the seal). The body is a
snapshot file in raftkv's format, and a bbolt database in etcd's (see ``etcd_format``). The Snapshot call
streams exactly these bytes. The membership, request ids, index and term in a backup belong to the old
cluster; a restored cluster starts with new ones.

Every function that reads a backup also takes a download of one (see ``backup_download``).
"""

import json
import os
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, aclosing, closing, contextmanager
from hashlib import sha256
from io import BufferedReader, TextIOWrapper
from pathlib import Path
from typing import BinaryIO, Literal, NamedTuple, TypeAlias
from zlib import crc32

from raftkv.errors import (
    BackupDamaged,
    BackupNotSealed,
    DataDirMismatch,
    ExportNotBackup,
    NotABackup,
    SnapshotDamaged,
)
from raftkv.raft import Configuration, Snapshot
from raftkv.server import file_kinds
from raftkv.server.backup_download import DOWNLOAD_COMMAND, DownloadReader
from raftkv.server.config import Config
from raftkv.server.datadir.bootstrap import NewCluster, bootstrap_members
from raftkv.server.datadir.drafts import write_restored
from raftkv.server.datadir.etcd_files import EtcdFiles
from raftkv.server.datadir.layout import DataDir, has_segments
from raftkv.server.datadir.stored import keep_writers_out, read_member, replay_log
from raftkv.server.datadir.survey import State, survey
from raftkv.server.etcd_format.bolt import BoltReader, is_bolt
from raftkv.server.etcd_format.reader import EtcdReader, Summary
from raftkv.server.etcd_format.writer import EtcdView
from raftkv.server.service.maintenance import SECTOR_BYTES
from raftkv.server.state.machine import Machine
from raftkv.server.state.snapshot import SnapshotLoader, SnapshotView
from raftkv.server.storage.disk import FileDisk, ReadOnlyDisk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.snapshot_format import MAGIC, Block, SnapshotDecoder, SnapshotEncoder, SnapshotMeta

SEAL_BYTES = 32
"""Size of the SHA-256 at the end of a backup file."""

_READ_BYTES = 1 << 20

BackupFormat: TypeAlias = Literal["raftkv", "etcd"]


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
def _opened(path: Path) -> Iterator[BinaryIO]:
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
    with _opened(path) as file:
        return _format_of(file)


def _format_of(file: BinaryIO) -> BackupFormat:
    file.seek(0)
    return "etcd" if file.read(len(MAGIC)) != MAGIC and is_bolt(file) else "raftkv"


def verify_backup(path: Path) -> Backup:
    """Verify a backup file in either format, and describe it. Raises the errors of ``read_backup``."""
    with _opened(path) as file:
        if _format_of(file) == "raftkv":
            return _read_blocks(file, path, lambda _: None)
        reader, describe = _open_etcd(file, path, needs_seal=False)
        return describe(reader.summarize())


def _open_etcd(
    file: BinaryIO, path: Path, *, needs_seal: bool
) -> tuple[EtcdReader, Callable[[Summary], Backup]]:
    """Verify the start and seal of an etcd backup. Return its reader, and a function to describe it."""
    size = file.seek(0, os.SEEK_END)
    sealed = size % SECTOR_BYTES == SEAL_BYTES
    size -= SEAL_BYTES * sealed
    reader = EtcdReader(BoltReader(file, size, str(path)), str(path))
    if needs_seal and not sealed:
        raise _not_sealed(path, "the file db copied from etcd's data directory")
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


def _not_sealed(path: Path, origin: str) -> BackupNotSealed:
    return BackupNotSealed(
        f"{path}: the SHA-256 at its end is missing. The file is truncated, or it is {origin}; "
        "restore such a snapshot with --skip-hash-check"
    )


def read_backup(path: Path, take: Callable[[Block], object]) -> Backup:
    """Read and verify a backup file in raftkv's format, passing each block to ``take``.

    The blocks are verified only once this function returns. A snapshot file copied from a data directory is
    accepted too; it has no seal. Raises SnapshotDamaged, FormatTooNew and OSError.
    """
    with _opened(path) as file:
        return _read_blocks(file, path, take)


def _read_blocks(file: BinaryIO, path: Path, take: Callable[[Block], object]) -> Backup:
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


def load_backup(path: Path, *, skip_hash_check: bool = False) -> Machine:
    """Return a state machine with a backup's content. Raises the same errors as ``open_backup``."""
    return open_backup(path, skip_hash_check=skip_hash_check)[0]


def open_backup(path: Path, *, skip_hash_check: bool = False) -> tuple[Machine, Backup]:
    """Return a state machine with the content of a backup in either format, and the backup's description.

    Raises what ``read_backup`` does, BackupNotSealed for a missing seal unless ``skip_hash_check``, and
    PeerProtocolError for content that no snapshot of this version holds.
    """
    with _opened(path) as file:
        if _format_of(file) == "etcd":
            reader, describe = _open_etcd(file, path, needs_seal=not skip_hash_check)
            machine = reader.load()
            store = machine.store
            return machine, describe(Summary(store.revision, store.compact_revision, store.live_keys))
        loader = SnapshotLoader()
        backup = _read_blocks(file, path, lambda block: loader.add(*block))
    if not (backup.sealed or skip_hash_check):
        raise _not_sealed(path, "a snapshot copied from a data directory")
    while loader.finish_step():
        continue
    machine = Machine()
    machine.restore(loader)
    return machine, backup


async def restore(machine: Machine, config: Config, backup_digest: bytes, bump_revision: int = 0) -> None:
    """Make the data directory of one member of a new cluster, with the content of ``machine``.

    The members are those of ``--initial-cluster``. The cluster id depends on the backup, the revision bump,
    and the members' names, peer URLs and token. So only members that begin with the same state share an id,
    and all others refuse each other.

    The member appears atomically. Raises ConfigError if the directory is not vacant, and StorageError.
    """
    config.check_initial_cluster()
    members = bootstrap_members(config)
    own = next(member for member in members if member.name == config.name)
    origin = [backup_digest.hex(), bump_revision, [(member.name, member.id) for member in members]]
    cluster_id = int.from_bytes(sha256(json.dumps(origin).encode()).digest()[:8], "big")
    if bump_revision:
        machine.store.bump_revision(bump_revision)
    cluster = NewCluster(machine, members, Metadata(cluster_id, own.id, own.name), index=1, term=1)
    disk = FileDisk()
    try:
        # --force-new-cluster, left set from an earlier attempt, would split several members up
        await write_restored(disk, DataDir(config.data_folder), cluster, ignores_force=len(members) > 1)
    finally:
        await disk.close()


async def save_stopped_member(directory: DataDir, write: Callable[[bytes], object]) -> None:
    """Write a backup of a stopped member, with every entry of its log. The directory is only read.

    Raises DataDirInUse if the member is running, DataDirMismatch if there is no data, and the errors of
    ``read_member``.
    """
    state, directory, _ = survey(directory)
    if state is State.DRAFT:
        raise DataDirMismatch(f"{directory.path}: a recovery was interrupted; start the member to finish it")
    if state in (State.ETCD, State.RESTORED_BY_ETCDUTL):
        raise EtcdFiles(directory, "").cannot_open()
    if not has_segments(directory.wal):
        raise DataDirMismatch(f"{directory.path} holds no log: give --data-dir a member's data directory")
    async with aclosing(ReadOnlyDisk()) as disk, AsyncExitStack() as locks:
        await keep_writers_out(disk, directory.wal, locks)
        stored = await read_member(disk, directory, directory.wal)
    machine, last = replay_log(directory, stored)
    metadata = stored.log.metadata
    hashed = sha256()
    with closing(machine.view()) as view:
        meta = SnapshotMeta(metadata.cluster_id, last, view.revision, view.compact_revision, view.keys)
        for piece in _padded_snapshot(SnapshotEncoder(meta), view):
            hashed.update(piece)
            write(piece)
    write(hashed.digest())


def write_etcd_backup(machine: Machine, file: BinaryIO) -> None:
    """Replace the content of ``file``, which must be readable too, with a backup in etcd's format."""
    file.truncate(0)
    with closing(EtcdView(machine)) as view:
        for offset, data in view.writes():
            file.seek(offset)
            file.write(data)
    file.seek(0)
    hashed = sha256()
    while data := file.read(_READ_BYTES):
        hashed.update(data)
    file.write(hashed.digest())


def _padded_snapshot(encoder: SnapshotEncoder, view: SnapshotView) -> Iterator[bytes]:
    """Yield the bytes of a snapshot, then zeros up to a whole sector."""
    yield encoder.begin()
    for block in view.blocks():
        yield encoder.block(Block(*block))
    yield encoder.end()
    yield bytes(-encoder.size % SECTOR_BYTES)

"""Loading a backup, restoring a new cluster from one, and writing one without a running member.

The membership, request ids, index and term in a backup belong to the old cluster; a restored cluster starts
with new ones. ``backup_file`` describes the file.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, aclosing, closing
from hashlib import file_digest, sha256
from pathlib import Path
from typing import BinaryIO

from raftkv.errors import (
    DataDirMismatch,
)
from raftkv.server.backup_file import Backup, format_of_file, not_sealed, open_etcd, opened, read_blocks
from raftkv.server.config import Config
from raftkv.server.datadir.bootstrap import NewCluster, bootstrap_members
from raftkv.server.datadir.drafts import write_restored
from raftkv.server.datadir.etcd_files import EtcdFiles
from raftkv.server.datadir.layout import DataDir, has_segments
from raftkv.server.datadir.stored import keep_writers_out, read_member, replay_log
from raftkv.server.datadir.survey import State, survey
from raftkv.server.etcd_format import SECTOR_BYTES
from raftkv.server.etcd_format.reader import Summary
from raftkv.server.etcd_format.writer import EtcdView
from raftkv.server.state.machine import Machine
from raftkv.server.state.snapshot import SnapshotLoader, SnapshotView
from raftkv.server.storage.disk import FileDisk, ReadOnlyDisk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.snapshot_format import Block, SnapshotEncoder, SnapshotMeta


def load_backup(path: Path, *, skip_hash_check: bool = False) -> Machine:
    """Return a state machine with a backup's content. Raises the same errors as ``open_backup``."""
    return open_backup(path, skip_hash_check=skip_hash_check)[0]


def open_backup(path: Path, *, skip_hash_check: bool = False) -> tuple[Machine, Backup]:
    """Return a state machine with the content of a backup in either format, and the backup's description.

    Raises what ``read_backup`` does, BackupNotSealed for a missing seal unless ``skip_hash_check``, and
    PeerProtocolError for content that no snapshot of this version holds.
    """
    with opened(path) as file:
        if format_of_file(file) == "etcd":
            reader, describe = open_etcd(file, path, needs_seal=not skip_hash_check)
            machine = reader.load()
            store = machine.store
            return machine, describe(Summary(store.revision, store.compact_revision, store.live_keys))
        loader = SnapshotLoader()
        backup = read_blocks(file, path, lambda block: loader.add(*block))
    if not (backup.sealed or skip_hash_check):
        raise not_sealed(path, "a snapshot copied from a data directory")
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
    file.write(file_digest(file, sha256).digest())  # type: ignore[call-overload]  # it has readinto


def _padded_snapshot(encoder: SnapshotEncoder, view: SnapshotView) -> Iterator[bytes]:
    """Yield the bytes of a snapshot, then zeros up to a whole sector."""
    yield encoder.begin()
    for block in view.blocks():
        yield encoder.block(Block(*block))
    yield encoder.end()
    yield bytes(-encoder.size % SECTOR_BYTES)

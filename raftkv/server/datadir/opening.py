"""The second phase of a start: carry out the plan, and open the member's WAL and snapshots.

Only a failing disk stops a start here. A crash at any point leaves a directory that the next start accepts.
"""

import os
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from raftkv.errors import MemberRefused, MemberRemoved, NoSpace
from raftkv.server.config import Config
from raftkv.server.datadir import drafts
from raftkv.server.datadir.layout import FORCE_GUARD, NEW_RECORD_SUFFIX, WAL_OWNER, DataDir
from raftkv.server.datadir.ownership import (
    ExclusionRecord,
    IdentityRecord,
    OwnerRecord,
    Record,
    WalIdentity,
    encode_record,
    read_record,
)
from raftkv.server.datadir.planning import Create, Force, Import, Plan
from raftkv.server.datadir.stored import StoredMember, read_member
from raftkv.server.datadir.wal_move import link_wal, remove_moved_wal
from raftkv.server.node.snapshots.restore import Restored, restore
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import LOCK_NAME, Recovered, Wal
from raftkv.trace import Emit, FlagMismatch, NewClusterForced


async def open_member(
    config: Config,
    plan: Plan,
    disk: Disk,
    snapshots: SnapshotDirectory,
    resources: AsyncExitStack,
    *,
    emit: Emit,
    segment_bytes: int,
) -> tuple[Wal, Recovered, Restored]:
    """Carry out a plan in its directory, which must still be locked. ``resources`` closes the WAL."""
    directory = plan.directory
    await _write_member(config, plan, disk, emit)
    if plan.new_link is not None:
        await link_wal(directory, plan.new_link, disk)
    if isinstance(plan.action, Create):
        wal, recovered = await Wal.create(disk, directory.wal, *plan.action, segment_bytes=segment_bytes)
        loaded = None
    else:
        lock = await disk.lock(f"{directory.wal}/{LOCK_NAME}")
        resources.push_async_callback(lock.release)
        log, loaded = await _stored_member(plan, disk)
        log.moved_to(directory.wal)
        wal, recovered = await Wal.resume(disk, directory.wal, lock, log, segment_bytes=segment_bytes)
    resources.push_async_callback(wal.close)
    if recovered.torn is not None:
        emit(recovered.torn)
    remove_moved_wal(directory)
    restored = await restore(wal, recovered, snapshots, emit, loaded)
    with suppress(NoSpace):  # a member with a full disk must start; its earlier records stay valid
        await _write_records(plan, disk, WalIdentity.of(recovered.metadata, wal.storage_id), wal.batches)
    return wal, recovered, restored


async def record_exclusion(
    disk: Disk, directory: DataDir, storage_id: int, error: MemberRefused | MemberRemoved
) -> None:
    """Store that the cluster has refused or removed this member. Raises StorageError."""
    record = ExclusionRecord(f"{storage_id:x}", isinstance(error, MemberRemoved), str(error))
    await write_record(disk, directory.exclusion, record)


async def _write_member(config: Config, plan: Plan, disk: Disk, emit: Emit) -> None:
    """Do what the plan asks for before the WAL is opened or created."""
    directory = plan.directory
    await drafts.settle_draft(disk, directory)
    match plan.action:
        case Import(cluster):
            ignores_force = config.force_new_cluster or len(cluster.members) > 1
            await drafts.write_restored(disk, directory, cluster, ignores_force=ignores_force)
            emit(FlagMismatch(f"imported what etcdutl restored into {directory.path}"))
        case Force(cluster, old_cluster_id):
            old_data = await drafts.replace_member(disk, directory, cluster)
            emit(NewClusterForced(old_cluster_id, cluster.metadata.cluster_id, cluster.index - 1, old_data))
        case Create() if config.force_new_cluster:  # a joining member inherited the flag
            await drafts.create_force_guard(disk, directory.member)
        case StoredMember() if config.force_new_cluster:
            emit(
                FlagMismatch(
                    f"--force-new-cluster is ignored, because this member has not run without it since it "
                    f"was forced, restored or added. Remove the flag. To force a new cluster now, stop the "
                    f"member and delete {directory.member}/{FORCE_GUARD}"
                )
            )


async def _stored_member(plan: Plan, disk: Disk) -> StoredMember:
    """Return the member that the plan has read, or read the one that it has written."""
    if isinstance(plan.action, StoredMember):
        return plan.action
    plan.action = None  # frees the state that was written, before it is loaded again
    return await read_member(disk, plan.directory, plan.directory.wal)


async def _write_records(plan: Plan, disk: Disk, identity: WalIdentity, batches: int) -> None:
    """Let the parts of the member name each other; see ``ownership.py``."""
    directory = plan.directory
    if not await disk.list(directory.snap):
        await disk.make_directories(directory.snap)
    await write_record(disk, directory.identity, IdentityRecord(*identity, batches))
    if directory.has_linked_wal():
        owner, path = _owner_record(directory), f"{directory.wal}/{WAL_OWNER}"
        if read_record(OwnerRecord, path) != owner:
            await write_record(disk, path, owner)
        await disk.remove(directory.old_wal_owner)
    if plan.import_record is not None:
        for path in plan.import_paths:
            await write_record(disk, path, plan.import_record)
            modified_ns = plan.import_record.modified_ns
            with suppress(OSError):  # some file systems cannot set it; ``importing.py`` says what it is for
                os.utime(path, ns=(modified_ns, modified_ns))


def _owner_record(directory: DataDir) -> OwnerRecord:
    return OwnerRecord(str(Path(directory.path).resolve()))


async def write_record(disk: Disk, path: str, record: Record) -> None:
    """Replace a record's file, atomically and durably."""
    draft = path + NEW_RECORD_SUFFIX
    file = await disk.create(draft)
    try:
        await file.write(0, encode_record(record), sync=True)
    finally:
        await file.close()
    await disk.rename(draft, path)
    await disk.sync_directory(path.rpartition("/")[0])

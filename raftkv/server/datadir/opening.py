"""The second phase of a start: carry out the plan, and open the member's WAL and snapshots.

Only the file system stops a start here: a failing disk, or one on which ``--wal-dir`` cannot be linked to. A
crash at any point leaves a directory that the next start accepts.
"""

from contextlib import AsyncExitStack, suppress

from raftkv.errors import MemberRemoved, MemberReplaced, StorageError
from raftkv.platform import files
from raftkv.server.config import Config
from raftkv.server.datadir import drafts, earlier_releases, importing
from raftkv.server.datadir.layout import FORCE_GUARD, WAL_OWNER, DataDir, exists, is_link, resolved
from raftkv.server.datadir.planning import Create, Force, Import, Plan
from raftkv.server.datadir.records import (
    ExclusionRecord,
    IdentityRecord,
    OwnerRecord,
    Record,
    WalIdentity,
    encode_record,
    read_record,
)
from raftkv.server.datadir.stored import StoredMember, read_member
from raftkv.server.datadir.survey import survey
from raftkv.server.datadir.wal_move import link_wal, remove_moved_wal
from raftkv.server.node.snapshots.restore import Restored, restore
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import LOCK_NAME, Recovered, Wal
from raftkv.trace import Emit, FlagMismatch, ImportFinished, ImportNotFinished, NewClusterForced

NEW_RECORD_SUFFIX = ".new"
"""Marks a record that is being written. The clean-up of old snapshots would delete a ``.draft``."""


async def arrange_files(config: Config, plan: Plan, disk: Disk, emit: Emit) -> DataDir:
    """Write and move what the plan asks for, and return where the member then is. Keep it locked."""
    directory, data_dir = plan.directory, DataDir(config.data_folder)
    if plan.warning:
        emit(FlagMismatch(plan.warning))
    await drafts.settle_draft(disk, directory)
    match plan.action:
        case Import(cluster):
            importing.remove_leftovers(data_dir)
            ignores_force = config.force_new_cluster or len(cluster.members) > 1
            await drafts.write_member(disk, directory, cluster, ignores_force=ignores_force)
        case Force(cluster, old_cluster_id):
            old_data = await drafts.replace_member(disk, directory, cluster)
            emit(NewClusterForced(old_cluster_id, cluster.metadata.cluster_id, cluster.index - 1, old_data))
        case Create() if config.force_new_cluster:  # a joining member inherited the flag
            await drafts.create_empty_file(disk, directory.member, FORCE_GUARD)
    if plan.new_link is not None:
        await link_wal(directory, plan.new_link, disk)
    remove_moved_wal(directory, emit)
    if plan.finishes_import:
        try:
            await importing.finish_import(disk, data_dir, config.wal_dir)
        except (StorageError, OSError) as error:  # such as a mount point, which cannot be renamed
            with suppress(StorageError):
                await importing.set_database_aside(disk, data_dir)
            current = survey(data_dir).current
            emit(ImportNotFinished(current.snap, current.wal, str(error)))
            return current
        emit(ImportFinished(data_dir.path, was_begun_earlier=not isinstance(plan.action, Import)))
    importing.remove_leftovers(data_dir)
    return data_dir


async def open_member(
    config: Config,
    plan: Plan,
    directory: DataDir,
    disk: Disk,
    snapshots: SnapshotDirectory,
    *,
    resources: AsyncExitStack,
    emit: Emit,
    segment_bytes: int,
) -> tuple[Wal, Recovered, Restored]:
    """Open or create the member after ``arrange_files``. ``resources`` closes the WAL."""
    if config.force_new_cluster and isinstance(plan.action, StoredMember):
        emit(
            FlagMismatch(
                f"--force-new-cluster is ignored, because this member has not run without it since it was "
                f"forced, restored or added. Remove the flag. To force a new cluster now, stop the member "
                f"and delete {directory.force_guard}"
            )
        )
    if isinstance(plan.action, Create):
        wal, recovered = await Wal.create(disk, directory.wal, *plan.action, segment_bytes=segment_bytes)
        loaded = None
    else:
        lock = await disk.lock(f"{directory.wal}/{LOCK_NAME}")
        resources.push_async_callback(lock.release)
        log, loaded = await _stored_member(plan, directory, disk)
        log.moved_to(directory.wal)
        wal, recovered = await Wal.resume(disk, directory.wal, lock, log, segment_bytes=segment_bytes)
    resources.push_async_callback(wal.close)
    if recovered.torn is not None:
        emit(recovered.torn)
    restored = await restore(wal, recovered, snapshots, emit, loaded)
    with suppress(StorageError):  # a member also starts on a full disk; its earlier records stay valid
        await _make_snapshot_directory(directory, snapshots)
        await _write_records(directory, disk, WalIdentity.of(recovered.metadata, wal.storage_id), wal.batches)
    return wal, recovered, restored


async def record_exclusion(
    disk: Disk, directory: DataDir, storage_id: int, error: MemberReplaced | MemberRemoved
) -> None:
    """Store that this member must not serve again. Raises StorageError."""
    record = ExclusionRecord(f"{storage_id:x}", isinstance(error, MemberRemoved), str(error))
    await write_record(disk, directory.exclusion, record)


async def write_record(disk: Disk, path: str, record: Record) -> None:
    """Replace a record's file, atomically and durably. Another user may own the earlier one."""
    draft = path + NEW_RECORD_SUFFIX
    await disk.remove(draft)
    file = await disk.create(draft)
    try:
        await file.write(0, encode_record(record), sync=True)
    finally:
        await file.close()
    await disk.rename(draft, path)
    await disk.sync_directory(path.rpartition("/")[0])


async def _stored_member(plan: Plan, directory: DataDir, disk: Disk) -> StoredMember:
    """Return the member that the plan has read, or read the one that it has written."""
    if isinstance(plan.action, StoredMember):
        return plan.action
    plan.action = None  # frees the state that was written, before it is loaded again
    return await read_member(disk, directory, directory.wal)


async def _make_snapshot_directory(directory: DataDir, snapshots: SnapshotDirectory) -> None:
    """Create it now. By the first snapshot, the data directory may have been moved away."""
    is_new = not exists(directory.snap)
    await snapshots.make_directory()
    if is_new:
        files.give_to_owner_of_parent(directory.snap)


async def _write_records(directory: DataDir, disk: Disk, identity: WalIdentity, batches: int) -> None:
    """Let the parts of the member name each other; see ``records.py``."""
    await write_record(disk, directory.identity, IdentityRecord(*identity, batches))
    if is_link(directory.wal):
        owner, path = OwnerRecord(str(resolved(directory.path))), f"{directory.wal}/{WAL_OWNER}"
        if read_record(OwnerRecord, path) != owner:
            await write_record(disk, path, owner)
        await disk.remove(earlier_releases.wal_owner_file(directory))
    await disk.remove(directory.exclusion)  # the first phase has found that it does not apply

"""Replay of a stopped member's whole log, for recovery without a quorum.

Every entry is applied, also those above the stored commit index. That index is only a hint and lags behind
what the cluster acknowledged, so stopping there would lose writes. An entry that was in fact never committed
belongs to a request whose outcome its client does not know, and applying it is one of the allowed outcomes.
"""

from contextlib import AsyncExitStack
from typing import NamedTuple

from raftkv.errors import DataDirMismatch
from raftkv.raft import Configuration, EntryKind, Snapshot, decode_configuration
from raftkv.server.datadir.layout import DataDir
from raftkv.server.node.snapshots.restore import load_newest
from raftkv.server.runtime import gc
from raftkv.server.state.machine import Machine
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.recovery import read_log
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import Wal


class Replayed(NamedTuple):
    """A member's state after its last log entry. ``last``: that entry's position; ``term``: the member's."""

    machine: Machine
    metadata: Metadata
    last: Snapshot
    term: int


async def replay_log(disk: Disk, directory: DataDir) -> Replayed:
    """Load the newest intact snapshot and apply all later entries. Writes nothing; the caller locks the WAL.

    Raises DataDirMismatch if there is no data, StorageCorrupt, FormatTooNew.
    """
    if not await Wal.exists(disk, directory.wal):
        directory.check_not_etcd()
        if directory.has_member():
            raise DataDirMismatch(
                f"{directory.path}: a recovery was interrupted; start the member to finish it"
            )
        raise DataDirMismatch(f"{directory.path} holds no log: give --data-dir a member's data directory")
    async with AsyncExitStack() as files:
        log = await read_log(disk, directory.wal, files, sync=False)
    stored = log.replay
    if stored.last_index == 0:
        raise DataDirMismatch(
            f"{directory.path} belongs to a member that joined but never received data: recover from another "
            f"member's data directory, or from a backup"
        )
    snapshots = SnapshotDirectory(disk, directory.snap)
    machine, intact, _ = await load_newest(snapshots, stored.snapshots, stored.base_index)
    index, term, configuration = intact[-1].snapshot if intact else Snapshot(0, 0, Configuration(()))
    with gc.gc_suspended():
        for entry in stored.entries[index - stored.base_index :]:
            index, term = entry.index, entry.term
            if entry.kind == EntryKind.COMMAND:
                machine.apply_command(index, entry.data, term, is_awaited=lambda _: False)
            elif entry.kind == EntryKind.CONFIGURATION:
                configuration, context = decode_configuration(entry.data)
                machine.apply_configuration(index, context)
    return Replayed(machine, log.metadata, Snapshot(index, term, configuration), stored.hard_state.term)

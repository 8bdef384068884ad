"""Recovery at startup: load the newest intact snapshot and find the entries after it.

The WAL registers the last few snapshots and holds all entries after the oldest of them. If the newest is
corrupt, the member falls back to an older one and logs a warning, because the disk is losing data.
"""

from collections.abc import Sequence
from contextlib import aclosing
from typing import NamedTuple

from raftkv.errors import PeerProtocolError, SnapshotDamaged
from raftkv.raft import Entry, Snapshot
from raftkv.server.node.snapshots.store import SnapshotStore
from raftkv.server.runtime import gc
from raftkv.server.state.machine import Machine
from raftkv.server.state.snapshot import SnapshotLoader
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import Recovered, Wal
from raftkv.trace import Emit
from raftkv.trace import SnapshotDamaged as DamageFound


class Restored(NamedTuple):
    """A member's state as of ``snapshot`` (None: the empty state), and the entries that follow it."""

    machine: Machine
    snapshot: Snapshot | None
    entries: Sequence[Entry]
    store: SnapshotStore


async def restore(wal: Wal, recovered: Recovered, directory: SnapshotDirectory, emit: Emit) -> Restored:
    """Load a member's state, and delete snapshot files that are not registered in the WAL.

    Raises FormatTooNew, StorageError, or SnapshotDamaged if no snapshot is intact and the log does not start
    at its first entry. In that last case no file is deleted or marked as corrupt.
    """
    await directory.reinstate(recovered.snapshots)
    machine, kept, damaged = await load_newest(directory, recovered.snapshots, recovered.base_index)
    snapshot = kept[-1].snapshot if kept else None
    base_index = snapshot.index if snapshot is not None else 0
    for ref, error in damaged:
        emit(DamageFound(error.path, error.reason, base_index))
        await directory.mark_damaged(ref)
    if damaged and kept:
        await wal.register_snapshots(kept)
    await directory.keep(kept)
    return Restored(machine, snapshot, recovered.entries_after(base_index), SnapshotStore(directory, kept))


async def load_newest(
    directory: SnapshotDirectory, snapshots: Sequence[SnapshotRef], base_index: int
) -> tuple[Machine, list[SnapshotRef], list[tuple[SnapshotRef, SnapshotDamaged]]]:
    """Load the newest intact snapshot of a log whose entries follow ``base_index``. Writes nothing.

    Returns its state, the snapshots up to it, and the corrupt newer ones. Raises as ``restore`` does.
    """
    kept = list(snapshots)
    damaged: list[tuple[SnapshotRef, SnapshotDamaged]] = []
    while kept:
        try:
            return await load(directory, kept[-1]), kept, damaged
        except SnapshotDamaged as found:
            damaged.append((kept.pop(), found))
    if damaged and base_index > 0:
        raise damaged[0][1]
    return Machine(), kept, damaged


async def load(directory: SnapshotDirectory, ref: SnapshotRef) -> Machine:
    """Load and verify a snapshot. Raises SnapshotDamaged, FormatTooNew."""
    loader = SnapshotLoader()
    with gc.gc_suspended():
        try:
            async with aclosing(directory.read(ref)) as blocks:
                async for block in blocks:
                    loader.add(*block)
            while loader.finish_step():
                pass
        except PeerProtocolError as error:
            raise SnapshotDamaged(f"the snapshot at {ref.snapshot.index}", 0, str(error)) from error
    if loader.state.applied_index > ref.snapshot.index:
        raise SnapshotDamaged(f"the snapshot at {ref.snapshot.index}", 0, "it holds later content")
    machine = Machine()
    machine.restore(loader)
    return machine

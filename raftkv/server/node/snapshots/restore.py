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
from raftkv.server.storage.snapshots import DAMAGED_SUFFIX, SnapshotDirectory, SnapshotReader
from raftkv.server.storage.wal import Recovered, Wal
from raftkv.trace import Emit
from raftkv.trace import SnapshotDamaged as DamageFound


class Restored(NamedTuple):
    """A member's state as of ``snapshot`` (None: the empty state), and the entries that follow it."""

    machine: Machine
    snapshot: Snapshot | None
    entries: Sequence[Entry]
    store: SnapshotStore


class Loaded(NamedTuple):
    """The state in a member's newest intact snapshot, or the empty state if it needs none.

    ``kept`` are the snapshots up to that one, oldest first, and ``damaged`` the corrupt newer ones.
    ``wrongly_marked`` are those that an earlier run marked as damaged, and that are intact.
    """

    machine: Machine
    kept: list[SnapshotRef]
    damaged: list[tuple[SnapshotRef, SnapshotDamaged]]
    wrongly_marked: list[SnapshotRef]

    @property
    def last_index(self) -> int:
        """The index of the last entry that ``machine`` includes."""
        return self.kept[-1].snapshot.index if self.kept else 0


async def load_newest(files: SnapshotReader, snapshots: Sequence[SnapshotRef], base_index: int) -> Loaded:
    """Load the newest intact snapshot of a log whose entries follow ``base_index``. Writes nothing.

    Raises FormatTooNew, StorageError, or SnapshotDamaged if no snapshot is intact and the log does not start
    at its first entry.
    """
    wrongly_marked = await files.wrongly_marked(snapshots)
    kept = list(snapshots)
    damaged: list[tuple[SnapshotRef, SnapshotDamaged]] = []
    while kept:
        suffix = DAMAGED_SUFFIX if kept[-1] in wrongly_marked else ""
        try:
            return Loaded(await load(files, kept[-1], suffix), kept, damaged, wrongly_marked)
        except SnapshotDamaged as found:
            damaged.append((kept.pop(), found))
    if damaged and base_index > 0:
        raise damaged[0][1]
    return Loaded(Machine(), kept, damaged, wrongly_marked)


async def restore(
    wal: Wal, recovered: Recovered, directory: SnapshotDirectory, emit: Emit, loaded: Loaded | None = None
) -> Restored:
    """Return a member's state, mark corrupt snapshots, and delete those that the WAL does not register.

    ``loaded`` is the result of ``load_newest``, if the caller has it already. Raises as that function does.
    """
    if loaded is None:
        loaded = await load_newest(directory, recovered.snapshots, recovered.base_index)
    for ref in loaded.wrongly_marked:
        await directory.reinstate(ref)
    for ref, error in loaded.damaged:
        emit(DamageFound(error.path, error.reason, loaded.last_index))
        await directory.mark_damaged(ref)
    kept = loaded.kept
    if loaded.damaged and kept:
        await wal.register_snapshots(kept)
    await directory.keep(kept)
    snapshot = kept[-1].snapshot if kept else None
    entries = recovered.entries_after(loaded.last_index)
    return Restored(loaded.machine, snapshot, entries, SnapshotStore(directory, kept))


async def load(files: SnapshotReader, ref: SnapshotRef, suffix: str = "") -> Machine:
    """Load and verify a snapshot. Raises SnapshotDamaged, FormatTooNew."""
    loader = SnapshotLoader()
    with gc.gc_suspended():
        try:
            async with aclosing(files.read(ref, suffix)) as blocks:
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

"""Final check that recovery detects corruption, on many damaged copies of one member's disk.

A corrupted member costs a scenario one of the few that it may lose, and reaches one guard of recovery.
Reading a copy takes about a millisecond and affects nothing else.
"""

from collections.abc import Coroutine, Sequence
from random import Random
from typing import Any, cast

from raftkv.errors import SnapshotDamaged, StorageCorrupt
from raftkv.lab.sim.faults.damage import DAMAGE_KINDS, damage
from raftkv.lab.sim.world.disk import PowerLoss, SimDisk
from raftkv.lab.sim.world.limits import default_sizes
from raftkv.lab.sim.world.members import CLUSTER_ID, LOG, SNAPSHOTS, Member
from raftkv.lab.sim.world.world import describe_error
from raftkv.server.node.snapshots.restore import Loaded, load_newest, restore
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.recovery import RecoveredLog, read_log
from raftkv.server.storage.replay import Replay
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.server.storage.snapshots import SnapshotDirectory, SnapshotReader, snapshot_name
from raftkv.server.storage.wal import Recovered, Wal
from raftkv.trace import discard

CHECK = "damaged copy"

MAX_COPIES = 16
MAX_READ_BYTES = 600 << 10
"""The number of copies is reduced so that their WALs have about this many bytes together."""


def check_damaged_copies(members: Sequence[Member], seed: int) -> str | None:
    """Describe a corruption that one member's recovery would mishandle, or return None."""
    random = Random(f"{seed}:damaged copies")
    # After a corruption or a failed call, the disk itself may differ from what recovery has to return.
    intact = [member for member in members if not (member.corrupted or member.disk.failed_calls)]
    if not intact:
        return None
    member = random.choice(intact)
    disk = member.disk.power_loss(PowerLoss.ALL)
    try:
        with default_sizes():
            replay = read_wal(disk)
            problem = _damage_snapshots(disk, replay, random) or _damage_wal(disk, replay, random)
    except Exception as error:  # noqa: BLE001 - any other error of recovery is a bug in the store
        problem = f"fails with {describe_error(error)}"
    return f"the recovery of a copy of the disk of {member.name} {problem}" if problem else None


def _damage_wal(disk: SimDisk, intact: Replay, random: Random) -> str | None:
    """Check that recovery either refuses a damaged WAL or returns everything that it held.

    ``intact`` is what recovery reads from the undamaged disk. Return the first problem, or None.
    """
    for path in [path for path in disk.names if not path.startswith(LOG)]:
        disk.lose(path)  # to make the copies cheaper
    size = sum(len(inode.live) for inode in disk.names.values())
    newest = sorted(path for path in disk.names if path.endswith(".wal"))[-2:]
    any_segment = ""
    # Near the end of the log, corruption is hardest to distinguish from a torn write. So most of the choices
    # name one of the two newest segments.
    targets = (any_segment, newest[0], *newest, any_segment)
    copies = max(1, min(MAX_COPIES, MAX_READ_BYTES // size))
    for _ in range(copies):
        copy = disk.kill()  # this leaves ``disk`` as it is
        kind, target = random.choice(DAMAGE_KINDS), random.choice(targets)
        hit = damage(copy, "wal", kind, random, target)
        try:
            found = read_wal(copy)
        except StorageCorrupt:
            continue
        if _content(found) != _content(intact):
            ends = f"its log ends at index {found.last_index}, the intact one at {intact.last_index}"
            return f"returns other data after the corruption '{hit}': {ends}"
    return None


def _damage_snapshots(disk: SimDisk, replay: Replay, random: Random) -> str | None:
    """Damage the newest snapshots. Recovery must use the next older one, or the whole log, or refuse."""
    paths = [f"{SNAPSHOTS}/{snapshot_name(ref.snapshot)}" for ref in replay.snapshots]
    if not paths or not all(path in disk.names for path in paths):
        return None  # there is nothing to damage, or a file is set aside
    intact_count = random.randrange(len(paths))  # the oldest ones
    hits = []
    for path in paths[intact_count:]:
        kind = random.choice(("flip", "cut", "gone"))
        hits.append(damage(disk, "snapshot", kind, random, path))
    after = f"after the corruption '{'; '.join(hits)}'"
    must_refuse = intact_count == 0 and replay.base_index > 0  # no snapshot is left, and the log is compacted
    try:
        loading = load_newest(SnapshotReader(disk, SNAPSHOTS), replay.snapshots, replay.base_index)
        loaded = _complete(loading)
    except SnapshotDamaged:
        return None if must_refuse else f"refuses to fall back {after}"
    if must_refuse or loaded.kept != list(replay.snapshots[:intact_count]):
        return f"starts from the snapshots {[ref.snapshot.index for ref in loaded.kept]} {after}"
    problem = _finish_fallback(disk, replay, loaded)
    return f"{problem} {after}" if problem else None


class _RegisteredSnapshots:
    """Stands in for the WAL of a copied disk, which cannot be opened outside a member."""

    def __init__(self, kept: Sequence[SnapshotRef]) -> None:
        self.kept = list(kept)

    async def register_snapshots(self, kept: Sequence[SnapshotRef]) -> None:
        self.kept = list(kept)


def _finish_fallback(disk: SimDisk, replay: Replay, loaded: Loaded) -> str | None:
    """Run the rest of a start that has fallen back. It must go on from the snapshot that it has loaded."""
    wal, metadata = _RegisteredSnapshots(replay.snapshots), Metadata(CLUSTER_ID, 1, "copy")
    recovered = Recovered(
        metadata, replay.boot, replay.hard_state, replay.snapshots, replay.base_index, replay.entries, None
    )
    directory = SnapshotDirectory(disk, SNAPSHOTS)
    restored = _complete(restore(cast("Wal", wal), recovered, directory, discard, loaded))
    start = restored.snapshot.index if restored.snapshot else 0
    missing = [entry for entry in replay.entries if entry.index > loaded.last_index]
    if start != loaded.last_index or list(restored.entries) != missing:
        return f"loads the state at index {loaded.last_index}, but does not replay the log from there"
    if loaded.kept and wal.kept != loaded.kept:
        return "leaves a damaged snapshot registered in its WAL"
    if any(f"{SNAPSHOTS}/{snapshot_name(ref.snapshot)}" not in disk.names for ref in loaded.kept):
        return "deletes an intact snapshot that it still needs"
    return None


def _content(replay: Replay) -> tuple[object, ...]:
    """Return what recovery must preserve. Entries before the oldest snapshot are not needed."""
    oldest = replay.snapshots[0].snapshot.index if replay.snapshots else 0
    entries = [entry for entry in replay.entries if entry.index > oldest]
    return replay.boot, replay.hard_state, replay.snapshots, replay.last_index, entries


def read_wal(disk: SimDisk, into: RecoveredLog | None = None) -> Replay:
    """Run recovery on a copied disk. For ``into`` and the errors, see ``read_log``."""
    return _complete(read_log(disk, LOG, into=into)).replay


def _complete[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine outside the event loop. It may only yield, as the calls of a copied disk do."""
    try:
        while True:
            awaited = work.send(None)
            assert awaited is None, "a copied disk has no latency"
    except StopIteration as end:
        result: T = end.value
        return result

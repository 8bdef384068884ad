"""Crashes a member at every I/O call while it creates and receives snapshots. Also used on mutants.

After every crash, whatever unsynced data survives: each ``.snap`` file is complete, every snapshot that was
published and not pruned exists, and the next start succeeds.
"""

from collections import Counter
from dataclasses import dataclass, field

import pytest

from raftkv.errors import StorageError
from raftkv.lab.sim.world.disk import DiskCrashed, SimDisk
from raftkv.raft.types import Configuration, Snapshot
from raftkv.server.storage import snapshots
from raftkv.server.storage.snapshot_format import Block, SnapshotDecoder, SnapshotMeta, SnapshotRef
from raftkv.server.storage.snapshots import SUFFIX, SnapshotDirectory, snapshot_name
from tests.server.storage.crashes import OUTCOMES

DIRECTORY = "data/snap"
OTHER = "other/snap"
KINDS = {
    "make folder",
    "create",
    "write",
    "sync",
    "rename",
    "sync directory",
    "remove",
    "list",
    "open",
    "size",
    "read",
}


@dataclass
class Script:
    """Creates three snapshots and receives one, pruning all but the newest two along the way."""

    published: list[SnapshotRef] = field(default_factory=list)
    doomed: list[SnapshotRef] = field(default_factory=list)

    async def play(self, disk: SimDisk) -> None:
        store = SnapshotDirectory(disk, DIRECTORY)
        await store.keep([])
        for index in (1, 2, 3):
            await self.publish(store, index)
            await self.prune(store)
        await (await store.create(meta(9))).discard()
        await self.receive(disk, store, 4)
        await self.prune(store)
        assert [block async for block in store.read(self.published[0])] == blocks(3)

    async def publish(self, store: SnapshotDirectory, index: int) -> None:
        draft = await store.create(meta(index))
        for block in blocks(index):
            await draft.write(block)
        await draft.finish()
        self.published.append(await store.publish(draft))

    async def receive(self, disk: SimDisk, store: SnapshotDirectory, index: int) -> None:
        ref, content = await sent(disk, index)
        incoming = await store.receive(ref)
        while not incoming.complete:
            await incoming.write(incoming.offset, content[incoming.offset : incoming.offset + 700])
        await incoming.finish()
        self.published.append(await store.publish(incoming))

    async def prune(self, store: SnapshotDirectory) -> None:
        self.doomed += self.published[:-2]
        del self.published[:-2]
        await store.keep(self.published)


def meta(index: int) -> SnapshotMeta:
    return SnapshotMeta(0xC1, Snapshot(index, 1, Configuration((1, 2, 3))), index, -1, 1)


def blocks(index: int) -> list[Block]:
    return [Block("store", 1, bytes([index, number]) * 400) for number in range(3)]


async def sent(disk: SimDisk, index: int) -> tuple[SnapshotRef, bytes]:
    """Return a snapshot from another member, whose disk does not crash."""
    other = Script()
    store = SnapshotDirectory(SimDisk(), OTHER)
    await other.publish(store, index)
    file = await store.open(other.published[0])
    content = await file.read(0, other.published[0].size)
    await file.close()
    return other.published[0], content


async def crashed_run(crash_at: int) -> tuple[SimDisk, Script, bool]:
    """Run the script until a crash. Also return whether it finished first."""
    disk, script = SimDisk(), Script()
    disk.crash_at = crash_at
    try:
        await script.play(disk)
    except DiskCrashed:
        return disk, script, False
    except StorageError:
        assert disk.fenced, "only the crash may make it fail"
        return disk, script, False
    disk.crash()
    return disk, script, True


async def check_after(disk: SimDisk, script: Script) -> None:
    """Check the directory after a crash, clean it up as a start does, and publish another snapshot."""
    for name in await disk.list(DIRECTORY):
        if name.endswith(SUFFIX):
            check_whole(name, bytes(disk.content(f"{DIRECTORY}/{name}")))
    store = SnapshotDirectory(disk, DIRECTORY)
    for ref in script.published:
        assert [block async for block in store.read(ref)] == blocks(ref.snapshot.index), "another content"
    await store.keep(script.published)
    assert await disk.list(DIRECTORY) == sorted(snapshot_name(ref.snapshot) for ref in script.published)
    await script.publish(store, 20)


def check_whole(name: str, content: bytes) -> None:
    decoder = SnapshotDecoder(name)
    decoder.feed(content)
    decoder.finish()


async def check_crashes(patch: pytest.MonkeyPatch) -> tuple[Counter[str], int]:
    """Crash at every call, with every outcome; return the kinds of calls hit and how many were tried.

    Raises AssertionError.
    """
    patch.setattr(snapshots, "WRITE_BYTES", 512)
    patch.setattr(snapshots, "SYNC_BYTES", 1024)
    hit: Counter[str] = Counter()
    tried, ended = 0, False
    while not ended:
        disk, script, ended = await crashed_run(sum(hit.values()) + 1)
        if not ended:
            hit[disk.steps[-1].rpartition(" ")[0]] += 1
        after = [disk.power_loss(*outcome) for outcome in OUTCOMES] + [disk.kill()]
        for number, found in enumerate(after):
            seen = Script(list(script.published), list(script.doomed))
            try:
                await check_after(found, seen)
            except (AssertionError, StorageError) as error:
                place = f"outcome {number}, at step {len(disk.steps)} ({disk.steps[-1]}): {error}"
                raise AssertionError(place) from error
            tried += 1
    return hit, tried

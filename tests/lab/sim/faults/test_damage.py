"""Disk corruption: the effect of each kind, and that none can be mistaken for a torn tail."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing
from random import Random
from typing import NamedTuple

import pytest

from raftkv.errors import ConfigError, SnapshotDamaged, StorageCorrupt
from raftkv.lab.sim.faults.damage import (
    DAMAGE_KINDS,
    MAX_ZEROED_SECTORS,
    MIN_ROT_SEGMENT_BYTES,
    damage,
    last_batch,
    rot,
)
from raftkv.lab.sim.scenario import Scenario
from raftkv.lab.sim.world.disk import SECTOR_BYTES, SimDisk
from raftkv.lab.sim.world.members import LOG, SEGMENT_BYTES, SNAPSHOTS
from raftkv.raft import EntryKind, decode_configuration
from raftkv.server.node.snapshots.restore import restore
from raftkv.server.storage import recovery
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import Wal
from tests.lab.sim.cluster import SimCluster

pytestmark = pytest.mark.slow

OUTCOMES = ("", "nothing", "all", "sectors", "torn")


def disks_of(seed: int, puts: int, snapshot_count: int, outcome: str) -> list[SimDisk]:
    """Return the disks of a cluster that crashed in the middle of a write."""
    cluster = SimCluster(Scenario(seed=seed, options={"snapshot-count": str(snapshot_count)}))
    cluster.leader()
    cluster.run(0.5)
    random = Random(seed)
    for number in range(puts):
        cluster.play(f"c1 via n1 put k{number % 7} v{number}{'x' * random.choice((1, 10, 400, 700))}")
    for name in ("n1", "n2", "n3"):
        cluster.play(f"crash {name} {outcome} writing" if outcome else f"kill {name}")
    cluster.wait_for(lambda: all(member.running is None for member in cluster.world.members.values()))
    disks = [member.disk.kill() for member in cluster.world.members.values()]
    cluster.close()
    return disks


@pytest.fixture(scope="module")
def disk() -> SimDisk:
    """A disk with some segments and snapshots."""
    return disks_of(1, 300, 60, "all")[0]


def files(disk: SimDisk, directory: str) -> dict[str, bytes]:
    return {name: bytes(inode.live) for name, inode in disk.names.items() if name.startswith(directory)}


def test_fixture_disk_has_several_segments_and_snapshots(disk: SimDisk) -> None:
    assert len(files(disk, LOG)) > 4 and len(files(disk, SNAPSHOTS)) >= 3


@pytest.mark.parametrize("where", ["wal", "snapshot"])
@pytest.mark.parametrize("way", DAMAGE_KINDS)
def test_exactly_one_file_is_corrupted_durably_as_requested(disk: SimDisk, where: str, way: str) -> None:
    directory = LOG if where == "wal" else SNAPSHOTS
    for seed in range(30):
        after = disk.kill()
        output = damage(after, where, way, Random(seed))
        hit = output.split()[1]
        before, now = files(disk, directory), files(after, directory)
        assert output.startswith(way) and [name for name in before if now.get(name) != before[name]] == [hit]
        if way == "gone":
            assert hit not in after.names and hit not in after.durable_names
            continue
        assert after.names[hit].durable == after.names[hit].live and after.durable_names.keys() >= now.keys()
        old, new = before[hit], now[hit]
        changed = [place for place, (one, other) in enumerate(zip(old, new, strict=False)) if one != other]
        match way:
            case "flip":
                assert len(old) == len(new) and [(old[at] ^ new[at]).bit_count() for at in changed] == [1]
            case "zero":
                assert len(old) == len(new) and not any(new[at] for at in changed)
                assert changed[-1] // SECTOR_BYTES - changed[0] // SECTOR_BYTES < MAX_ZEROED_SECTORS
            case _:
                assert len(new) < len(old) and changed == []


@pytest.mark.parametrize("way", ["flip", "zero", "gone"])
def test_last_wal_batch_is_never_corrupted(disk: SimDisk, way: str) -> None:
    """Without that batch, no store could distinguish corruption from a torn tail."""
    segments = sorted(name for name in disk.names if name.endswith(".wal"))
    number, start = last_batch(disk, segments)
    path = segments[number]
    saved = bytes(disk.content(path))[start:]
    assert saved.rstrip(b"\0") and not any(any(disk.content(later)) for later in segments[number + 1 :])
    for seed in range(60):
        after = disk.kill()
        for _ in range(10):
            damage(after, "wal", way, Random(seed))
        assert segments[-1] in after.names
        if way != "gone":
            assert bytes(after.content(path))[start:] == saved


def test_rot_stays_before_the_last_batch_even_if_a_torn_one_is_longer(disk: SimDisk) -> None:
    """Regression: with seed 3000016, lease reads and mutant R7, the flip hit the last saved vote."""
    after = disk.kill()
    segments = sorted(name for name in after.names if name.endswith(".wal"))
    number, start = last_batch(after, segments)
    content = after.content(path := segments[number])
    assert start > 0
    end = len(bytes(content).rstrip(b"\0"))
    content[end:] = b"torn" * max(end, MIN_ROT_SEGMENT_BYTES)
    assert last_batch(after, segments) == (number, start)
    saved, before = bytes(content[start:]), bytes(content[:start])
    for seed in range(50):
        assert path in rot(after, "wal", Random(seed))
    assert bytes(content[start:]) == saved and bytes(content[:start]) != before


def test_only_the_named_snapshot_is_corrupted(disk: SimDisk) -> None:
    chosen, *others = sorted(files(disk, SNAPSHOTS))
    after = disk.kill()
    for seed in range(20):
        assert chosen in damage(after, "snapshot", "flip", Random(seed), chosen)
    assert all(after.content(name) == disk.content(name) for name in others)
    assert after.content(chosen) != disk.content(chosen)


def test_empty_disk_is_left_alone() -> None:
    assert {
        damage(SimDisk(), where, way, Random(1)) for where in ("wal", "snapshot") for way in DAMAGE_KINDS
    } == {""}


@pytest.mark.parametrize(("where", "way"), [("wal", "burn"), ("lock", "flip")])
def test_unknown_kind_of_damage_is_rejected(disk: SimDisk, where: str, way: str) -> None:
    with pytest.raises(
        ConfigError, match=f"'({where}|{way})'.*(wal or snapshot|one of flip, zero, cut, gone)"
    ):
        damage(disk.kill(), where, way, Random(1))


# ---------------------------------------------------------------- recovery


class Content(NamedTuple):
    """The state that a member recovers from its disk."""

    term_and_vote: tuple[int, int]
    last_index: int
    digest: bytes


async def read(disk: SimDisk) -> Content:
    """Recover from a disk as a member does, and apply the whole log."""
    wal, recovered = await Wal.open(disk, LOG, segment_bytes=SEGMENT_BYTES)
    directory = SnapshotDirectory(disk, SNAPSHOTS)
    try:
        restored = await restore(wal, recovered, directory, lambda _event: None)
    finally:
        await directory.close()
        await wal.close()
    for entry in restored.entries:
        if entry.kind == EntryKind.COMMAND:
            restored.machine.apply_command(entry.index, entry.data, entry.term)
        elif entry.kind == EntryKind.CONFIGURATION:
            restored.machine.apply_configuration(entry.index, decode_configuration(entry.data)[1])
    state = recovered.hard_state
    last_index = recovered.base_index + len(recovered.entries)
    return Content((state.term, state.vote), last_index, restored.machine.digest())


async def judged(seeds: range, trials: int) -> AsyncIterator[str]:
    """Corrupt disks with random combinations of faults, and yield the outcome of each recovery."""
    for seed in seeds:
        random = Random(seed)
        shape = random.choice((20, 150, 300)), random.choice((15, 40, 100, 10_000)), random.choice(OUTCOMES)
        for disk in await asyncio.to_thread(disks_of, seed, *shape):
            sound = await read(disk.kill())
            for trial in range(trials):
                yield await _judge_one(disk.kill(), sound, Random(f"{seed} {trial}"))


async def _judge_one(disk: SimDisk, sound: Content, random: Random) -> str:
    for _ in range(random.choice((1, 1, 2, 3, 5))):
        damage(disk, random.choice(("wal", "wal", "snapshot")), random.choice(DAMAGE_KINDS), random)
    try:
        return "right" if await read(disk) == sound else "wrong"
    except StorageCorrupt, SnapshotDamaged:
        return "refused"


async def test_corrupt_disk_is_rejected_or_recovered_completely(long: bool) -> None:
    disks = 8 if long else 2
    metrics = Counter([outcome async for outcome in judged(range(disks), 40)])
    assert metrics["wrong"] == 0 and metrics["refused"] > 63 * disks and metrics["right"] > 13 * disks


@pytest.mark.parametrize("blind", ["_proves_durable", pytest.param("_check_size", marks=pytest.mark.long)])
async def test_recovery_with_a_check_disabled_returns_wrong_data(
    monkeypatch: pytest.MonkeyPatch, blind: str
) -> None:
    monkeypatch.setattr(recovery, blind, lambda *_: False)
    async with aclosing(judged(range(1008, 1012), 60)) as outcomes:
        async for outcome in outcomes:
            if outcome == "wrong":
                return
    raise AssertionError("no corruption went undetected")

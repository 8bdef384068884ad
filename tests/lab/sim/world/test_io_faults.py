"""The faults ``io-error`` and ``crash-at``: what they do, that raftkv survives them, and what they find."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

import pytest

from raftkv.errors import ConfigError, NoSpace, StorageError
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.scenario import Scenario, format_scenario, parse_scenario
from raftkv.lab.sim.scenario_file import read_scenario
from raftkv.lab.sim.search.patterns.disk_calls import ACTIVITIES, crash_points, io_errors
from raftkv.lab.sim.world.disk import FailedEffect, Failure, PowerLoss, SimDisk
from raftkv.lab.sim.world.io_faults import CALLS, ERRORS, FILES, IoFaults, file_kind
from raftkv.server.storage import recovery, snapshots, wal
from tests.lab.mutation import mutate
from tests.lab.sim.cluster import SimCluster

SEGMENT = "data/wal/0000000000000001.wal"


def script(*lines: str, nodes: int = 1, heal: float = 4) -> Scenario:
    """Return a scenario in which n1 gets 20 large puts between 1.5 and 3.5 s, and segments are small."""
    puts = [
        f"at {1.5 + number / 10:g} c{1 + number % 4} via n1 put k{number % 3} v{number}*300"
        for number in range(20)
    ]
    members = " ".join(f"n{number}" for number in range(1, nodes + 1))
    head = [
        "# raftkv scenario 1",
        f"nodes {nodes}",
        "option election-timeout 500",
        "option segment-bytes 2048",
    ]
    return parse_scenario("\n".join([*head, *lines, *puts, f"heal at {heal} with {members}"]))


def survives(scenario: Scenario) -> Result:
    result = run_scenario(scenario)
    assert result.passed, (
        f"{result.check}: {result.detail}\n{format_scenario(replace(scenario, operations=()))}"
    )
    return result


# ---------------------------------------------------------------- the faults


def test_fault_waits_for_its_call_skips_others_and_strikes_once() -> None:
    faults = IoFaults()
    faults.arm(("sync", "segment", "2", "eio"), 0)
    calls = [("write", SEGMENT), ("sync", "data/snap/1.snap"), ("sync", SEGMENT), *[("read", SEGMENT)] * 3]
    assert [faults.strike(1.0, *call) for call in calls] == [None, None, None, None, "eio", None]


def test_lasting_error_is_timed_from_its_first_strike_and_spares_other_calls() -> None:
    faults = IoFaults()
    faults.arm(("lock", "any", "1", "enospc"), 2)
    calls = [(5, "lock"), (6, "read"), (7, "write"), (7, "lock"), (7.9, "read"), (8, "read")]
    assert [faults.strike(now, call, SEGMENT) for now, call in calls] == [
        None,
        "enospc",
        None,
        None,
        "enospc",
        None,
    ]


def test_every_kind_of_file_has_a_path() -> None:
    paths = [
        "wal/1.wal",
        "wal/1.wal.draft",
        "wal/lock",
        "snap/1.snap",
        "snap/1.snap.1.draft",
        "snap/1.snap.part",
        "snap",
    ]
    assert tuple(file_kind(f"data/{path}") for path in paths) == FILES


@pytest.mark.parametrize(
    ("effect", "sizes"),
    [(FailedEffect.NONE, [0]), (FailedEffect.PARTIAL, range(100)), (FailedEffect.COMPLETE, [100])],
)
async def test_failed_write_has_none_some_or_all_of_its_effect(
    effect: FailedEffect, sizes: list[int]
) -> None:
    disk = SimDisk()
    file = await disk.create("d/f")
    disk.intercept = lambda call, path: Failure(NoSpace("full"), effect)
    with pytest.raises(NoSpace):
        await file.write(0, b"x" * 100, sync=True)
    assert len(disk.content("d/f")) in sizes
    assert not disk.names["d/f"].durable


async def test_pages_that_a_failed_fsync_dropped_stay_readable_but_never_become_durable() -> None:
    disk = SimDisk()
    file = await disk.create("d/f")
    await disk.sync_directory("d")
    for offset in range(4):
        await file.write(offset, b"x", sync=False)
    disk.intercept = lambda call, path: Failure(StorageError("EIO"), FailedEffect.PARTIAL)
    with pytest.raises(StorageError):
        await file.sync()
    disk = disk.kill()
    await (await disk.open("d/f")).sync()
    assert disk.content("d/f") == b"xxxx" != disk.power_loss(PowerLoss.ALL).content("d/f")


@pytest.mark.parametrize("fault", ["io-error n1 write segment 0 eio", "crash-at n1 sync segment 0 torn"])
def test_member_is_restarted_after_the_fault_stops_it(cluster: SimCluster, fault: str) -> None:
    cluster.leader()
    cluster.play(fault, "c1 via n2 put k1 v1")
    cluster.wait_for(lambda: cluster.member(1).starts == 2 and cluster.member(1).node)
    assert not cluster.world.failures


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("io-error n1 sync segment", "at TIME io-error MEMBER"),
        ("io-error n1 fsync segment 0 eio", "'fsync' is not one of"),
        ("io-error n1 sync log 0 eio", "'log' is not one of"),
        ("io-error n1 sync segment -1 eio", "not a number of calls"),
        ("io-error n1 sync segment 0 torn", "'torn' is not one of"),
        ("crash-at n1 sync segment 0 eio", "'eio' is not one of"),
    ],
)
def test_invalid_fault_is_rejected_with_its_line(tmp_path, line: str, message: str) -> None:
    path = tmp_path / "script.txt"
    path.write_text(f"# raftkv scenario 1\nat 1 {line}\n")
    with pytest.raises(ConfigError, match=f"line 2: .*{message}"):
        read_scenario(path)


def test_generated_faults_are_valid_and_name_every_call_file_and_error(tmp_path) -> None:
    faults = [
        one for seed in range(150) for make in (io_errors, crash_points) for one in make(Random(seed), 3)
    ]
    path = tmp_path / "script.txt"
    path.write_text(format_scenario(Scenario(faults=tuple(faults))))
    assert sorted(read_scenario(path).faults) == sorted(faults)
    assert {word for one in faults if one.kind == "io-error" for word in one.words} >= {
        *CALLS,
        *FILES,
        *ERRORS,
    }


# ---------------------------------------------------------------- raftkv survives


def test_snapshot_that_was_unreadable_once_is_used_at_the_next_start() -> None:
    """The leader quarantines its only snapshot after a read error, and crashes before it has another."""
    result = survives(
        script(
            "option kept-snapshots 1",
            "option tail-entries 1",
            "at 0.1 kill n3",
            "at 3.6 snapshot n1",
            "at 3.6 snapshot n2",
            *(f"at 3.8 io-error {name} read snapshot 0 eio for 0.2" for name in ("n1", "n2")),
            *(f"at 3.8 crash-at {name} create snapshot-draft 0 all" for name in ("n1", "n2")),
            "at 3.9 start n3",
            nodes=3,
            heal=6,
        )
    )
    assert result.marks["SnapshotDamaged"]


def test_snapshot_whose_reinstatement_is_lost_in_a_power_loss_is_reinstated_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A start renames the file back but fails to sync that, and the next start uses the file.

    The log before the snapshot has been deleted, so the members cannot start without it.
    """
    faults = [
        "at 3.6 snapshot {0}",
        "at 3.8 io-error {0} read snapshot 0 eio for 0.2",
        "at 3.8 crash-at {0} create snapshot-draft 0 all",
        "at 3.8 when stopped on {0} io-error it sync-directory snapshot-directory 0 eio",
        "at 4.6 start {0}",
        "at 5.5 crash {0} nothing",
        "at 5.6 start {0}",
    ]
    scenario = script(
        "option kept-snapshots 1",
        "option tail-entries 1",
        "at 0.1 kill n3",
        "at 3.9 start n3",
        *(fault.format(name) for fault in faults for name in ("n1", "n2")),
        nodes=3,
        heal=7,
    )
    reinstate, reinstated = snapshots.SnapshotDirectory.reinstate, []

    async def recording(self, ref) -> None:
        reinstated.append(ref)
        await reinstate(self, ref)

    monkeypatch.setattr(snapshots.SnapshotDirectory, "reinstate", recording)
    survives(scenario)
    assert len(reinstated) == 4  # twice on each member


def test_member_that_could_not_read_its_only_snapshot_starts_later() -> None:
    lines = [
        "at 3 snapshot n1",
        "at 3.2 kill n1",
        "at 3.2 io-error n1 read snapshot 0 eio",
        "at 3.3 start n1",
    ]
    assert survives(script(*lines)).marks["DiskCallStruck"] == 1


CAUSES = {
    "append": [],
    "rotation": [],
    "recovery": ["at 1.9 snapshot n1", "at 2.4 crash n1 torn writing", "at 2.6 start n1"],
    "snapshot": ["at 2.5 snapshot n1"],
    "retention": ["option kept-snapshots 1", "at 1.9 snapshot n1", "at 2.9 snapshot n1"],
    "download": [
        "option tail-entries 1",
        "at 1.7 snapshot n3",
        "at 1.9 kill n3",
        "at 2.8 snapshot n1",
        "at 2.8 snapshot n2",
        "at 3 start n3",
    ],
}
CAUSES["installation"] = CAUSES["serving"] = CAUSES["download"]


def sweep(activity: str, kind: str, outcome: str) -> Iterator[Scenario]:
    """Yield a scenario for each disk call of an activity, with a power loss some time after the fault."""
    nodes = 3 if CAUSES[activity] is CAUSES["download"] else 1
    members = ["n1", "n2"] if activity == "serving" else [f"n{nodes}"]
    first = ACTIVITIES[activity].calls.partition(",")[0]
    for skip in range(ACTIVITIES[activity].length):
        faults = [f"at 2.45 {kind} {member} {first} {skip} {outcome}" for member in members]
        scenario = script(
            *CAUSES[activity], *faults, f"at 5 crash {members[0]} nothing", nodes=nodes, heal=5.1
        )
        yield replace(scenario, faults=tuple(sorted(scenario.faults, key=lambda fault: fault.at)))


@pytest.mark.long
@pytest.mark.parametrize("outcome", [*ERRORS, "kill", "nothing", "sectors"])
@pytest.mark.parametrize("activity", ACTIVITIES)
def test_raftkv_survives_a_fault_at_every_disk_call(activity: str, outcome: str) -> None:
    scenarios = sweep(activity, "io-error" if outcome in ERRORS else "crash-at", outcome)
    assert sum(survives(scenario).marks.get("DiskCallStruck", 0) for scenario in scenarios) >= 2


# ---------------------------------------------------------------- bugs that they find


def test_read_error_taken_for_the_end_of_the_log_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    read_image = recovery._read_image

    async def forgiving(file, size, end):
        try:
            return await read_image(file, size, end)
        except StorageError:
            return recovery._Image(b"", 0, size)

    scenario = script("at 3 kill n1", "at 3 io-error n1 read segment 0 eio", "at 3.1 start n1")
    survives(scenario)
    monkeypatch.setattr(recovery, "_read_image", forgiving)
    assert not run_scenario(scenario).passed


def test_ignored_short_write_of_a_snapshot_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    async def write_at(self, offset: int, data: bytes) -> None:
        try:
            await self.file.write(offset, data, sync=False)
        except NoSpace:
            return

    lines = ["at 3 io-error n1 write snapshot-draft 0 enospc-partial", "at 3 snapshot n1", "at 3.8 kill n1"]
    survives(script(*lines))
    monkeypatch.setattr(snapshots.UnpublishedSnapshot, "_write_at", write_at)
    assert not run_scenario(script(*lines)).passed


def test_snapshot_whose_name_is_not_synced_is_found_without_a_crash(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = script("at 3 snapshot n1")
    survives(scenario)
    sync = "await self._disk.sync_directory(self._directory)"
    mutate(monkeypatch, snapshots.SnapshotDirectory, "publish", sync, "pass")
    assert run_scenario(scenario).check == "needed file"


def test_segments_deleted_newest_first_are_found_by_a_crash_between_two_calls(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def release(self, index: int) -> None:
        count = sum(segment.last_index <= index for segment in self._segments[1:])
        for segment in reversed(self._segments[:count]):
            await self._disk.remove(segment.path)
            await self._disk.sync_directory(self._directory)
        del self._segments[:count]

    lines = ["at 3.6 crash-at n1 remove segment 2 all", "at 3.6 snapshot n1"]
    survives(script(*lines))
    monkeypatch.setattr(wal.Wal, "release", release)
    survives(script(lines[1], "at 3.9 crash n1 all"))
    assert run_scenario(script(*lines)).check == "refused start"


def test_disk_error_that_no_fault_explains_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    async def rename_twice(self, finished):
        for _ in range(2):
            await self._disk.rename(finished.path, self._path("twice.snap"))

    monkeypatch.setattr(snapshots.SnapshotDirectory, "publish", rename_twice)
    result = run_scenario(script("at 3 snapshot n1"))
    assert result.check == "refused start" and "no call failed" in result.detail

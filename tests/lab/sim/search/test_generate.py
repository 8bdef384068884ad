"""Scenario generation: deterministic, varied, and within what a correct cluster survives."""

from collections import Counter
from dataclasses import replace
from functools import cache
from itertools import pairwise
from statistics import mean

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.sim.faults.damage import DAMAGE_KINDS
from raftkv.lab.sim.faults.driver import Driver, check_fault
from raftkv.lab.sim.scenario import OFF, OTHERS, SAFETY_END, Scenario, format_scenario, parse_scenario
from raftkv.lab.sim.search.generate import DEFAULT_KINDS, PROFILES, generate_scenario
from raftkv.lab.sim.search.patterns.overlays import READS
from raftkv.lab.sim.search.patterns.timed import PARTITIONS
from raftkv.lab.sim.search.tiers import plan_of
from raftkv.lab.sim.world.loop import SimLoop
from raftkv.lab.sim.world.world import World

pytestmark = pytest.mark.slow

DEFAULT = PROFILES["kv"]  # it has the default faults, and its requests are quicker to draw
BEYOND = PROFILES["beyond"]
QUIET = replace(DEFAULT, pause_seconds=60.0)
"""A profile with almost no operations. It generates quickly and has the same faults."""


@cache
def generated() -> list[Scenario]:
    """Return 200 scenarios. They have few operations, which are slow to generate."""
    return [
        generate_scenario(seed, replace(DEFAULT, pause_seconds=0.5), 5 if seed % 2 else 3)
        for seed in range(200)
    ]


@cache
def under_load() -> list[Scenario]:
    return [generate_scenario(seed, DEFAULT) for seed in range(16)]


def kinds_of(scenario: Scenario) -> frozenset[str]:
    """Return the kinds of a scenario's faults. A stalled apply also counts as the fault of a trigger."""
    stalls = ["stall-apply" for fault in scenario.faults if "stall-apply" in fault.words]
    return frozenset(fault.kind for fault in scenario.faults).union(stalls)


def test_same_seed_gives_the_same_scenario_and_other_seeds_differ() -> None:
    assert generate_scenario(7, DEFAULT) == generate_scenario(7, DEFAULT)
    assert len({format_scenario(scenario) for scenario in generated()}) == len(generated())


@pytest.mark.parametrize("count", [3, pytest.param(200, marks=pytest.mark.long)])
def test_scenarios_round_trip_through_text(count: int) -> None:
    for scenario in (generate_scenario(seed, DEFAULT, 3 + seed % 2 * 2) for seed in range(count)):
        for fault in scenario.faults:
            check_fault(fault)
        assert parse_scenario(format_scenario(scenario)) == scenario


def test_each_seed_enables_its_own_subset_of_fault_kinds() -> None:
    count = Counter(kind for scenario in generated() for kind in kinds_of(scenario))
    assert all(0.05 < found / len(generated()) < 0.95 for found in count.values()), count
    assert len({kinds_of(scenario) for scenario in generated()}) > len(generated()) / 4


@pytest.mark.parametrize("kind", [kind for kind in DEFAULT_KINDS if kind != "small limits"])
def test_each_kind_generates_faults_on_its_own(kind: str) -> None:
    """A kind that never produced a fault would be a gap in every campaign."""
    alone = replace(QUIET, kinds={kind: 1.0})
    faults = [fault for seed in range(8) for fault in generate_scenario(seed, alone).faults]
    assert faults and all(fault.at < SAFETY_END for fault in faults)


def test_small_limits_are_drawn_only_if_the_profile_has_them() -> None:
    for odds in (0.0, 1.0):
        profile = replace(QUIET, kinds={"small limits": odds})
        assert any("watch-step" in generate_scenario(seed, profile).options for seed in range(30)) == odds


def test_each_partition_is_counted_once_by_its_shape() -> None:
    """This holds even for a partition with many cuts, such as a flapping one."""
    alone = replace(DEFAULT, kinds={"partition": 1.0})
    scenarios = [generate_scenario(seed, alone) for seed in range(10)]
    kinds = Counter(kind for one in scenarios for kind in one.partitions.values() if kind)
    cuts = [fault for one in scenarios for fault in one.faults]
    assert {*kinds} == {*PARTITIONS.values()} and kinds.total() < len(cuts)
    assert all(fault in one.partitions for one in scenarios for fault in one.faults)
    driver = Driver(World(scenarios[0], loop := SimLoop()))
    for fault in scenarios[0].faults:
        driver.inject(fault)
    begun = [kind for fault, kind in scenarios[0].partitions.items() if kind and fault in scenarios[0].faults]
    assert driver.world.marks == Counter(f"{how} {kind}" for kind in begun for how in ("drawn", "fault"))
    loop.close()


def test_faults_come_during_the_first_election() -> None:
    early = [
        one for one in generated() if any(fault.at < 0.2 and fault.kind == "crash" for fault in one.faults)
    ]
    assert len(early) > 3


def test_without_kinds_there_are_no_faults() -> None:
    assert all(generate_scenario(seed, PROFILES["calm"]).faults == () for seed in range(20))


def test_disabling_fault_kinds_changes_only_the_faults() -> None:
    """Each aspect has its own random stream. A few patterns also change or add operations, on purpose."""
    default = PROFILES["default"]
    faulty = generate_scenario(5, replace(default, kinds={**default.kinds, "long fault": 0.0, "pairs": 0.0}))
    calm = generate_scenario(5, PROFILES["calm"])
    assert (calm.operations, calm.network, calm.disk, calm.heal) == (
        tuple(one for one in faulty.operations if one.via in faulty.members),
        faulty.network,
        faulty.disk,
        faulty.heal,
    )


def test_bit_rot_hits_only_a_fixed_minority() -> None:
    for scenario in generated():
        corrupted = {fault.words[0] for fault in scenario.faults if fault.kind == "rot"}
        assert len(corrupted) <= (scenario.nodes - 1) // 2


def test_beyond_profile_corrupts_any_number_of_disks_in_every_way(long: bool) -> None:
    """The usual faults are generated as well, less often."""
    quiet = BEYOND if long else replace(BEYOND, pause_seconds=60.0)
    scenarios = [generate_scenario(seed, quiet, nodes) for seed in range(60) for nodes in (3, 5)]
    damages = [[fault for fault in one.faults if fault.kind == "damage"] for one in scenarios]
    most = Counter(
        (len({fault.words[0] for fault in found}), one.nodes)
        for found, one in zip(damages, scenarios, strict=True)
    )
    assert {(1, 3), (2, 3), (3, 3), (2, 5), (5, 5)} <= most.keys() and min(map(len, damages)) > 0
    ways = {fault.words[1:] for found in damages for fault in found}
    assert ways == {(where, way) for where in ("wal", "snapshot") for way in DAMAGE_KINDS}
    usual = {fault.kind for one in scenarios for fault in one.faults} - {"damage", "crash", "kill", "start"}
    assert len(usual) > 10 and "rot" not in usual
    assert all(scenario.beyond_repair for scenario in scenarios)
    for scenario in scenarios if long else scenarios[:10]:
        assert parse_scenario(format_scenario(scenario)) == scenario
    assert not any(scenario.beyond_repair for scenario in generated())


def test_healed_members_are_a_majority() -> None:
    for scenario in generated():
        assert scenario.heal is not None
        core = scenario.heal.core
        assert len(set(core)) == len(core) > scenario.nodes // 2 and set(core) <= set(scenario.members)


def test_every_fate_of_unhealed_members_occurs() -> None:
    count = Counter(one.heal.others for one in generated() if one.heal and len(one.heal.core) < one.nodes)
    assert set(count) == set(OTHERS) and min(count.values()) > 10
    assert {one.heal.others for one in generated() if one.heal and len(one.heal.core) == one.nodes} == {OFF}


def test_events_are_sorted_and_operations_are_numerous() -> None:
    for scenario in generated():
        assert list(scenario.faults) == sorted(scenario.faults, key=lambda fault: fault.at)
        assert list(scenario.operations) == sorted(scenario.operations, key=lambda one: one.at)
    assert mean(len(scenario.operations) for scenario in under_load()) > 1250


def test_clients_come_in_bursts_in_some_runs() -> None:
    moments = [len({one.at for one in scenario.operations}) for scenario in under_load()]
    assert min(moments) < 60 and max(moments) > 1000


@pytest.mark.long
def test_some_runs_have_read_only_periods_even_past_healing() -> None:
    """While nobody writes, an isolated member stays up to date and can become leader."""
    scenarios = [generate_scenario(seed, PROFILES["kv"]) for seed in range(100)]
    writes = [[one.at for one in found.operations if one.words[0] not in READS] for found in scenarios]
    longest = [max(end - begin for begin, end in pairwise(times)) for times in writes]
    assert 10 < sum(length > 2.0 for length in longest) < 40
    assert 2 < sum(times[-1] < SAFETY_END for times in writes) < 20
    assert all(len(found.operations) > 500 for found in scenarios), "the request rate is unchanged"


def test_unknown_profile_is_rejected() -> None:
    with pytest.raises(ConfigError, match=r"unknown profile 'wild'; use one of default, .*calm"):
        plan_of(0, "wild")

"""Drawing scenarios: each seed another mix, the same each time, and never more than a cluster survives."""

from collections import Counter
from dataclasses import replace
from functools import cache
from itertools import pairwise
from statistics import mean

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.partitions import PARTITIONS
from raftkv.lab.sim.damage import WAYS
from raftkv.lab.sim.driver import Driver
from raftkv.lab.sim.loop import SimLoop
from raftkv.lab.sim.scenario import OFF, OTHERS, SAFETY_END, Scenario, format_scenario, parse_scenario
from raftkv.lab.sim.search.generate import DEFAULT_KINDS, READS, draw_scenario, profile_named
from raftkv.lab.sim.world import World

DEFAULT = profile_named("default")
BEYOND = profile_named("beyond")
QUIET = replace(DEFAULT, pause_seconds=60.0)
"""Clients ask next to nothing, which is drawn soon; it changes no fault."""


@cache
def drawn() -> list[Scenario]:
    """Return some hundred scenarios, which take a while to draw."""
    return [draw_scenario(seed, DEFAULT, nodes) for seed in range(100) for nodes in (3, 5)]


def kinds_of(scenario: Scenario) -> frozenset[str]:
    return frozenset(fault.kind for fault in scenario.faults)


def test_a_seed_gives_the_same_scenario_each_time_and_another_seed_another() -> None:
    assert draw_scenario(7, DEFAULT) == draw_scenario(7, DEFAULT)
    assert len({format_scenario(scenario) for scenario in drawn()}) == len(drawn())


def test_every_scenario_can_be_written_down_and_played_again() -> None:
    driver = Driver(World(Scenario(), loop := SimLoop()))
    for scenario in drawn():
        driver.check(scenario.faults)
        assert parse_scenario(format_scenario(scenario)) == scenario
    loop.close()


def test_each_seed_has_a_mix_of_its_own_in_which_many_kinds_are_off() -> None:
    count = Counter(kind for scenario in drawn() for kind in kinds_of(scenario))
    assert all(0.05 < found / len(drawn()) < 0.95 for found in count.values()), count
    assert len({kinds_of(scenario) for scenario in drawn()}) > len(drawn()) / 4


@pytest.mark.parametrize("kind", DEFAULT_KINDS)
def test_each_kind_can_be_drawn_alone_and_happens(kind: str) -> None:
    """A kind that never gives a fault would be a hole in every campaign."""
    alone = replace(QUIET, kinds={kind: 1.0})
    faults = [fault for seed in range(20) for fault in draw_scenario(seed, alone).faults]
    assert faults and all(fault.at < SAFETY_END for fault in faults)


def test_each_partition_is_counted_once_and_by_its_kind() -> None:
    """However many cuts it is made of, as one that comes and goes."""
    alone = replace(DEFAULT, kinds={"partition": 1.0})
    scenarios = [draw_scenario(seed, alone) for seed in range(10)]
    kinds = Counter(kind for one in scenarios for kind in one.partitions.values() if kind)
    cuts = [fault for one in scenarios for fault in one.faults]
    assert {*kinds} == {*PARTITIONS.values()} and kinds.total() < len(cuts)
    assert all(fault in one.partitions for one in scenarios for fault in one.faults)
    driver = Driver(World(scenarios[0], loop := SimLoop()))
    for fault in scenarios[0].faults:
        driver.let_happen(fault)
    begun = [kind for fault, kind in scenarios[0].partitions.items() if kind and fault in scenarios[0].faults]
    assert driver._world.marks == Counter(f"fault {kind}" for kind in begun)
    loop.close()


def test_without_kinds_there_are_no_faults() -> None:
    assert all(draw_scenario(seed, profile_named("calm")).faults == () for seed in range(20))


def test_a_kind_that_is_off_changes_nothing_but_the_faults() -> None:
    """Each aspect draws from a stream of its own."""
    calm, faulty = (draw_scenario(5, profile_named(name)) for name in ("calm", "default"))
    assert (calm.operations, calm.network, calm.disk, calm.heal) == (
        faulty.operations,
        faulty.network,
        faulty.disk,
        faulty.heal,
    )


def test_what_rots_is_always_the_same_minority() -> None:
    for scenario in drawn():
        rotten = {fault.words[0] for fault in scenario.faults if fault.kind == "rot"}
        assert len(rotten) <= (scenario.nodes - 1) // 2


def test_beyond_damages_any_number_of_disks_in_every_way_and_says_so() -> None:
    """On top of a share of the usual faults, which are drawn as ever."""
    scenarios = [draw_scenario(seed, BEYOND, nodes) for seed in range(60) for nodes in (3, 5)]
    damages = [[fault for fault in one.faults if fault.kind == "damage"] for one in scenarios]
    most = Counter(
        (len({fault.words[0] for fault in found}), one.nodes)
        for found, one in zip(damages, scenarios, strict=True)
    )
    assert {(1, 3), (2, 3), (3, 3), (2, 5), (5, 5)} <= most.keys() and min(map(len, damages)) > 0
    ways = {fault.words[1:] for found in damages for fault in found}
    assert ways == {(where, way) for where in ("wal", "snapshot") for way in WAYS}
    usual = {fault.kind for one in scenarios for fault in one.faults} - {"damage", "crash", "kill", "start"}
    assert len(usual) > 10 and "rot" not in usual
    for scenario in scenarios:
        assert scenario.beyond_repair and parse_scenario(format_scenario(scenario)) == scenario
    assert not any(scenario.beyond_repair for scenario in drawn())


def test_who_is_healed_is_a_majority() -> None:
    for scenario in drawn():
        assert scenario.heal is not None
        core = scenario.heal.core
        assert len(set(core)) == len(core) > scenario.nodes // 2 and set(core) <= set(scenario.members)


def test_who_is_not_healed_is_left_to_rot_in_every_way() -> None:
    count = Counter(one.heal.others for one in drawn() if one.heal and len(one.heal.core) < one.nodes)
    assert set(count) == set(OTHERS) and min(count.values()) > 10
    assert {one.heal.others for one in drawn() if one.heal and len(one.heal.core) == one.nodes} == {OFF}


def test_faults_and_requests_are_in_order_and_enough() -> None:
    for scenario in drawn():
        assert list(scenario.faults) == sorted(scenario.faults, key=lambda fault: fault.at)
        assert list(scenario.operations) == sorted(scenario.operations, key=lambda one: one.at)
    assert mean(len(scenario.operations) for scenario in drawn()) > 1250


def test_clients_come_in_bursts_in_some_runs() -> None:
    moments = [len({one.at for one in scenario.operations}) for scenario in drawn()]
    assert min(moments) < 60 and max(moments) > 1000


def test_clients_only_read_at_times_in_some_runs_also_beyond_the_healing() -> None:
    """Where nobody writes for a while, a member that was cut off lacks nothing and may lead."""
    scenarios = [draw_scenario(seed, profile_named("kv")) for seed in range(100)]
    writes = [[one.at for one in found.operations if one.words[0] not in READS] for found in scenarios]
    longest = [max(end - begin for begin, end in pairwise(times)) for times in writes]
    assert 10 < sum(length > 2.0 for length in longest) < 40
    assert 2 < sum(times[-1] < SAFETY_END for times in writes) < 20
    assert all(len(found.operations) > 500 for found in scenarios), "they ask as much as ever"


def test_a_profile_that_does_not_exist_is_named() -> None:
    with pytest.raises(ConfigError, match="there are default, calm"):
        profile_named("wild")

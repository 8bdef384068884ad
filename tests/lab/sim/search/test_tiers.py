"""The mapping from a seed to its tier, workload and cluster size."""

from collections import Counter

import pytest

from raftkv.lab.sim.checks.health import MAX_DELAY_TIMEOUTS
from raftkv.lab.sim.search.campaign import Job
from raftkv.lab.sim.search.generate import PROFILES
from raftkv.lab.sim.search.tiers import CYCLE, DEFAULT_SEED_COUNT, ROTATION, SIZES, Tier, plan_of

pytestmark = pytest.mark.slow

WHOLE_NODE = (Tier.LIGHT, Tier.HEAVY)


def test_default_campaign_has_every_tier_and_the_model_judges_every_run():
    plans = [plan_of(seed) for seed in range(DEFAULT_SEED_COUNT)]
    assert {plan.tier for plan in plans} == set(Tier)
    light = Counter(plan.profile.name for plan in plans if plan.tier is Tier.LIGHT)
    assert light.keys() == set(ROTATION)
    assert {plan.profile.workloads for plan in plans} == {("api",), ("sessions",)}
    assert all({3, 5} <= {plan.nodes for plan in plans if plan.tier is tier} for tier in WHOLE_NODE)


@pytest.mark.parametrize("tier", WHOLE_NODE)
def test_every_workload_meets_every_size(tier):
    plans = map(plan_of, range(len(CYCLE) * len(ROTATION) * len(SIZES[tier])))
    met = {(plan.profile.name, plan.nodes) for plan in plans if plan.tier is tier}
    assert met == {(name, size) for name in ROTATION for size in SIZES[tier]}


def test_the_default_campaign_has_slow_seeds_that_count_as_healthy():
    scenarios = [Job().scenario(seed) for seed in range(DEFAULT_SEED_COUNT) if plan_of(seed).profile.slow]
    for scenario in scenarios:
        limit = MAX_DELAY_TIMEOUTS * int(scenario.options["election-timeout"]) / 1000
        assert 0.8 * limit < max(scenario.network.longest, scenario.disk.longest) < limit
    assert {bool(scenario.faults or scenario.network.loss) for scenario in scenarios} == {False, True}
    assert len({scenario.options["heartbeat-interval"] for scenario in scenarios}) > 1


def test_nodes_fixes_the_size_and_nothing_else():
    for seed in range(2 * len(CYCLE)):
        fixed, free = plan_of(seed, nodes=5), plan_of(seed)
        assert (fixed.tier, fixed.profile.name, fixed.nodes) == (free.tier, free.profile.name, 5)


@pytest.mark.parametrize("nodes", [1, 2, 4])
def test_scenarios_can_be_generated_for_the_unusual_sizes(nodes, long):
    for seed in range(1000 if long else 40):
        assert Job("light", nodes).scenario(seed).nodes == nodes


@pytest.mark.parametrize("tier", Tier)
def test_a_tier_is_also_a_profile(tier):
    assert {plan_of(seed, tier.value).tier for seed in range(len(CYCLE))} == {tier}


def test_other_profiles_run_unchanged_on_three_members():
    for name in PROFILES.keys() - {"default"}:
        assert plan_of(1, name) == (Tier.HEAVY, PROFILES[name], 3)


def test_light_runs_have_a_fraction_of_the_load():
    light, heavy = (Job(tier.value, nodes=3) for tier in WHOLE_NODE)
    assert light.plan(0).profile.light and not heavy.plan(0).profile.light
    assert 0 < len(light.scenario(0).operations) < len(heavy.scenario(0).operations) / 2

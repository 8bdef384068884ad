"""Steering: a campaign runs aimed seeds for what it has hit least, and these reach their targets."""

from collections import Counter

import pytest

from raftkv.lab.sim.checks.coverage import MARKS
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.search.aims import (
    AIMED_PER_ROUND,
    AIMS,
    FIRST_AIMED,
    MAX_AIMS,
    ROUND_SEEDS,
    aim_of,
    steered,
)
from raftkv.lab.sim.search.campaign import FAULTS, Job, Totals, run_seed
from raftkv.lab.sim.search.generate import DEFAULT_KINDS
from raftkv.lab.sim.search.patterns.timed import PATTERNS
from raftkv.server.storage.replay import Replay
from tests.lab.mutation import mutate


def test_aims_name_known_targets_and_patterns():
    for aim in AIMS:
        assert set(aim.targets.split(", ")) <= {*MARKS, *FAULTS}
        assert set(aim.kinds.split(", ")) <= {*DEFAULT_KINDS, *PATTERNS, ""}


def test_rounds_aim_at_what_was_not_hit_and_never_repeat_a_seed():
    seeds = list(steered(range(4 * ROUND_SEEDS), lambda target: 0 if target == "wipe" else 1000))
    aimed = [found[0] for found in map(aim_of, seeds) if found]
    assert len(set(seeds)) == 4 * (ROUND_SEEDS + AIMED_PER_ROUND) and seeds[:ROUND_SEEDS] == [
        *range(ROUND_SEEDS)
    ]
    assert len(aimed) == 4 * AIMED_PER_ROUND and all("wipe" in aim.targets for aim in aimed)


def test_target_that_cannot_be_hit_does_not_take_every_turn():
    seeds = steered(range(4 * ROUND_SEEDS), lambda target: 0)
    assert len(Counter(found[0] for found in map(aim_of, seeds) if found)) == len(AIMS)


@pytest.mark.parametrize(
    "number", [0, *(pytest.param(one, marks=pytest.mark.long) for one in range(1, len(AIMS)))]
)
def test_aimed_seeds_pass_and_hit_their_targets(number):
    totals, targets = Totals(), AIMS[number].targets.split(", ")
    for turn in range(30):
        totals.add(run_seed(Job(), FIRST_AIMED + MAX_AIMS * turn + number))
        if all(map(totals.hits, targets)):
            break
    assert not totals.failed and all(map(totals.hits, targets))


def test_aimed_seed_finds_a_bug_in_recovery_after_a_long_truncation(monkeypatch):
    mutate(monkeypatch, Replay, "_truncate", "self.base_index = index - 1", "pass")
    seeds = (FIRST_AIMED + MAX_AIMS * turn + 1 for turn in range(5))
    assert any(not run_scenario(Job().scenario(seed), safety_only=True).passed for seed in seeds)

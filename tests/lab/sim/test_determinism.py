"""Determinism: a seed gives the same run in every process.

By default two processes compare a few shortened runs; ``--long`` uses 1,000 complete ones.
"""

import random

import pytest

from raftkv.lab.sim.world.network import SimNetwork
from tests.tools.digests import compare, differences, digest_of, digests_elsewhere

pytestmark = pytest.mark.slow

PART = 100
"""The seeds of one test. All 1,000 would take so long that ``cluster.sh`` reports the test as hung."""

LATER_PARTS = [pytest.param(first, marks=pytest.mark.long) for first in range(PART, 1000, PART)]


@pytest.mark.xdist_group("determinism")  # each part already uses all cores
@pytest.mark.parametrize("first", [0, *LATER_PARTS])
def test_digests_are_equal_across_processes(first: int, long: bool) -> None:
    """Each process has its own hash seed."""
    seeds, short = (range(first, first + PART), False) if long else (range(3), True)
    assert compare(seeds, short=short) == []


def test_different_seeds_give_different_digests() -> None:
    assert digest_of(1).split()[1] != digest_of(2).split()[1]


@pytest.mark.long
def test_digests_are_equal_with_pure_python_msgpack(monkeypatch: pytest.MonkeyPatch) -> None:
    """Platforms without the C extension use that fallback."""
    here = [digest_of(seed) for seed in range(3)]
    monkeypatch.setenv("MSGPACK_PUREPYTHON", "1")
    assert digests_elsewhere(range(3), 1) == here


def test_nondeterminism_changes_the_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    """Randomness that does not come from the seed shows in the digest, although all checks pass."""
    honest = SimNetwork._transmit

    def carry(self: SimNetwork, *arguments: object) -> None:
        if random.random() < 0.01:
            honest(self, *arguments)  # type: ignore[arg-type]
        honest(self, *arguments)  # type: ignore[arg-type]

    monkeypatch.setattr(SimNetwork, "_transmit", carry)
    one, other = digest_of(3), digest_of(3)
    assert one.endswith("passed") and other.endswith("passed")
    assert differences([one], [other]) != []

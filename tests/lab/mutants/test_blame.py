"""The page of a failure marks the request that the check has named, and no other."""

import math

import pytest

from raftkv.lab.mutants.catalogue import BY_ID, mutant_named
from raftkv.lab.mutants.mutant import installed
from raftkv.lab.mutants.search import MutantSearch, search
from raftkv.lab.sim.report.timeline import record_timeline
from raftkv.lab.sim.search.campaign import Job
from raftkv.lab.sim.search.tiers import Tier

MAX_SEEDS = 60

BLAMED = {
    "B8": "get|read|range|txn|list",
    "R4": "get|read|range|txn|list|keepalive",
    "Z5": "lock|campaign",
    "T4": "watch",
}
"""Mutants that wrongly answer a read, a keepalive, a lock or a watch, with the words of such requests."""


def marked_request(name, seed):
    """Check the page of a seed with a mutant. Return the request that it marks, or None."""
    if Job().plan(seed).tier is Tier.CORE:  # bare cores have no clients
        return None
    with installed(mutant_named(name)):
        result, document = record_timeline(Job().scenario(seed))
    facts = result.facts
    marked = [one for one in document["operations"] if one.get("wrong")]
    assert len(marked) == bool(facts.client), (result.check, facts)
    if not marked:
        return None
    [wrong] = marked
    assert wrong["client"] == f"c{facts.client}"
    assert wrong["begin"] <= round(result.failed_at, 6)
    if facts.call:
        assert wrong["lane"] in [document["lanes"].index(f"n{number}") for number in facts.members[:2]]
    if facts.answer:
        assert wrong["answer"]
    return wrong


@pytest.mark.slow
@pytest.mark.parametrize("name", BLAMED)
def test_a_stale_read_a_lock_and_a_watch_are_marked_with_their_answer(name):
    wrong = next(filter(None, (marked_request(name, seed) for seed in range(MAX_SEEDS))))
    assert any(word in wrong["text"].lower() for word in BLAMED[name].split("|")), wrong
    assert wrong["answer"]


@pytest.mark.long
@pytest.mark.parametrize("name", BY_ID)
def test_the_page_of_every_mutant_marks_only_what_its_check_has_named(name):
    found = search(MutantSearch(name, seconds=math.inf, max_seeds=2000))
    assert found.check, f"{name} was not found"
    marked_request(name, found.seed)

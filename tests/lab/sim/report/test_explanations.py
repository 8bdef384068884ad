"""The report and the page of a failure must be readable, and must agree."""

import re

import pytest

from raftkv.lab.mutants.catalogue import mutant_named
from raftkv.lab.mutants.mutant import installed
from raftkv.lab.sim.report.timeline import record_timeline
from raftkv.lab.sim.search.campaign import Job
from raftkv.server.node.read_index import ReadBarrier
from tests.lab.mutation import mutate
from tests.lab.sim.test_api_workloads import script

pytestmark = pytest.mark.slow


def first_failure(mutant):
    """Return the result and the page of the first dense seed whose failure names a client."""
    with installed(mutant_named(mutant)):
        runs = (record_timeline(Job("state").scenario(seed)) for seed in range(20))
        return next(run for run in runs if run[0].facts.client)


def test_many_options_follow_the_verdict_and_a_refused_request_has_failed():
    limits = ["snapshot-write-bytes 700", "snapshot-sync-bytes 1000", "snapshot-read-bytes 61"]
    result, document = record_timeline(script("put key=a ignore_value", options=limits))
    assert result.passed
    assert "options" not in dict(document["facts"])
    assert document["notes"][0].startswith("options: election-timeout=500 snapshot-read-bytes=61 ")
    put = document["operations"][0]
    assert put["outcome"] == "fail" and "key not found" in put["answer"].lower()


def test_a_read_without_its_own_read_index_names_its_client():
    result, document = first_failure("B8")
    [wrong] = [one for one in document["operations"] if one.get("wrong")]
    assert f"of {wrong['client']} " in result.detail and "read index" in result.detail


def test_a_wrong_barrier_that_no_client_passes_fails_before_the_healing(monkeypatch):
    mutate(monkeypatch, ReadBarrier, "wait", "await future", "future.cancel()")
    result, _ = record_timeline(script("put key=a"))
    assert result.early and not result.facts.client
    assert re.match(r"n1 let a read pass its read barrier .*, at 0\.\d+ s$", result.detail)


def test_the_page_shows_the_applied_index_that_the_failure_names():
    result, document = first_failure("R4")
    failing = document["failure"]["step"]
    lane = document["steps"][failing]["lane"]
    changes = [step.get("set", {}) for step in document["steps"][: failing + 1] if step["lane"] == lane]
    *_, applied = (change["applied"] for change in changes if "applied" in change)
    assert result.detail.endswith(f"applied index {applied})")


def test_the_headline_of_a_wrong_watch_is_a_plain_sentence():
    _, document = first_failure("T7")
    assert re.fullmatch(r"A watch [a-z, ]+\.", document["failure"]["headline"])

"""Busy spells, and the flags that keep the load constant, in virtual time."""

from collections import defaultdict
from functools import partial

import pytest

from raftkv.lab.chaos.record import RunVerdict
from raftkv.lab.workloads.record import MAX_CLIENTS
from tests.lab.chaos.nemesis.paxos_nodes import paxos_run
from tests.lab.chaos.nemesis.virtual_nodes import virtual_run

pytestmark = pytest.mark.slow

CALM = {"clients": 6, "key_count": 3, "latency": 0}


@pytest.fixture
def run(monkeypatch, tmp_path):
    return partial(paxos_run, monkeypatch, tmp_path, faults="links", seconds=4.5)


def most_keys_in_use(record):
    times = defaultdict(list)
    for one in record.operations:
        if one.words.startswith("cas"):
            times[one.words.split()[2]].append(one.call)
    return max(sum(other[0] <= own[0] <= other[-1] for other in times.values()) for own in times.values())


def what_varies(record):
    found = {
        "clients": any(one.process % MAX_CLIENTS > 6 for one in record.operations),
        "keys": most_keys_in_use(record) > 3,
        "delays": any(one.kind == "links-jitter" and one.effects for one in record.faults),
    }
    return " ".join(name for name, varies in found.items() if varies)


@pytest.mark.parametrize(
    ("flags", "varied"),
    [
        pytest.param({}, "clients keys delays", marks=pytest.mark.smoke),
        ({"clients": 6, "seconds": 8}, "keys delays"),
        ({"key_count": 3}, "delays"),
        ({"max_writes_per_key": 1000}, "delays"),
        ({"latency": 0}, "clients keys"),
        ({"faults": "none"}, "clients keys"),
        ({"nemesis_interval": 1}, "clients keys delays"),
        ({"rate": 100}, "delays"),
        ({"availability": 0.1}, ""),
    ],
    ids=str,
)
def test_a_flag_holds_for_the_whole_run(flags, varied, run):
    assert what_varies(run(**flags)) == varied


def test_a_high_key_count_leaves_room_for_extra_clients(run):
    assert "clients" in what_varies(run(key_count=20))


@pytest.mark.parametrize(("flags", "verdict"), [({}, RunVerdict.FAILED), (CALM, RunVerdict.PASSED)], ids=str)
def test_a_busy_spell_finds_a_race_that_a_calm_load_misses(flags, verdict, run):
    assert run("shares-ballots", seconds=7, **flags).verdict is verdict


def test_the_steps_that_aim_at_a_leader_stay_calm(monkeypatch, tmp_path):
    record = virtual_run(monkeypatch, tmp_path, faults="partition,links", seconds=45)
    steps, spells = record.facts["steps"], [one for one in record.faults if one.kind == "links-jitter"]
    busy_times = [one.call for one in record.operations if one.process % MAX_CLIENTS > 6]
    busy_times += [time for one in spells for time in (one.begun, one.ended)]
    assert steps[0]["begun"] < min(busy_times) < steps[-1]["begun"]
    assert [time for time in busy_times for step in steps if step["begun"] < time < step["ended"]] == []

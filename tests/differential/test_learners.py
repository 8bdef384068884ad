"""A scenario with a learner gets the same responses from etcd and from raftkv."""

import json
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftkv.lab.cluster.processes import wait_until
from tests.differential.calls import call, compact, everything, get, op_put, op_range, put, range_, txn
from tests.differential.cases.members import LIST, add, promote
from tests.differential.cases.services import move
from tests.differential.scenario import Exchange, Scenario, check_matches_etcd
from tests.differential.steps import Call
from tests.differential.systems import SECONDS
from tests.e2e.members import Place, running, wait_healthy

pytestmark = pytest.mark.e2e

LINES = "4.8.learner 3.learner 4.8.promote 4.8.join"
NEW = "http://127.0.0.1:1"


def learner_scenario(program: Sequence[str], directory: Path) -> list[Exchange]:
    directory.mkdir()
    first, second = places = [Place.free(directory, name) for name in ("n1", "n2")]
    with ExitStack() as stack:
        stack.enter_context(running(program, first, [first]))
        wait_healthy(first)
        scenario = Scenario(places)
        stack.callback(scenario.close)
        scenario.learn_ids()
        scenario.ask("n1", put("a", "1"))
        scenario.ask("n1", add(second.peer_url, isLearner=True))
        assert joins_with(program, second, [second]) != 0
        stack.enter_context(running(program, second, places, initial_cluster_state="existing"))
        ids = scenario.learn_ids()
        learner = range_("a", serializable=True)
        assert wait_until(lambda: b'"kvs"' in answer(scenario, learner), SECONDS)
        for request in LEARNERS:
            scenario.ask("n2", request)
        scenario.ask("n1", LIST)
        scenario.ask_until("n1", promote(ids["n2"]), 200)
        scenario.until("n2", LIST, lambda found: "members" in found and "isLearner" not in str(found))
        scenario.ask("n2", put("b", "2"))
        scenario.ask("n1", everything())
        return scenario.told


def answer(scenario: Scenario, request: Call) -> bytes:
    """Return the learner's response, or b"" while it is not serving yet."""
    try:
        return json.dumps(scenario.peek("n2", request)).encode()
    except OSError:
        return b""


def joins_with(program: Sequence[str], place: Place, cluster: Sequence[Place]) -> int:
    """Start a member with a wrong member list, and return its exit code."""
    with running(program, place, cluster, initial_cluster_state="existing") as process:
        return process.wait(SECONDS)


LEARNERS = [
    range_("a", serializable=True),
    range_("a"),
    put("b", "1"),
    txn(then=(op_range("a", serializable=True),)),
    txn(then=(op_put("b"),)),
    compact(1),
    LIST,
    call("maintenance/alarm"),
    call("maintenance/hash"),
    call("maintenance/defragment"),
    add(NEW),
    move("5"),
    get("/health"),
]


def test_learner_matches_etcd(tmp_path: Path) -> None:
    check_matches_etcd(learner_scenario, tmp_path)

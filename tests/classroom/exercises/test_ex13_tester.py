"""Exercise 13: which invariants check its clusters, and the hidden tests."""

from functools import partial
from pathlib import Path
from random import Random

import pytest

from raftkv.classroom.exercises.ex13_tester import rule, solution
from raftkv.classroom.exercises.ex13_tester.bugs import BUGS
from raftkv.classroom.exercises.ex13_tester.hidden import BUGS as HIDDEN
from raftkv.classroom.exercises.ex13_tester.hidden import CORRECT_CORES, chosen
from raftkv.classroom.exercises.ex13_tester.scenarios import (
    CORRECT_RUNS,
    Scenario,
    checked_by,
    fails,
    scenarios_in,
)
from raftkv.classroom.exercises.ex13_tester.survivors import false_alarm_on
from raftkv.classroom.script import Failure, play
from raftkv.lab.invariants.ledger import Ledger, Step
from raftkv.lab.invariants.rules import RULES
from raftkv.lab.mutants.mutant import Mutant, installed
from raftkv.raft import Role

FILE = Path("answer.py")

VOTES_TWICE = BUGS["finds_elections"][0]

TWO_CANDIDATES = ("stand n1", "stand n3", "deliver n1->n2", "deliver n3->n2")


@rule
def nothing(step: Step, ledger: Ledger) -> str | None:
    """Never report a violation."""
    return None


@rule
def asks_first(step: Step, ledger: Ledger) -> str | None:
    """Every election follows a PreVote. This holds for raftkv's core, but Raft does not require it."""
    stands = step.after.role is Role.CANDIDATE and step.before is not None
    asked = step.before is not None and step.before.role in (Role.PRE_CANDIDATE, Role.CANDIDATE)
    return "it skipped PreVote" if stands and not asked else None


@pytest.mark.parametrize("begin", [("cluster 3",), ("cluster 3", "cluster 3")])
def test_only_the_students_invariants_are_checked(begin: tuple[str, ...]) -> None:
    with installed(VOTES_TWICE):
        assert not fails([nothing], Scenario("two candidates", (*begin, *TWO_CANDIDATES), ""), FILE)


def test_an_invariant_specific_to_raftkv_is_a_false_alarm_on_another_core() -> None:
    scenario = Scenario("an election", ("cluster 3", "timeout n1", "stabilize"), "")
    assert not fails([asks_first], scenario, FILE)
    card = false_alarm_on([asks_first], [scenario], FILE, CORRECT_CORES)
    assert card is not None and card.claim.name == "no_false_alarm"


def test_the_seed_selects_the_hidden_tests() -> None:
    assert chosen(0) == ((), ())
    assert chosen(7) == chosen(7) != chosen(8)


def first_broken(core: Mutant, seeds: range) -> Failure | None:
    """Return the first violation of raftkv's own invariants in random schedules."""
    with installed(core):
        for seed in seeds:
            draw = partial(CORRECT_RUNS.draw, Random(seed))
            failure = play(checked_by(RULES, silent=True), (CORRECT_RUNS.begin(seed),), FILE, draw=draw)
            if failure is not None:
                return failure
    return None


def test_hidden_correct_cores_pass(long: bool) -> None:
    for core in CORRECT_CORES:
        assert first_broken(core, range(100, 150 if long else 101)) is None, core.text


@pytest.mark.parametrize("bug", HIDDEN, ids=lambda bug: bug.id)
def test_hidden_bug_can_be_detected(bug: Mutant) -> None:
    source = Path(solution.__file__).read_text(encoding="utf-8")
    with installed(bug):
        is_found = any(fails(RULES, one, FILE) for one in scenarios_in(FILE.name, source, solution.SCENARIOS))
    assert is_found or first_broken(bug, range(100, 150)) is not None

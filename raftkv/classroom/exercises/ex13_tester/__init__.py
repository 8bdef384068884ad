"""Exercise 13: the student's invariants and scenarios must detect bugs without false alarms."""

from collections.abc import Callable
from contextlib import redirect_stdout
from io import StringIO
from types import FunctionType

from raftkv.classroom.answer import Answer, loaded_source
from raftkv.classroom.card import Card
from raftkv.classroom.claims import WRITTEN
from raftkv.classroom.exercise import Effort, Exercise, Submission
from raftkv.classroom.exercises.ex13_tester.boxed import Ledger, Step, rule, rules_in
from raftkv.classroom.exercises.ex13_tester.scenarios import (
    DETECTS,
    NO_FALSE_ALARM,
    READABLE,
    false_alarm,
    random_false_alarm,
    scenarios_in,
)
from raftkv.classroom.script import Found
from raftkv.lab.invariants.rules import RULES
from raftkv.raft.core import Raft

__all__ = ["Ledger", "Step", "rule"]


def check(answer: Answer, effort: Effort) -> Card | None:
    """Run the invariants and scenarios on a correct core, and then on each buggy core."""
    from raftkv.classroom.exercises.ex13_tester.survivors import survivors

    path = answer.path
    rules, text = rules_in(answer), getattr(answer.module, "SCENARIOS", "")
    scenarios = scenarios_in(path.name, loaded_source(path), text)
    if not rules or not scenarios:
        return Card(WRITTEN, "the file needs at least one @rule and one scenario in SCENARIOS.", path.name)
    with redirect_stdout(StringIO()):
        for scenario in scenarios:
            if (card := false_alarm(rules, scenario, path)) is not None:
                return card
        return random_false_alarm(rules, path, effort) or survivors(rules, scenarios, path, effort.seed)


def examine(submission: Submission) -> Found | None:
    """Grade a sandboxed file with the same tests."""
    from raftkv.classroom.exercises.ex13_tester import grader

    return grader.examine(submission)


def _withheld() -> dict[str, list[str]]:
    """Return the core's methods and raftkv's invariants by module, wherever they are defined."""
    methods: list[Callable[..., object]] = [
        value
        for name, value in vars(Raft).items()
        if isinstance(value, FunctionType) and value.__code__.co_qualname == f"{Raft.__name__}.{name}"
    ]
    by_module: dict[str, list[str]] = {}
    for function in (*methods, *(one.check for one in RULES)):
        by_module.setdefault(function.__module__, []).append(function.__name__)
    return by_module


EXERCISE = Exercise(
    "Invariants and scenarios",
    seam="invariants and test scenarios",
    minutes=120,
    check=check,
    claims=(NO_FALSE_ALARM, READABLE, *DETECTS.values()),
    examine=examine,
    withheld=_withheld(),
)

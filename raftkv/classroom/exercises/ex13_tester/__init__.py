"""Exercise 13: be the tester. The student's rules and scenarios have to find bugs, and only these."""

from contextlib import redirect_stdout
from io import StringIO
from types import FunctionType

from raftkv.classroom.answer import Answer, read_source
from raftkv.classroom.card import Card
from raftkv.classroom.claims import WRITTEN
from raftkv.classroom.exercise import Effort, Exercise, Submission
from raftkv.classroom.exercises.ex13_tester.boxed import Ledger, Step, rule, rules_in
from raftkv.classroom.exercises.ex13_tester.trial import (
    KILLS,
    NO_FALSE_ALARM,
    READABLE,
    accused_at_random,
    false_alarm,
    scenarios_in,
)
from raftkv.classroom.script import Found
from raftkv.lab.invariants.rules import RULES
from raftkv.raft.core import Raft

__all__ = ["Ledger", "Step", "rule"]


def check(answer: Answer, effort: Effort) -> Card | None:
    """Try the rules and scenarios on a sound core, then on one with each of the bugs."""
    from raftkv.classroom.exercises.ex13_tester.survivors import survivors

    path = answer.path
    rules, text = rules_in(answer), getattr(answer.module, "SCENARIOS", "")
    scenarios = scenarios_in(path.name, read_source(path), text)
    if not rules or not scenarios:
        return Card(WRITTEN, "there is no rule, or no scenario in SCENARIOS.", path.name)
    with redirect_stdout(StringIO()):
        for scenario in scenarios:
            if (card := false_alarm(rules, scenario, path)) is not None:
                return card
        return accused_at_random(rules, path, effort) or survivors(rules, scenarios, path, effort.seed)


def examine(submission: Submission) -> Found | None:
    """Do the same with a file that is locked up."""
    from raftkv.classroom.exercises.ex13_tester import examined

    return examined.examine(submission)


EXERCISE = Exercise(
    "Be the tester",
    seam="rules and scenarios",
    minutes=120,
    check=check,
    claims=(NO_FALSE_ALARM, READABLE, *KILLS.values()),
    examine=examine,
    withheld={
        "raftkv.raft.core": [name for name, value in vars(Raft).items() if isinstance(value, FunctionType)],
        "raftkv.lab.invariants.rules": [one.check.__name__ for one in RULES],
    },
)

"""Mutation search over the reference solutions: ``python -m tests.classroom.mutants [TARGET ...]``.

A target is an exercise (``6``) or a twist (``14:witness``). Each mutant must fail ``learn check`` under a
property that concerns the function it changes, or be listed with a reason in ``equivalent_mutants.txt``.
"""

# ruff: noqa: T201 (a command-line tool)

import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

from raftkv.classroom import script_check
from raftkv.classroom.answer import CallTracer, load
from raftkv.classroom.card import Card
from raftkv.classroom.exercise import Effort, lessons
from tests.classroom.mutant_rules import rules_for
from tests.tools.mutation import mutants_of

EQUIVALENT = Path(__file__).with_name("equivalent_mutants.txt")

TARGETS = [
    *(str(number) for number in lessons() if number),  # the answer to exercise 0 has no code
    *(f"14:{twist}" for twist in lessons()[14].exercise.twists),
]


class Outcome(NamedTuple):
    """Names of a target's mutants.

    ``misjudged`` ones fail although equivalent, or fail the wrong property.
    """

    killed: list[str]
    equivalent: list[str]
    surviving: list[str]
    misjudged: list[str]


def lesson_of(target):
    number, _, twist = target.partition(":")
    return lessons()[int(number)].twisted(twist)


def mutants(target):
    """Return the mutants of a solution, or for a twist those of the methods that it overrides."""
    lesson = lesson_of(target)
    fixed = lesson.solution.read_text(encoding="utf-8") if lesson.twist else ""
    return [one._replace(source=fixed + one.source) for one in mutants_of(lesson.answer.removeprefix(fixed))]


def equivalent(target):
    """Return the reason for each equivalent mutant of a target, by name."""
    reasons = {}
    for block in EQUIVALENT.read_text(encoding="utf-8").split("\n\n"):
        lines = block.strip().splitlines()
        reason = " ".join(line.removeprefix("# ") for line in lines if line.startswith("#"))
        for line in lines:
            if line.startswith(f"{target} "):
                reasons[line.removeprefix(f"{target} ")] = reason
    return reasons


def broken_rule(target, mutant):
    """Return the property that ``learn check`` reports for a mutant, or None.

    The report's steps, the shrinking and the call tracer are disabled. They take most of the time and change
    no mutant's verdict.
    """
    with (
        TemporaryDirectory() as directory,
        patch.object(script_check, "card_of", lambda failure, *rest: Card(failure.claim, failure.detail)),
        patch.object(script_check, "shrink", lambda script, *rest: script),
        patch.object(CallTracer, "__enter__", lambda watch: watch),
    ):
        file = Path(directory, "mutant.py")
        file.write_text(mutant.source, encoding="utf-8")
        answer = load(file)
        card = answer if isinstance(answer, Card) else lesson_of(target).exercise.check(answer, Effort())
    return card and card.claim.name


def search(target, judge=broken_rule):
    outcome, reasons = Outcome([], [], [], []), equivalent(target)
    for mutant in mutants(target):
        rule = judge(target, mutant)
        if rule is None:
            (outcome.equivalent if mutant.name in reasons else outcome.surviving).append(mutant.name)
        elif mutant.name in reasons or rule not in rules_for(target, mutant.function):
            outcome.misjudged.append(f"{mutant.name} fails as {rule}")
        else:
            outcome.killed.append(mutant.name)
    return outcome


def main(targets, judge=broken_rule):
    """Print a Markdown table of the counts, then each mutant that needs attention."""
    print("| exercise | mutants | killed | equivalent | surviving |\n|---|---|---|---|---|")
    totals, problems = [0] * 4, []
    for target in targets:
        outcome = search(target, judge)
        counts = [sum(map(len, outcome)), *map(len, outcome[:3])]
        totals = [total + count for total, count in zip(totals, counts, strict=True)]
        problems += [f"{target} {line}" for line in (*outcome.surviving, *outcome.misjudged)]
        print(f"| {target} | {' | '.join(map(str, counts))} |", flush=True)
    print(f"| all | {' | '.join(map(str, totals))} |", *problems, sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or TARGETS))

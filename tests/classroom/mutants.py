"""Mutation search over the right answers: ``python -m tests.classroom.mutants [TARGET ...]``.

A target is a reference solution (``6``), a twist (``14:witness``) or another right answer (``06/median``).
Each mutant must fail ``learn check``, or be listed with a reason in ``equivalent_mutants.txt``. The table
also says how many reports name the function that was changed.
"""

# ruff: noqa: T201 (a command-line tool)

import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

from raftkv.classroom import script_check
from raftkv.classroom.answer import load
from raftkv.classroom.card import Card
from raftkv.classroom.exercise import Effort, lessons
from tests.tools.mutation import mutants_of

EQUIVALENT = Path(__file__).with_name("equivalent_mutants.txt")
RIGHT = Path(__file__).with_name("right")

TARGETS = [
    *(str(number) for number in lessons() if number),  # the answer to exercise 0 has no code
    *(f"14:{twist}" for twist in lessons()[14].exercise.twists),
    *(
        f"{file.parent.name}/{file.stem}"
        for file in sorted(RIGHT.glob("*/*.py"))
        if 0 < int(file.parent.name) < 13
    ),
]


class Outcome(NamedTuple):
    """Names of a target's mutants.

    ``located`` are the killed ones whose report names the changed function. ``misjudged`` ones fail although
    they are listed as equivalent.
    """

    killed: list[str]
    equivalent: list[str]
    surviving: list[str]
    misjudged: list[str]
    located: list[str]


def lesson_of(target):
    number, _, twist = target.partition(":")
    return lessons()[int(number.partition("/")[0])].twisted(twist)


def mutants(target):
    """Return the mutants of a solution, or for a twist those of the methods that it overrides."""
    if "/" in target:
        return mutants_of((RIGHT / f"{target}.py").read_text(encoding="utf-8"))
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


def report_of(target, mutant):
    """Return the report of ``learn check`` for a mutant, or None. Scripts are not shrunk, which is slow."""
    with (
        TemporaryDirectory() as directory,
        patch.object(script_check, "shrink", lambda script, *rest: script),
    ):
        file = Path(directory, "mutant.py")
        file.write_text(mutant.source, encoding="utf-8")
        answer = load(file)
        return (
            answer
            if isinstance(answer, Card)
            else lesson_of(target).exercise.check(answer, Effort(explain=False))
        )


def search(target):
    outcome, reasons = Outcome([], [], [], [], []), equivalent(target)
    for mutant in mutants(target):
        card = report_of(target, mutant)
        if card is None:
            (outcome.equivalent if mutant.name in reasons else outcome.surviving).append(mutant.name)
        elif mutant.name in reasons:
            outcome.misjudged.append(f"{mutant.name} fails as {card.claim.name}")
        else:
            outcome.killed.append(mutant.name)
            outcome.located.extend([mutant.name] * (card.method == mutant.function))
    return outcome


def main(targets):
    """Print a Markdown table of the counts, then each mutant that needs attention."""
    print("| answer | mutants | killed | equivalent | surviving | located |\n|---|---|---|---|---|---|")
    totals, problems = [0] * 5, []
    for target in targets:
        outcome = search(target)
        counts = [sum(map(len, outcome[:4])), *map(len, outcome[:3]), len(outcome.located)]
        totals = [total + count for total, count in zip(totals, counts, strict=True)]
        problems += [f"{target} {line}" for line in (*outcome.surviving, *outcome.misjudged)]
        print(f"| {target} | {' | '.join(map(str, counts))} |", flush=True)
    print(f"| all | {' | '.join(map(str, totals))} |", *problems, sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or TARGETS))

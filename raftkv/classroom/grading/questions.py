"""Questions to a student about what their own rules did in hidden runs, with the answers for the teacher.

Who wrote a rule can say why it answered so; who copied it has to think. The same runs are played with the
solution: it says what a right rule does there, and what breaks if it does the opposite.
"""

import ast
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import combinations
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from raftkv.classroom.answer import Answer, load
from raftkv.classroom.exercise import Lesson
from raftkv.classroom.grading.call_log import MOST_CALLS, Call, Wanted, recall
from raftkv.classroom.script_check import ScriptCheck

RUNS = 2
"""To choose from, at least."""

MOST_RUNS = 24
"""Where a rule is seldom asked: some runs are over before there is a leader."""

ENOUGH = 30
"""Different calls, of which questions are made."""

RUN_SECONDS = 3.0
"""Of computing in the box for a run; the longest takes a third of one."""

KINDS = 3
"""Of questions: why and what if, what comes of it, what makes the difference."""

MOST_TURNED = 3
"""Answers that are turned around, until that breaks something."""

MOST_COMPARED = 40
"""Calls in which two are looked for that differ."""

NAMED = re.compile(r"``(?:self\.)?(\w+)\b(?!\()")
"""A field in the text of a stub: what a rule is to go by."""

OPPOSITE = {"it returned True": "False", "it returned False": "True"}


class Question(NamedTuple):
    """Something to ask a student, and what to expect."""

    text: str
    answer: str


class Asked(NamedTuple):
    """A call of a student's rule, and the solution's that was asked the same: ``number`` in its run."""

    yours: Call
    own: Call
    wanted: Wanted
    number: int

    @property
    def kind(self) -> tuple[str, str]:
        """Which line answered, and roughly what."""
        return self.yours.place, re.sub(r"\d+", "", self.yours.outcome)[:20]

    @property
    def scene(self) -> str:
        """What the rule was asked, and what it could look at."""
        call = self.yours
        member = f"{call.member} asks " if call.member else ""
        state = ", ".join(f"{field} is {value}" for field, value in call.state)
        where = f", where {state}" if state else ""
        return f"Step {call.step:d}, {call.command:.200}: {member}your {call.rule}({call.arguments}){where}."

    @property
    def end(self) -> str:
        """Where it answered, and what came of it."""
        other = "" if self.yours.outcome == self.own.outcome else f" (the solution: {self.own.outcome})"
        return f"{self.yours.place:.200}: {self.yours.outcome:.200}{other}."


class Examiner:
    """Asks about the rules of one check. ``listen`` is ``recall`` of the submission."""

    def __init__(
        self, lesson: Lesson, check: ScriptCheck, seeds: Sequence[int], listen: Callable[[Wanted], Any]
    ) -> None:
        with TemporaryDirectory() as folder:  # with a twist the solution is in no file
            file = Path(folder, "solution.py")
            file.write_text(lesson.answer, encoding="utf-8")
            solution = load(file)
        assert isinstance(solution, Answer), "it is tested"
        self._check, self._solution = check, solution
        rules, fields = to_write(lesson, check)
        calls = dict[Any, Asked]()
        for run, seed in enumerate(seeds[:MOST_RUNS]):
            if run >= RUNS and len(calls) >= ENOUGH:
                break
            wanted = Wanted(rules, fields, seed)
            for one in _alike(wanted, listen(wanted)[1], recall(check, solution, wanted)[1]):
                calls.setdefault(_question(one.yours), one)
        self._calls = _ranked(list(calls.values()), seeds[0])

    def questions(self) -> list[Question]:
        """Return a question of each kind; none if the student's rules were asked too little."""
        if len(self._calls) < KINDS:
            return []
        first, broken = self._turned()
        second, *others = (one for one in self._calls if one is not first)
        pairs = [pair for pair in combinations(others[:MOST_COMPARED], 2) if _differ(*pair)]
        pair = max(pairs, key=lambda pair: pair[0].kind != pair[1].kind, default=others[:1])
        return [self._why(first, broken), self._what(second), self._difference(*pair)]

    def _turned(self) -> tuple[Asked, str]:
        """Return a call, if possible one where the opposite answer breaks something, and what that is."""
        turnable = [one for one in self._calls if one.yours.outcome == one.own.outcome in OPPOSITE]
        turnable.sort(key=lambda one: one.yours.outcome)  # a no first: a yes in its place does more harm
        for one in turnable[:MOST_TURNED]:
            broken, _ = recall(self._check, self._solution, one.wanted._replace(turned=one.number))
            if broken:
                return one, broken
        return (turnable or self._calls)[0], ""

    def _why(self, one: Asked, broken: str) -> Question:
        opposite = OPPOSITE.get(one.yours.outcome)
        risk = f", and what could go wrong had it returned {opposite}" if opposite else ""
        breaks = f" With {opposite} this run breaks {broken}" if broken else ""
        text = f"{one.scene} Then {one.yours.outcome:.200}. What decided that{risk}?"
        return Question(text, f"{one.end} {self._rule(one)}{breaks}")

    def _what(self, one: Asked) -> Question:
        return Question(f"{one.scene} What comes of it, and why?", f"{one.end} {self._rule(one)}")

    def _difference(self, one: Asked, other: Asked | None = None) -> Question:
        if other is None:
            return self._what(one)
        text = " ".join(f"{each.scene} Then {each.yours.outcome:.200}." for each in (one, other))
        return Question(f"{text} What makes the difference?", f"{one.end} {other.end} {self._rule(one)}")

    def _rule(self, one: Asked) -> str:
        """Return what the solution says of its rule."""
        says: str = getattr(getattr(self._solution.module, self._check.name), one.own.rule).__doc__
        return f"The rule: {says.splitlines()[0]}"


def mixed(asked: Sequence[list[Question]]) -> tuple[Question, ...]:
    """Return a question of each kind, from the checks of an exercise in turn."""
    rows = [row for row in asked if row]
    return tuple(rows[kind % len(rows)][kind] for kind in range(KINDS)) if rows else ()


def to_write(lesson: Lesson, check: ScriptCheck) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the rules that a student writes, and the fields that the stub's text names."""
    stub = ast.parse(lesson.stub.read_text(encoding="utf-8"))
    (code,) = (one for one in stub.body if isinstance(one, ast.ClassDef) and one.name == check.name)
    rules = tuple(one.name for one in code.body if isinstance(one, ast.FunctionDef))
    return rules, tuple(dict.fromkeys(NAMED.findall(ast.unparse(code))))


def _question(call: Call) -> tuple[Any, ...]:
    return call.member, call.rule, call.arguments, call.state


def _alike(wanted: Wanted, yours: Sequence[Call], own: Sequence[Call]) -> Iterator[Asked]:
    """Yield the calls that the solution had too, each with the nearest one in its run."""
    numbers = defaultdict[Any, list[int]](list)
    for number, one in enumerate(own):
        numbers[_question(one)].append(number)
    for one in yours[:MOST_CALLS]:
        if one.place and (same := numbers.get(_question(one))):
            number = min(same, key=lambda number: abs(own[number].step - one.step))
            yield Asked(one, own[number], wanted, number)


def _ranked(calls: list[Asked], seed: int) -> list[Asked]:
    """Return the calls, those first where the solution does the same, and which are rare."""
    Random(seed).shuffle(calls)
    kinds = Counter(one.kind for one in calls)
    return sorted(calls, key=lambda one: (one.yours.outcome != one.own.outcome, kinds[one.kind]))


def _differ(one: Asked, other: Asked) -> bool:
    return one.yours.rule == other.yours.rule and one.yours.outcome != other.yours.outcome

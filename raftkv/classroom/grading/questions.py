"""Follow-up questions about what a student's methods did in hidden runs, with answers for the teacher.

A student who wrote a method can explain its result more easily than one who copied it. The same runs are
repeated with the reference solution, which shows the correct result and what the opposite result would break.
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
from raftkv.classroom.grading.call_log import MAX_CALLS, Call, CallQuery, record_calls
from raftkv.classroom.script_check import ScriptCheck

MIN_RUNS = 2
"""Minimum number of runs from which calls are collected."""

MAX_RUNS = 24
"""Maximum number of runs, for methods that are rarely called. Some runs end before a leader is elected."""

TARGET_CALLS = 30
"""Number of distinct calls after which collecting stops."""

KINDS = 3
"""Number of question types: explain a result, predict a result, and compare two calls."""

MAX_INVERTED = 3
"""Number of boolean results to try inverting, in search of one that violates a property."""

MAX_COMPARED = 40
"""Number of calls that are searched for a pair with different results."""

NAMED = re.compile(r"``(?:self\.)?(\w+)\b(?!\()")
"""Matches an attribute name in a stub's docstrings. Questions show the values of these attributes."""

OPPOSITE = {"it returned True": "False", "it returned False": "True"}


class Question(NamedTuple):
    """A question for a student, and the expected answer."""

    text: str
    answer: str


class CallPair(NamedTuple):
    """A call of a student's method, and the solution's call with the same input: ``number`` in its run."""

    yours: Call
    own: Call
    query: CallQuery
    number: int

    @property
    def kind(self) -> tuple[str, str]:
        """The line that returned and the outcome without its numbers, for grouping similar calls."""
        return self.yours.place, re.sub(r"\d+", "", self.yours.outcome)[:20]

    @property
    def scene(self) -> str:
        """A description of the call's arguments and the state that it could read."""
        call = self.yours
        member = f"{call.member} calls " if call.member else ""
        state = ", ".join(f"{field} is {value}" for field, value in call.state)
        where = f", where {state}" if state else ""
        return f"Step {call.step:d}, {call.command:.200}: {member}your {call.rule}({call.arguments}){where}."

    @property
    def end(self) -> str:
        """A description of where the call returned and its outcome."""
        other = "" if self.yours.outcome == self.own.outcome else f" (the solution: {self.own.outcome})"
        return f"{self.yours.place:.200}: {self.yours.outcome:.200}{other}."


class Examiner:
    """Generates the questions for one check. ``listen`` runs ``record_calls`` on the submission."""

    def __init__(
        self, lesson: Lesson, check: ScriptCheck, seeds: Sequence[int], listen: Callable[[CallQuery], Any]
    ) -> None:
        """Collect calls from random runs of both the submission and the solution, paired by equal input.

        ``listen`` makes a run in the sandbox. Each distinct input is kept once.
        """
        with TemporaryDirectory() as directory:  # the solution to a twist has no file of its own
            file = Path(directory, "solution.py")
            file.write_text(lesson.answer, encoding="utf-8")
            solution = load(file)
        assert isinstance(solution, Answer), "the reference solution loads"
        self._check, self._solution = check, solution
        rules, fields = to_write(lesson, check)
        calls = dict[Any, CallPair]()
        for run, seed in enumerate(seeds[:MAX_RUNS]):
            if run >= MIN_RUNS and len(calls) >= TARGET_CALLS:
                break
            query = CallQuery(rules, fields, seed)
            _, student_calls = listen(query)
            _, solution_calls = record_calls(check, solution, query)
            for pair in _paired(query, student_calls, solution_calls):
                calls.setdefault(_input_of(pair.yours), pair)
        self._calls = _ranked(list(calls.values()), seeds[0])

    def questions(self) -> list[Question]:
        """Return one question of each type, or none if there were too few calls.

        The types are: explain a result, predict a result, and say why two results differ.
        """
        if len(self._calls) < KINDS:
            return []
        first, broken = self._inverted()
        second, *others = (call for call in self._calls if call is not first)
        return [self._why(first, broken), self._what(second), self._difference(*_contrasting(others))]

    def _inverted(self) -> tuple[CallPair, str]:
        """Pick a call to ask about, preferably one whose opposite result would violate a property.

        To find out, the solution runs again with that result negated. Return the call and the violation,
        which is empty if none was found.
        """
        agreeing = [call for call in self._calls if call.yours.outcome == call.own.outcome]
        invertible = [call for call in agreeing if call.own.outcome in OPPOSITE]
        invertible.sort(key=lambda call: call.yours.outcome)  # False first: a wrong True does more harm
        for call in invertible[:MAX_INVERTED]:
            broken, _ = record_calls(self._check, self._solution, call.query._replace(inverted=call.number))
            if broken:
                return call, broken
        return (invertible or self._calls)[0], ""

    def _why(self, call: CallPair, broken: str) -> Question:
        """Ask why a call had its outcome. ``broken`` is what the opposite result violates, or ""."""
        opposite = OPPOSITE.get(call.yours.outcome)
        risk = f", and what could go wrong if it returned {opposite}" if opposite else ""
        breaks = f" With {opposite} this run violates {broken}" if broken else ""
        text = f"{call.scene} Then {call.yours.outcome:.200}. Why{risk}?"
        return Question(text, f"{call.end} {self._rule(call)}{breaks}")

    def _what(self, one: CallPair) -> Question:
        return Question(f"{one.scene} What is the result, and why?", f"{one.end} {self._rule(one)}")

    def _difference(self, one: CallPair, other: CallPair | None = None) -> Question:
        if other is None:
            return self._what(one)
        text = " ".join(f"{each.scene} Then {each.yours.outcome:.200}." for each in (one, other))
        return Question(f"{text} Why do the results differ?", f"{one.end} {other.end} {self._rule(one)}")

    def _rule(self, one: CallPair) -> str:
        """Return the summary line of the solution's method."""
        docstring: str = getattr(getattr(self._solution.module, self._check.name), one.own.rule).__doc__
        return f"The rule: {docstring.splitlines()[0]}"


def mixed(asked: Sequence[list[Question]]) -> tuple[Question, ...]:
    """Return one question of each type, taken from the exercise's checks in rotation."""
    by_check = [questions for questions in asked if questions]  # each list has one question of each type
    if not by_check:
        return ()
    return tuple(by_check[kind % len(by_check)][kind] for kind in range(KINDS))


def to_write(lesson: Lesson, check: ScriptCheck) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the methods that the student writes, and the attributes that the stub's docstrings name."""
    stub = ast.parse(lesson.stub.read_text(encoding="utf-8"))
    (code,) = (one for one in stub.body if isinstance(one, ast.ClassDef) and one.name == check.name)
    rules = tuple(one.name for one in code.body if isinstance(one, ast.FunctionDef))
    return rules, tuple(dict.fromkeys(NAMED.findall(ast.unparse(code))))


def _input_of(call: Call) -> tuple[Any, ...]:
    """Return everything that a call's outcome may depend on."""
    return call.member, call.rule, call.arguments, call.state


def _paired(query: CallQuery, yours: Sequence[Call], own: Sequence[Call]) -> Iterator[CallPair]:
    """Pair each of the student's calls (``yours``) with a call of the solution (``own``) on the same input.

    Of several such calls, the one at the nearest step is taken. A call without any is left out.
    """
    numbers = defaultdict[Any, list[int]](list)  # the positions in ``own``, by input
    for number, call in enumerate(own):
        numbers[_input_of(call)].append(number)
    for call in yours[:MAX_CALLS]:
        if call.place and (candidates := numbers.get(_input_of(call))):
            number = min(candidates, key=lambda number: abs(own[number].step - call.step))
            yield CallPair(call, own[number], query, number)


def _ranked(calls: list[CallPair], seed: int) -> list[CallPair]:
    """Sort the calls: first those that agree with the solution, and among them the rarest kinds."""
    Random(seed).shuffle(calls)
    kinds = Counter(one.kind for one in calls)
    return sorted(calls, key=lambda one: (one.yours.outcome != one.own.outcome, kinds[one.kind]))


def _contrasting(calls: Sequence[CallPair]) -> Sequence[CallPair]:
    """Return two calls of one method with different outcomes, if possible of different kinds, or else one."""
    pairs = [(one, other) for one, other in combinations(calls[:MAX_COMPARED], 2) if _differ(one, other)]
    for one, other in pairs:
        if one.kind != other.kind:
            return one, other
    return pairs[0] if pairs else calls[:1]


def _differ(one: CallPair, other: CallPair) -> bool:
    return one.yours.rule == other.yours.rule and one.yours.outcome != other.yours.outcome

"""The check for script-based exercises: fixed cases first, and then random scripts.

A failing random script is shrunk to a few steps, and the report compares each failure with the reference
implementation. Subclasses define the commands; ``raftkv.classroom.core_rules`` does so for the Raft core.
"""

import functools
import typing
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from raftkv.classroom.answer import Answer, CallTracer, described
from raftkv.classroom.card import Card
from raftkv.classroom.claims import (
    CLAIMS,
    CONTRACT,
    LOADS,
    PROGRESS,
    PURE,
    REPEATABLE,
    RETURNS,
    WRITTEN,
    Claim,
)
from raftkv.classroom.exercise import Effort, Lesson
from raftkv.classroom.explain import card_of
from raftkv.classroom.script import Broken, Failure, Stage, play, wrong_type
from raftkv.lab.rafttest.shrink import MAX_TRIES, Script, shrink

SHRINK_TRIES = {RETURNS: 6, PROGRESS: 40}
"""Reduced number of shrinking attempts for the properties whose failing runs are slow."""

LONG_FACTOR = 60
"""``--long`` runs this many times as many random scripts."""


class Case(NamedTuple):
    """A fixed test script and the property that it tests."""

    claim: Claim
    script: Script


def read_cases(path: Path) -> tuple[Case, ...]:
    """Parse a cases file: blocks separated by blank lines, each ``# NAME SECTION: sentence`` and commands.

    For a shared invariant, ``# NAME`` is enough.
    """
    return tuple(_read_case(block) for block in path.read_text(encoding="utf-8").strip().split("\n\n"))


def _read_case(block: str) -> Case:
    lines = block.splitlines()
    title, _, sentence = " ".join(line[1:].strip() for line in lines if line.startswith("#")).partition(": ")
    name, _, section = title.partition(" ")
    claim = Claim(name, section, sentence) if sentence else CLAIMS[name]
    return Case(claim, tuple(line for line in lines if not line.startswith("#")))


class ScriptCheck(ABC):
    """Check for a class ``name`` that implements the methods ``rules`` of ``base``.

    ``own`` is the reference implementation.
    """

    def __init__(
        self, name: str, base: type, rules: Sequence[str], own: Any, cases: Path, *, seeds: int
    ) -> None:
        """Choose ``seeds``, the number of random scripts, so that the check takes about a second."""
        self.name, self.base, self.rules, self.own = name, base, tuple(rules), own
        self.cases, self.seeds = cases, seeds

    @abstractmethod
    def stage(self, code: Any, begin: str, *, silent: bool = False) -> Stage:
        """Build the harness for a class from the first command. With ``silent``, output is not needed."""

    @abstractmethod
    def begin(self, seed: int) -> str:
        """Return the first command of a random script."""

    @abstractmethod
    def draw(self, rng: Random, stage: Stage) -> Iterable[str]:
        """Yield the remaining commands of a random script. Each runs before the next is requested."""

    def simpler(self, command: str, script: Script) -> list[str]:
        """Return simpler replacements for a command to try while shrinking, simplest first."""
        return []

    def all_cases(self) -> tuple[Case, ...]:
        """Return the cases in the order in which they run."""
        return read_cases(self.cases)

    @property
    def claims(self) -> tuple[Claim, ...]:
        """The properties that the cases test."""
        return tuple(case.claim for case in self.all_cases())

    def __call__(self, answer: Answer, effort: Effort) -> Card | None:
        """Check an answer and return its failure report, or None."""
        if isinstance(code := self.code_of(answer), Card):
            return code
        with redirect_stdout(StringIO()):  # the student's prints appear in the report's steps instead
            for case in self.all_cases():
                if (card := self._check_case(case, code, answer.path)) is not None:
                    return card
            for seed in range(effort.seed, effort.seed + self.seeds * (LONG_FACTOR if effort.long else 1)):
                if (card := self._check_seed(seed, code, answer.path)) is not None:
                    return card
        return None

    def code_of(self, answer: Answer) -> type | Card:
        """Return the answer's class with return-type checks added, or a report if the class is missing."""
        found = getattr(answer.module, self.name, None)
        if not isinstance(found, type) or not issubclass(found, self.base):
            return Card(LOADS, f"there is no class {self.name}({self.base.__name__}).", answer.path.name)
        return _with_type_checks(found, self.base, self.rules)

    def debug(self, answer: Answer, card: Card, step: int) -> str:
        """Replay a report, and stop pdb in the student's methods at ``step`` (counted from 1)."""
        from pdb import Pdb  # slow to import, and needed only here

        code: type = getattr(answer.module, self.name)
        debugger = Pdb()
        debugger.rcLines.append("continue")  # run to the first breakpoint
        for rule in self.rules:
            body = getattr(code, rule).__code__
            lines = (line for _, _, line in body.co_lines() if line and line > body.co_firstlineno)
            first = min(lines, default=body.co_firstlineno)
            debugger.set_break(str(answer.path), first)
        stage = self.stage(code, card.steps[0].command)
        try:
            for earlier in card.steps[1 : step - 1]:
                stage.do(earlier.command)
            debugger.runcall(stage.do, card.steps[step - 1].command)
        except Broken as error:
            return f"{error.claim.name} is violated: {error}"
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001 (student code can raise anything, even SystemExit)
            return described(error)
        return "no failure up to this step"

    def _check_case(self, case: Case, code: type, path: Path) -> Card | None:
        watch = CallTracer(path, strict=True)
        with watch:
            failure = play(functools.partial(self.stage, code), case.script, path, watch=watch)
        if watch.impure:
            done = case.script if failure is None else failure.script
            failure = Failure(PURE, f"{watch.impure}.", watch.impure_place, done)
        if failure is None:
            return None
        if failure.claim == WRITTEN:
            return Card(WRITTEN, failure.detail, failure.place)
        if failure.claim.section != CONTRACT and failure.claim not in self.claims:
            # Report the failure under the case's property, unless the violated one has a case of its own.
            failure = failure._replace(claim=case.claim)
        return self._report(failure, code, path, f"found by the case {case.claim.name}")

    def _check_seed(self, seed: int, code: type, path: Path) -> Card | None:
        """Run a random script, and shrink it if it fails."""
        silent = functools.partial(self.stage, code, silent=True)
        rng = Random(seed)
        failure = play(silent, (self.begin(seed),), path, draw=lambda stage: self.draw(rng, stage))
        if failure is None:
            return None

        def fails(script: Script) -> Script | None:
            again = play(silent, script, path)
            return again.script if again is not None and again.claim == failure.claim else None

        if fails(failure.script) is None:
            return Card(REPEATABLE, f"{failure.claim.name} was violated, but not when the run was repeated.")
        short = shrink(failure.script, fails, self.simpler, SHRINK_TRIES.get(failure.claim, MAX_TRIES))
        again = play(silent, short, path)
        assert again is not None, "the shrunk script still fails"
        origin = f"found with seed {seed}; {len(failure.script)} steps shrunk to {len(short)}"
        return self._report(again, code, path, origin)

    def _report(self, failure: Failure, code: type, path: Path, origin: str) -> Card:
        yours, own = functools.partial(self.stage, code), functools.partial(self.stage, self.own)
        return card_of(failure, yours, own, path, origin)


def _with_type_checks(code: type, base: type, rules: Sequence[str]) -> type:
    """Return a subclass whose methods check their results against the return types in ``base``."""
    return type(code.__name__, (code,), {rule: _checked(code, base, rule) for rule in rules})


def _checked(code: type, base: type, name: str) -> Callable[..., Any]:
    rule = getattr(code, name)
    wanted = typing.get_type_hints(getattr(base, name))["return"]  # students may omit annotations

    @functools.wraps(rule)
    def call(*arguments: Any) -> Any:
        result = rule(*arguments)
        if wanted is not type(None) and not isinstance(result, wanted):
            place = f"{Path(rule.__code__.co_filename).name}:{rule.__code__.co_firstlineno} {name}"
            raise wrong_type(f"{name} returned {result!r}, but must return {wanted.__name__}", place)
        return result

    return call


def checks_of(lesson: Lesson) -> dict[str, ScriptCheck]:
    """Return the script-based checks of an exercise, by their names in its package."""
    checks = {name: value for name, value in vars(lesson.package).items() if isinstance(value, ScriptCheck)}
    if lesson.twist:
        return {lesson.twist: checks[lesson.twist]}
    return {name: check for name, check in checks.items() if name not in lesson.exercise.twists}

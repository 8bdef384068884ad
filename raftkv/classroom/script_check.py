"""The check of an exercise that is played as scripts: cases first, then random ones.

What fails is cut down to a few steps and told beside what raftkv's own code does in them. A subclass says
what the commands mean: ``raftkv.classroom.core_rules`` for rules of the core.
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

from raftkv.classroom.answer import Answer, Watch, described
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
from raftkv.lab.ddmin import MOST_TRIES, Script, shrink

TRIES = {RETURNS: 6, PROGRESS: 40}
"""Scripts to play to cut one short, where each takes long; else ``MOST_TRIES``."""

LONG = 60
"""How many times as many random scripts ``--long`` plays."""


class Case(NamedTuple):
    """A script written by hand, and what it shows."""

    claim: Claim
    script: Script


def read_cases(path: Path) -> tuple[Case, ...]:
    """Read cases: blocks between empty lines, each with ``# NAME SECTION: sentence`` and its commands.

    For a rule of ``raftkv.lab.invariants.rules`` its name is enough.
    """
    return tuple(_read_case(block) for block in path.read_text(encoding="utf-8").strip().split("\n\n"))


def _read_case(block: str) -> Case:
    lines = block.splitlines()
    title, _, sentence = " ".join(line[1:].strip() for line in lines if line.startswith("#")).partition(": ")
    name, _, section = title.partition(" ")
    claim = Claim(name, section, sentence) if sentence else CLAIMS[name]
    return Case(claim, tuple(line for line in lines if not line.startswith("#")))


class ScriptCheck(ABC):
    """Checks a class ``name`` that fills in ``rules`` of ``base``; ``own`` is raftkv's, to compare with."""

    def __init__(
        self, name: str, base: type, rules: Sequence[str], own: Any, cases: Path, *, seeds: int
    ) -> None:
        """Take ``seeds`` random scripts: so many that all takes about a second."""
        self.name, self.base, self.rules, self.own = name, base, tuple(rules), own
        self.cases, self.seeds = cases, seeds

    @abstractmethod
    def stage(self, code: Any, begin: str, *, silent: bool = False) -> Stage:
        """Set the stage for somebody's class by the first command. ``silent``: nobody looks at the lines."""

    @abstractmethod
    def begin(self, seed: int) -> str:
        """Return the first command of a random script."""

    @abstractmethod
    def draw(self, rng: Random, stage: Stage) -> Iterable[str]:
        """Yield the other ones; each was carried out before the next is asked for."""

    def simpler(self, command: str, script: Script) -> list[str]:
        """Return commands that may do as well as one of a script, the simplest first."""
        return []

    def all_cases(self) -> tuple[Case, ...]:
        """Return the cases, in the order in which they are played."""
        return read_cases(self.cases)

    @property
    def claims(self) -> tuple[Claim, ...]:
        """What the cases are about."""
        return tuple(case.claim for case in self.all_cases())

    def __call__(self, answer: Answer, effort: Effort) -> Card | None:
        """Return what is wrong with an answer, or None."""
        if isinstance(code := self.code_of(answer), Card):
            return code
        with redirect_stdout(StringIO()):  # what a student prints is shown with the steps of the card
            for case in self.all_cases():
                if (card := self._check_case(case, code, answer.path)) is not None:
                    return card
            for seed in range(effort.seed, effort.seed + self.seeds * (LONG if effort.long else 1)):
                if (card := self._check_seed(seed, code, answer.path)) is not None:
                    return card
        return None

    def code_of(self, answer: Answer) -> type | Card:
        """Return the class of an answer, whose rules say so if they return something of the wrong type."""
        found = getattr(answer.module, self.name, None)
        if not isinstance(found, type) or not issubclass(found, self.base):
            return Card(LOADS, f"there is no class {self.name}({self.base.__name__}).", answer.path.name)
        return _typed(found, self.base, self.rules)

    def debug(self, answer: Answer, card: Card, step: int) -> str:
        """Play the steps of a card; at ``step`` (from 1 on) let pdb stop in the rules that it calls."""
        from pdb import Pdb  # only this needs it, and every check would wait for it

        code: type = getattr(answer.module, self.name)
        debugger = Pdb()
        debugger.rcLines.append("continue")  # to the first of these places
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
            return f"{error.claim.name} is broken: {error}"
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001 (whatever a student's file may raise, SystemExit too)
            return described(error)
        return "nothing is broken so far"

    def _check_case(self, case: Case, code: type, path: Path) -> Card | None:
        watch = Watch(path, strict=True)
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
            # Whatever else it breaks: this is what the case is about. A rule that has a case keeps its name.
            failure = failure._replace(claim=case.claim)
        return self._told(failure, code, path, f"found by the case {case.claim.name}")

    def _check_seed(self, seed: int, code: type, path: Path) -> Card | None:
        """Play a random script; cut it short if it fails."""
        silent = functools.partial(self.stage, code, silent=True)
        rng = Random(seed)
        failure = play(silent, (self.begin(seed),), path, draw=lambda stage: self.draw(rng, stage))
        if failure is None:
            return None

        def fails(script: Script) -> Script | None:
            again = play(silent, script, path)
            return again.script if again is not None and again.claim == failure.claim else None

        if fails(failure.script) is None:
            return Card(REPEATABLE, f"{failure.claim.name} was broken, and not when all was played again.")
        short = shrink(failure.script, fails, self.simpler, TRIES.get(failure.claim, MOST_TRIES))
        again = play(silent, short, path)
        assert again is not None, "what was cut down last fails"
        origin = f"found with seed {seed}; {len(failure.script)} steps cut down to {len(short)}"
        return self._told(again, code, path, origin)

    def _told(self, failure: Failure, code: type, path: Path, origin: str) -> Card:
        yours, own = functools.partial(self.stage, code), functools.partial(self.stage, self.own)
        return card_of(failure, yours, own, path, origin)


def _typed(code: type, base: type, rules: Sequence[str]) -> type:
    """Return the same class, but a rule that returns something else than that of ``base`` says so."""
    return type(code.__name__, (code,), {rule: _checked(code, base, rule) for rule in rules})


def _checked(code: type, base: type, name: str) -> Callable[..., Any]:
    rule = getattr(code, name)
    wanted = typing.get_type_hints(getattr(base, name))["return"]  # students may write no types

    @functools.wraps(rule)
    def call(*arguments: Any) -> Any:
        result = rule(*arguments)
        if wanted is not type(None) and not isinstance(result, wanted):
            place = f"{Path(rule.__code__.co_filename).name}:{rule.__code__.co_firstlineno} {name}"
            raise wrong_type(f"{name} returned {result!r}, which is no {wanted.__name__}", place)
        return result

    return call


def checks_of(lesson: Lesson) -> dict[str, ScriptCheck]:
    """Return the checks of an exercise that are played as scripts, by their names in its package."""
    checks = {name: value for name, value in vars(lesson.package).items() if isinstance(value, ScriptCheck)}
    if lesson.twist:
        return {lesson.twist: checks[lesson.twist]}
    return {name: check for name, check in checks.items() if name not in lesson.exercise.twists}

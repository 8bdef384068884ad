"""What an exercise is. How to add one: the docstring of ``raftkv.classroom``."""

import importlib
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.claims import Claim
from raftkv.classroom.script import Found

FOLDER = Path(__file__).parent / "exercises"


class NotWritten(NotImplementedError):
    """Raised by a rule that an exercise took out of the core: it is the student's to write."""


class Effort(NamedTuple):
    """How long to look for a failure: from which ``seed`` on, and whether for some seconds or a minute."""

    seed: int = 0
    long: bool = False


class Submission(NamedTuple):
    """A file that is locked up, for exercises that are graded by questions.

    ``seed``: chooses what is not known before. ``ask`` returns an answer of the exercise's ``Witness``; it
    raises ``raftkv.classroom.script.Broken`` if that does, or if there is no sound answer.
    """

    file: str
    source: str
    seed: int
    ask: Callable[..., Any]


class Exercise(NamedTuple):
    """What the package of an exercise says about it, as its ``EXERCISE``.

    ``seam``: what the student's file replaces. ``check`` returns what is wrong with an answer, or None; the
    same answer and effort always give the same card. ``claims``: what its cards may name besides the rules of
    ``raftkv.lab.invariants.rules``. ``debug``: plays the steps of a card up to one, stops there in the student's
    code, and returns what came of it; None where that makes no sense.

    ``examine``: returns what is wrong with a submission that is graded, and the seed that shows it, if it is
    not played from cases; see ``raftkv.classroom.grading.package`` for what stands in its place then.
    ``withheld``: functions that are an answer too, by module; submissions find them without a body.

    ``twists``: the same exercise with a changed rule, by names that the package has for their checks.
    ``changes``: for one of them, the class with the methods that the solution has to have then.
    """

    title: str
    seam: str
    minutes: int
    check: Callable[[Answer, Effort], Card | None]
    claims: tuple[Claim, ...] = ()
    debug: Callable[[Answer, Card, int], str] | None = None
    examine: Callable[[Submission], Found | None] | None = None
    withheld: Mapping[str, Collection[str]] = {}
    twists: "Mapping[str, Exercise]" = {}
    changes: type | None = None


class Lesson(NamedTuple):
    """An exercise and its folder; ``name`` is also that of the student's file."""

    number: int
    name: str
    twist: str = ""

    @property
    def package(self) -> ModuleType:
        """Its module, loaded when somebody asks: who checks one exercise does not wait for all others."""
        return importlib.import_module(f"raftkv.classroom.exercises.{self.name}")

    @property
    def exercise(self) -> Exercise:
        """What the package says about itself."""
        exercise: Exercise = self.package.EXERCISE
        return exercise.twists[self.twist] if self.twist else exercise

    def twisted(self, twist: str) -> "Lesson":
        """Return the exercise with a twist, or as it is if it has none of this name."""
        return self._replace(twist=twist) if twist and twist in self.exercise.twists else self

    @property
    def folder(self) -> Path:
        """Where its files are."""
        return FOLDER / self.name

    @property
    def stub(self) -> Path:
        """What the student begins with."""
        return self.folder / "stub.py"

    @property
    def solution(self) -> Path:
        """One right answer."""
        return self.folder / "solution.py"

    @property
    def answer(self) -> str:
        """The solution's text. What a twist changes comes at its end."""
        answer = self.solution.read_text(encoding="utf-8")
        if self.exercise.changes is None:
            return answer
        from inspect import getsource  # only this needs it, and it takes a while

        _, _, changes = getsource(self.exercise.changes).partition("\n")
        return f"{answer}\n\nclass MyRaft(MyRaft):\n{changes}"

    @property
    def text(self) -> str:
        """The page that explains the task."""
        twist = f"\n## Your twist: {self.twist}\n\n{self.why(self.twist)}\n" if self.twist else ""
        return self._parts()[0].strip() + "\n" + twist

    @property
    def hints(self) -> tuple[str, ...]:
        """Hints, the one that tells least first."""
        return tuple(self._under("Hint "))

    def why(self, claim: str) -> str:
        """Return why a claim has to hold, or "" if the page says nothing of it."""
        return next(self._under(f"Why {claim}\n"), "")

    def _under(self, title: str) -> Iterator[str]:
        """Yield what stands under the headings that begin so."""
        for part in self._parts()[1:]:
            if part.startswith(title):
                yield part.partition("\n")[2].strip()

    def _parts(self) -> list[str]:
        page = (self.folder / "text.md").read_text(encoding="utf-8")
        return re.split(r"^## (?=Hint |Why )", page, flags=re.M)


@cache
def lessons() -> dict[int, Lesson]:
    """Return all exercises by number: each folder ``exNN_name`` is one."""
    names = sorted(folder.name for folder in FOLDER.glob("ex[0-9][0-9]_*"))
    return {int(name[2:4]): Lesson(int(name[2:4]), name) for name in names}

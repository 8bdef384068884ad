"""Exercise definitions and their discovery. ``raftkv.classroom`` explains how to add an exercise."""

import importlib
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:  # not lazy imports, because creating a NamedTuple would run those
    from raftkv.classroom.answer import Answer
    from raftkv.classroom.card import Card
    from raftkv.classroom.claims import Claim
    from raftkv.classroom.script import Found

EXERCISES_DIRECTORY = Path(__file__).parent / "exercises"


class NotWritten(NotImplementedError):
    """Raised by a base class method that the student has to implement."""


def _ignore(text: str) -> None:
    """Show no progress."""


class Effort(NamedTuple):
    """How to search for a failure: the first ``seed``, and whether to run ``long`` (up to a few minutes).

    Without ``explain``, a check neither counts the states that pass nor searches for the harm in a cluster.
    ``show_progress`` is called often, with how far the check has come. It must be picklable.
    """

    seed: int = 0
    long: bool = False
    explain: bool = True
    show_progress: Callable[[str], None] = _ignore


class Submission(NamedTuple):
    """A sandboxed answer to an exercise that is graded by queries instead of scripts.

    ``seed`` selects the hidden tests. ``ask`` sends a query to the exercise's ``Witness`` in the sandbox and
    returns the response. It raises ``raftkv.classroom.script.Broken`` if the ``Witness`` does, or if the
    response is invalid.
    """

    file: str
    source: str
    seed: int
    ask: Callable[..., Any]


class Exercise(NamedTuple):
    """The definition of an exercise, which its package exports as ``EXERCISE``.

    - ``seam``: a short description of what the student writes.
    - ``check``: returns the failure report for an answer, or None. It must be deterministic.
    - ``claims``: the properties that its reports can name, besides the shared invariants.
    - ``debug``: replays a report up to a given step, stops in the student's code there, and returns the
      outcome. None if the exercise has no steps to debug.
    - ``examine``: grades a submission to an exercise without cases, and returns the failure with its seed.
      ``raftkv.classroom.grading.package`` describes what runs in the sandbox.
    - ``withheld``: names of further functions that would give the answer away, by module. Their bodies are
      removed from the sandbox's copy of raftkv.
    - ``twists``: variants of the exercise with one changed rule, by the name of their check in the package.
    - ``changes``: for a twist, the class whose methods the solution must add.
    """

    title: str
    seam: str
    minutes: int
    check: Callable[[Answer, Effort], Card | None]
    claims: tuple[Claim, ...] = ()
    debug: Callable[[Answer, Card, int], str] | None = None
    examine: Callable[[Submission], Found | None] | None = None
    withheld: Mapping[str, Collection[str]] = {}
    twists: Mapping[str, Exercise] = {}
    changes: type | None = None


class Lesson(NamedTuple):
    """An exercise and its files. ``name`` is the name of both its package and the student's file."""

    number: int
    name: str
    twist: str = ""

    @property
    def package(self) -> ModuleType:
        """The exercise's package. It is imported on first use, so that one check does not load them all."""
        return importlib.import_module(f"raftkv.classroom.exercises.{self.name}")

    @property
    def exercise(self) -> Exercise:
        """The exercise's definition, with the twist applied."""
        exercise: Exercise = self.package.EXERCISE
        return exercise.twists[self.twist] if self.twist else exercise

    def twisted(self, twist: str) -> Lesson:
        """Return the lesson with a twist applied, or unchanged if it has no twist of that name."""
        return self._replace(twist=twist) if twist and twist in self.exercise.twists else self

    @property
    def folder(self) -> Path:
        """The directory that contains the exercise's files."""
        return EXERCISES_DIRECTORY / self.name

    @property
    def stub(self) -> Path:
        """The file that the student starts from."""
        return self.folder / "stub.py"

    @property
    def solution(self) -> Path:
        """The file with the reference solution."""
        return self.folder / "solution.py"

    @property
    def answer(self) -> str:
        """The source of the reference solution, followed by the twist's overrides, if any."""
        answer = self.solution.read_text(encoding="utf-8")
        if self.exercise.changes is None:
            return answer
        from inspect import getsource  # slow to import, and needed only here

        # A twist is a variant of the exercise. Its methods are appended as a subclass of the solution.
        _class_line, _, changes = getsource(self.exercise.changes).partition("\n")
        return f"{answer}\n\nclass MyRaft(MyRaft):\n{changes}"

    @property
    def text(self) -> str:
        """The task description, without hints and explanations."""
        twist = f"\n## Your twist: {self.twist}\n\n{self.why(self.twist)}\n" if self.twist else ""
        return self._parts()[0].strip() + "\n" + twist

    @property
    def hints(self) -> tuple[str, ...]:
        """The hints, from least to most revealing."""
        return tuple(self._under("Hint "))

    def hints_on(self, method: str) -> tuple[str, ...]:
        """Return the hints about one method.

        A hint may have a list item for each method, which starts with the method's name. Only the items of
        ``method`` are kept. A hint without such an item is returned whole.
        """

        def about(hint: str) -> str:
            """Return the list items of a hint that name ``method`` before their colon, or else all of it."""
            _introduction, *items = (part.strip() for part in re.split(r"^- ", hint, flags=re.M))
            kept = []
            for item in items:
                subject, _, _ = item.partition(": ")
                if f"`{method}`" in subject:
                    kept.append(item.replace("\n  ", "\n"))
            return "\n".join(kept) or hint

        return tuple(map(about, self.hints))

    def why(self, claim: str) -> str:
        """Return the explanation of a property, or "" if ``text.md`` has none."""
        return next(self._under(f"Why {claim}\n"), "")

    def _under(self, title: str) -> Iterator[str]:
        """Yield the body of each section whose heading starts with ``title``."""
        for part in self._parts()[1:]:
            if part.startswith(title):
                yield part.partition("\n")[2].strip()

    def _parts(self) -> list[str]:
        page = (self.folder / "text.md").read_text(encoding="utf-8")
        return re.split(r"^## (?=Hint |Why )", page, flags=re.M)


@cache
def lessons() -> dict[int, Lesson]:
    """Return all exercises by number, one for each directory ``exNN_name``."""
    names = sorted(folder.name for folder in EXERCISES_DIRECTORY.glob("ex[0-9][0-9]_*"))
    return {int(name[2:4]): Lesson(int(name[2:4]), name) for name in names}

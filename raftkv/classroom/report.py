"""A student's progress report, as a Markdown file to hand in."""

from collections.abc import Sequence
from hashlib import sha256

from raftkv.classroom.card import Card
from raftkv.classroom.claims import WRITTEN
from raftkv.classroom.exercise import Effort, Lesson
from raftkv.classroom.isolate import verdict
from raftkv.classroom.workspace import Workspace

HEAD = """\
# Exercises

Each answer was checked when this report was written. `raftkv grade` checks the files independently.
The state is "right", "unfinished", or the name of a property that the answer violates.

| exercise | state | checks | hints | solution | file |
|---|---|---|---|---|---|
"""


def report(workspace: Workspace, lessons: Sequence[Lesson]) -> str:
    """Return a table with the current result and the effort for each exercise that was started."""
    return HEAD + "".join(_row(workspace, lesson) for lesson in lessons if workspace.file(lesson).exists())


def _row(workspace: Workspace, lesson: Lesson) -> str:
    file = workspace.file(lesson)
    card = verdict(file, lesson, Effort())
    cells = (
        f"{lesson.number}. {lesson.exercise.title}",
        _state(card),
        workspace.noted(lesson, "checks"),
        workspace.noted(lesson, "hints"),
        "read" if workspace.noted(lesson, "solution") else "",
        f"{file.name}, SHA-256 {sha256(file.read_bytes()).hexdigest()[:16]}",
    )
    return f"| {' | '.join(map(str, cells))} |\n"


def _state(card: Card | None) -> str:
    if card is None:
        return "right"
    return "unfinished" if card.claim == WRITTEN else card.claim.name

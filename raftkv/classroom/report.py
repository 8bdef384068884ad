"""A student's progress report, as a Markdown file to hand in."""

from collections.abc import Sequence
from hashlib import sha256

from raftkv.classroom.exercise import Effort, Lesson
from raftkv.classroom.isolate import verdict
from raftkv.classroom.workspace import Desk

HEAD = """\
# Exercises

Each answer was checked when this report was written. `raftkv grade` checks the files independently.

| exercise | state | checks | hints | solution | file |
|---|---|---|---|---|---|
"""


def report(desk: Desk, lessons: Sequence[Lesson]) -> str:
    """Return a table with the current result and the effort for each exercise that was started."""
    return HEAD + "".join(_row(desk, lesson) for lesson in lessons if desk.file(lesson).exists())


def _row(desk: Desk, lesson: Lesson) -> str:
    file = desk.file(lesson)
    card = verdict(file, lesson, Effort())
    cells = (
        f"{lesson.number}. {lesson.exercise.title}",
        "right" if card is None else card.claim.name,
        desk.noted(lesson, "checks"),
        desk.noted(lesson, "hints"),
        "read" if desk.noted(lesson, "solution") else "",
        f"{file.name}, SHA-256 {sha256(file.read_bytes()).hexdigest()[:16]}",
    )
    return f"| {' | '.join(map(str, cells))} |\n"

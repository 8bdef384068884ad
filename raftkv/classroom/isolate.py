"""Checks a student's file in a child process, so that even a crash or a hang produces a report.

``no_endless_call`` interrupts calls that loop or block in Python code. A loop inside a single C function,
such as ``sum(iter(int, 1))``, never runs signal handlers, and some mistakes crash the interpreter. In those
cases the child dumps its stack and dies, and the parent builds the report from the dump.
"""

import errno
import importlib
import re
import traceback
from functools import partial
from pathlib import Path

from raftkv.classroom.answer import ENDLESS, line_of
from raftkv.classroom.card import Card
from raftkv.classroom.claims import NO_EXCEPTION, RETURNS
from raftkv.classroom.exercise import Effort, Lesson
from raftkv.classroom.sandbox_warnings import load_with_warnings
from raftkv.classroom.script import no_breakpoint
from raftkv.platform import isolation

OUT_OF_FILES = (
    "too many files are open. A check creates thousands of objects of your class, so do not open a file in "
    "__init__ or another method. For a log, create one logging.FileHandler at module level."
)


def verdict(file: Path, lesson: Lesson, effort: Effort) -> Card | None:
    """Check an answer and return its failure report, or None.

    The result is deterministic, so callers recompute it instead of storing it.
    """
    card, _ = verdict_and_warnings(file, lesson, effort)
    return card


def verdict_and_warnings(file: Path, lesson: Lesson, effort: Effort) -> tuple[Card | None, list[str]]:
    """Return the ``verdict``, and for a right answer the warnings about what grading may refuse."""
    path = file.resolve()
    try:
        return isolation.run(partial(_check, path, lesson, effort))
    except isolation.Died as death:
        return _crash_report(death, path), []
    except OSError as error:
        if error.errno != errno.EMFILE:
            raise
        return Card(NO_EXCEPTION, OUT_OF_FILES, path.name), []


def _check(path: Path, lesson: Lesson, effort: Effort) -> tuple[Card | None, list[str]]:
    """Load and check an answer. This runs in the child process."""
    importlib.import_module("pdb")  # import it first, so that its set_trace is disabled too
    with no_breakpoint():
        answer, warnings = load_with_warnings(path)
        if isinstance(answer, Card):
            return answer, []
        card = lesson.exercise.check(answer, effort)
        if card is None:
            return None, warnings
        if f"[Errno {errno.EMFILE}]" in card.detail:  # the case in which the files ran out is arbitrary
            return Card(NO_EXCEPTION, OUT_OF_FILES, card.place or path.name), []
        if not card.steps:
            return card, []
        from raftkv.classroom.drawing import with_logs  # a slow import that only a failure needs

        return with_logs(lesson, answer, card), []


def _crash_report(death: isolation.Died, path: Path) -> Card:
    """Build the report for a child that died without a result."""
    frames = [
        traceback.FrameSummary(str(path), frame.lineno, frame.name)
        for frame in death.frames
        if re.split(r"[/\\]", frame.filename)[-1] == path.name  # the directories' names may be escaped
    ]
    place = line_of(frames, path) or path.name
    if not death.how:  # it did not crash, but was ended for taking too long
        return Card(RETURNS, f"{ENDLESS}.", place)
    return Card(NO_EXCEPTION, f"it terminated the Python process ({death.how}).", place)

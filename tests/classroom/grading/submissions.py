"""Submissions for the tests of grading."""

from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from raftkv.classroom.claims import WRITTEN
from raftkv.classroom.grading import judge
from raftkv.classroom.grading.roster import Student, find_students
from raftkv.classroom.script import Failure, Found
from tests.classroom.answers import HERE

PASSES = "passes = True"
"""The start of the answers that are right ``without_sandbox``."""


@contextmanager
def without_sandbox():
    """Replace only the running of answers, for tests of what becomes of files and of results."""

    def run_checks(lesson, student, source, *_, **__):
        failure = Found(Failure(WRITTEN, "it is wrong", "", ()))
        return judge.Outcome(None if source.startswith(PASSES) else failure, {})

    def check_all(students, exercises, salt, jobs, progress, **options):
        return [judge._grade(one, number, None, salt, **options) for one in students for number in exercises]

    with (
        patch.multiple(judge, _run_checks=run_checks, _check_all=check_all),
        patch("raftkv.cli.course.grade.has_kernel_sandbox", lambda: True),
    ):
        yield


def is_undecided(student: Student, exercise: int) -> bool:
    """Return whether a student's files leave an exercise without a grade, if only that one is due."""
    with without_sandbox():
        return judge.grade([student], [exercise], "")[0].is_undecided


def hand_in(directory: Path, answers: dict[str, str], name: str = "ex02_vote.py") -> list[Student]:
    for student, answer in answers.items():
        (directory / student).mkdir(parents=True, exist_ok=True)
        (directory / student / name).write_text(answer, encoding="utf-8")
    return find_students(directory, None)


def answers_to(number: int, kind: str) -> dict[str, str]:
    """Return the known answers by name, without the right ones that are variants of the solution."""
    files = sorted((HERE / kind / f"{number:02}").glob("*.py"))
    return {file.stem: file.read_text(encoding="utf-8") for file in files if "variant_" not in file.stem}

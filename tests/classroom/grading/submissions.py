"""Submissions for the tests of grading."""

from pathlib import Path

from raftkv.classroom.grading.roster import Student, find_students
from tests.classroom.answers import HERE


def hand_in(directory: Path, answers: dict[str, str], name: str = "ex02_vote.py") -> list[Student]:
    for student, answer in answers.items():
        (directory / student).mkdir(parents=True, exist_ok=True)
        (directory / student / name).write_text(answer, encoding="utf-8")
    return find_students(directory, None)


def answers_to(number: int, kind: str) -> dict[str, str]:
    """Return the known answers by name, without the right ones that are variants of the solution."""
    files = sorted((HERE / kind / f"{number:02}").glob("*.py"))
    return {file.stem: file.read_text(encoding="utf-8") for file in files if "variant_" not in file.stem}

"""Output formats for grades. They contain no times, paths or random order: equal grades give equal bytes."""

import json
import re
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Any
from xml.etree import ElementTree

from raftkv.classroom.claims import PURE, cite
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.class_page import class_page, projector_page
from raftkv.classroom.grading.judge import GRADER_PYTHON, Grade
from raftkv.classroom.grading.review import printable, review
from raftkv.classroom.grading.spreadsheet import SEPARATORS, write_csv

TO_REPRODUCE = "To reproduce it: "

WITHOUT_TWIST = "The answer was graded as standard Raft, without a twist."

CLEARS_TWIST = "If you have a twist, choose it again after the following command."

ON_GRADER_PYTHON = (
    f"The grader runs {GRADER_PYTHON}. If your own Python is newer and shows no error, replace the syntax or "
    f"the name that {GRADER_PYTHON} lacks."
)


def explained(grade: Grade) -> str:
    """Return the explanation of a failed exercise, or "" if it passed."""
    if grade.is_right:
        return ""
    rule = f"{grade.rule} ({cite(grade.section)}): " if grade.rule else ""
    place = f" Look at {grade.place}." if grade.place else ""
    seed = "" if grade.seed is None else f" --seed {grade.seed}"
    # Do not suggest rerunning code that the sandbox stopped, because "learn check" has no sandbox.
    can_be_seen = grade.rule not in ("", PURE.name)
    lesson = lessons()[grade.exercise].twisted(grade.student.twist)
    twist, standard = "", ""
    if lesson.twist:
        twist = f" --twist {lesson.twist}"
    elif lesson.exercise.twists and grade.rule:
        twist = " --twist="  # unlike '', this empty value works in every shell
        standard = f" {WITHOUT_TWIST} {CLEARS_TWIST}" if can_be_seen else f" {WITHOUT_TWIST}"
    again = f" {TO_REPRODUCE}raftkv learn check {grade.exercise}{twist}{seed}" if can_be_seen else ""
    stage = f"Stage {grade.stage}: " if grade.stage else ""
    python = f" {ON_GRADER_PYTHON}" if grade.version_error else ""
    return f"{stage}{rule}{grade.why}{place}{python}{standard}{again}"


def name_of(grade: Grade) -> str:
    """Return the exercise's number and title."""
    return f"{grade.exercise}. {grade.title}"


def gradescope(grades: Sequence[Grade], *, single: bool) -> str:
    """Return Gradescope's results.json, or for a class an object with one result per student."""
    return _json(grades, _gradescope, single=single)


def _gradescope(grades: Sequence[Grade]) -> dict[str, Any]:
    tests = [
        {
            "number": str(grade.exercise),
            "name": grade.title,
            "score": grade.points,
            "max_score": grade.max_points,
            "status": "passed" if grade.is_right else "failed",
            "output": explained(grade),
            "visibility": "visible" if grade.seed is None else "after_published",
        }
        for grade in grades
    ]
    tests += [
        {
            "name": f"{grade.title}: follow-up questions",
            "output": "\n\n".join(f"{one.text}\n{one.answer}" for one in grade.questions),
            "visibility": "hidden",  # visible to staff only
        }
        for grade in grades
        if grade.questions
    ]
    return {"score": sum(grade.points for grade in grades), "visibility": "visible", "tests": tests}


def classroom(grades: Sequence[Grade], *, single: bool) -> str:
    """Return the input of GitHub Classroom's reporter, or for a class an object with one per student."""
    return _json(grades, _classroom, single=single)


def _classroom(grades: Sequence[Grade]) -> dict[str, Any]:
    tests = [
        {
            "name": name_of(grade),
            "status": "pass" if grade.is_right else "fail",
            "message": explained(grade),
            "score": grade.points,
            "max_score": grade.max_points,
        }
        for grade in grades
    ]
    status = "pass" if all(grade.is_right for grade in grades) else "fail"
    return {
        "version": 1,
        "status": status,
        "max_score": sum(grade.max_points for grade in grades),
        "tests": tests,
    }


def _json(grades: Sequence[Grade], form: Callable[[Sequence[Grade]], Any], *, single: bool) -> str:
    found = {student.id: form(own) for student, own in by_student(grades)}
    content = next(iter(found.values())) if single else found
    return json.dumps(content, indent=2, ensure_ascii=False) + "\n"


def by_student(grades: Sequence[Grade]) -> list[tuple[Any, list[Grade]]]:
    """Group consecutive grades by student."""
    return [(student, list(own)) for student, own in groupby(grades, lambda grade: grade.student)]


def junit(grades: Sequence[Grade], *, single: bool) -> str:
    """Return JUnit XML, with a test suite per student and a test case per exercise."""
    root = ElementTree.Element("testsuites", name="raftkv grade")
    for student, own in by_student(grades):
        failures = str(sum(not grade.is_right for grade in own))
        suite = ElementTree.SubElement(
            root, "testsuite", name=student.id, tests=str(len(own)), failures=failures, errors="0"
        )
        for grade in own:
            case = ElementTree.SubElement(suite, "testcase", classname=student.id, name=name_of(grade))
            if not grade.is_right:
                ElementTree.SubElement(case, "failure", message=printable(explained(grade)), type=grade.rule)
    ElementTree.indent(root)
    return ElementTree.tostring(root, encoding="unicode", xml_declaration=True) + "\n"


def table(grades: Sequence[Grade], *, single: bool) -> str:
    """Return CSV with one row per student: the points for each exercise, and the total."""
    students = by_student(grades)
    has_twists = any(student.twist for student, _ in students)
    _, first_grades = students[0]  # all students have the same exercises
    exercises = [f"exercise {grade.exercise}" for grade in first_grades]
    columns = ["student", "name", "twist"] if has_twists else ["student", "name"]
    rows: list[list[object]] = [[*columns, *exercises, "points"]]
    for student, own in students:
        who = {"student": student.id, "name": student.name, "twist": student.twist}
        points = [grade.points for grade in own]
        rows.append([*(who[column] for column in columns), *points, sum(points)])
    return write_csv(rows)


def is_table_header(line: str) -> bool:
    """Return whether a line is the header of a ``table``, with any separator and quotes of a spreadsheet."""
    cells = [cell.strip(' "') for cell in re.split(f"[{SEPARATORS}]", line)]
    return re.fullmatch(r"student,name,(twist,)?(exercise \d+,)+points", ",".join(cells)) is not None


def html(grades: Sequence[Grade], *, single: bool, warnings: Sequence[str] = (), note: str = "") -> str:
    """Return the HTML report for the class. ``note`` stands below its heading."""
    return class_page([(student, own) for student, own in by_student(grades)], explained, warnings, note)


def projector(grades: Sequence[Grade], *, single: bool) -> str:
    """Return the HTML report without names, grades or code."""
    return projector_page(grades)


FORMATS: dict[str, Callable[..., str]] = {
    "gradescope": gradescope,
    "classroom": classroom,
    "junit": junit,
    "csv": table,
    "html": html,
    "projector": projector,
    "review": review,
}
"""The formatters, by the names that ``raftkv grade --out`` accepts."""

FILES = {
    "gradescope": "gradescope.json",
    "classroom": "classroom.json",
    "junit": "junit.xml",
    "csv": "grades.csv",
    "html": "class.html",
    "projector": "projector.html",
    "review": "review.txt",
}
"""The file name of each format under ``raftkv grade --into``."""

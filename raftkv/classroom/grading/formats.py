"""Output formats for grades. They contain no times, paths or random order: equal grades give equal bytes."""

import json
import re
import textwrap
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any
from xml.etree import ElementTree

from raftkv.classroom.claims import cite
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.class_page import class_page, projector_page
from raftkv.classroom.grading.judge import Grade, by_student, total
from raftkv.classroom.grading.review import printable, review
from raftkv.classroom.grading.roster import Student
from raftkv.classroom.grading.spreadsheet import write_csv

WIDTH = 100

MAX_NAME_CHARACTERS = 60
"""Characters of a student's id in the name of their feedback file. The rest is cut off."""

TO_REPRODUCE = "To reproduce it: "

WITHOUT_TWIST = "The answer was graded as standard Raft, without a twist."

CLEARS_TWIST = "If you have a twist, choose it again after the following command."

ON_IMPORTS = "The grader has neither your other files nor every library."

NOT_GRADED = "Not graded, so your teacher has to decide:"

NOT_FINAL = "The total is not final, because an exercise could not be graded. Tell your teacher."

COMMENT = "Your teacher's comment:"

_fill = partial(textwrap.fill, width=WIDTH, break_long_words=False, break_on_hyphens=False)


def explained(grade: Grade) -> str:
    """Return the feedback on an exercise besides the points, or "" if it simply passed."""
    return "\n".join(filter(None, (*_from_teacher(grade), _from_check(grade))))


def _from_teacher(grade: Grade) -> Iterator[str]:
    if grade.is_decided:
        yield "Your teacher has decided these points."
    if grade.comment:
        yield f"{COMMENT} {grade.comment}"


def _from_check(grade: Grade) -> str:
    if grade.has_passed:
        return "The answer passed the check." if grade.is_decided else ""
    if grade.is_decided and (grade.obstacle or not grade.rule):
        return ""
    place = f" Look at {grade.place}." if grade.place else ""
    # These do not suggest ``learn check``, which has no sandbox.
    if grade.stopped:
        return f"{NOT_GRADED} {grade.stopped}"
    if grade.import_error:
        return f"{NOT_GRADED} {grade.import_error}{place} {ON_IMPORTS}"
    rule = f"{grade.rule} ({cite(grade.section)}): " if grade.rule else ""
    seed = "" if grade.seed is None else f" --seed {grade.seed}"
    lesson = lessons()[grade.exercise].twisted(grade.student.twist)
    twist, standard = "", ""
    if lesson.twist:
        twist = f" --twist {lesson.twist}"
    elif lesson.exercise.twists and grade.rule:
        twist = " --twist="  # unlike '', this empty value works in every shell
        standard = f" {WITHOUT_TWIST} {CLEARS_TWIST}"
    again = f" {TO_REPRODUCE}raftkv learn check {grade.exercise}{twist}{seed}" if grade.rule else ""
    stage = f"Stage {grade.stage}: " if grade.stage else ""
    return f"{stage}{rule}{grade.why}{place}{standard}{again}"


def name_of(grade: Grade) -> str:
    """Return the exercise's number and title."""
    return f"{grade.exercise}. {grade.title}"


def gradescope(grades: Sequence[Grade], *, single: bool) -> str:
    """Return Gradescope's results.json, or for a class an object with one result per student."""
    found: dict[str, Any] = {student.id: _gradescope(own) for student, own in by_student(grades)}
    if single:  # Gradescope itself reads this, and requires a total
        (found,) = found.values()
        found = {"score": total(grade.points for grade in grades), **found}
    return json.dumps(found, indent=2, ensure_ascii=False) + "\n"


def _gradescope(grades: Sequence[Grade]) -> dict[str, Any]:
    tests = [
        {
            "number": str(grade.exercise),
            "name": grade.title,
            **({} if grade.is_undecided else {"score": grade.points}),
            "max_score": grade.max_points,
            **({} if grade.is_undecided else {"status": "passed" if grade.is_right else "failed"}),
            "output": explained(grade),
            "visibility": "visible" if grade.seed is None else "after_published",
        }
        for grade in grades
    ]
    if any(grade.is_undecided for grade in grades):
        return {"output": NOT_FINAL, "visibility": "visible", "tests": tests}
    return {"score": total(grade.points for grade in grades), "visibility": "visible", "tests": tests}


def junit(grades: Sequence[Grade], *, single: bool) -> str:
    """Return JUnit XML, with a test suite per student and a test case per exercise."""
    root = ElementTree.Element("testsuites", name="raftkv grade")
    for student, own in by_student(grades):
        errors = sum(grade.is_undecided for grade in own)
        failures = sum(not grade.is_right for grade in own) - errors
        counts = {"tests": str(len(own)), "failures": str(failures), "errors": str(errors)}
        suite = ElementTree.SubElement(root, "testsuite", {"name": student.id, **counts})
        for grade in own:
            case = ElementTree.SubElement(suite, "testcase", classname=student.id, name=name_of(grade))
            if not grade.is_right:
                kind = "error" if grade.is_undecided else "failure"
                ElementTree.SubElement(case, kind, message=printable(explained(grade)), type=grade.rule)
    ElementTree.indent(root)
    return ElementTree.tostring(root, encoding="unicode", xml_declaration=True) + "\n"


def table(grades: Sequence[Grade], *, single: bool) -> str:
    """Return CSV with one row per student: the points for each exercise, and the total.

    What is not decided is empty.
    """
    students = by_student(grades)
    has_twists = any(student.twist for student, _ in students)
    _, first_grades = students[0]  # all students have the same exercises
    exercises = [f"exercise {grade.exercise}" for grade in first_grades]
    columns = ["student", "name", "twist"] if has_twists else ["student", "name"]
    rows: list[list[object]] = [[*columns, *exercises, "points"]]
    for student, own in students:
        who = {"student": student.id, "name": student.name, "twist": student.twist}
        points = ["" if grade.is_undecided else grade.points for grade in own]
        final = "" if "" in points else total(grade.points for grade in own)
        rows.append([*(who[column] for column in columns), *points, final])
    return write_csv(rows)


def feedback(grades: Sequence[Grade], mark: str = "") -> str:
    """Return the text for one student. It has nothing about the others, or for the teacher.

    ``mark`` says what the student's grade in Canvas or Moodle is after the import.
    """
    student, result = grades[0].student, _result(grades)
    who = f"{student.name} ({student.id})" if student.name else student.id
    mark = mark or ("your grade stays as it is" if student.keeps_grade else result)
    lines = [f"{who}: {mark}"]
    if mark != result:
        lines.append(f"The exercises below give {result}.")
    if comment := student.decision(None).comment:
        lines += ["", *_fill(f"{COMMENT} {comment}").splitlines()]
    for grade in grades:
        lines += ["", f"{name_of(grade)}: {_result([grade])}", *report(grade).splitlines()]
    return "".join(f"{printable(line)}\n" for line in lines)


def feedback_files(students: Iterable[Student]) -> Iterator[str]:
    """Yield a distinct file name for each student's feedback."""
    taken: set[str] = set()
    for student in students:
        # An id may have any characters, and some file systems ignore letter case and the form of accents.
        name = re.sub(r"[^\w@ -]", "_", unicodedata.normalize("NFC", student.id))[:MAX_NAME_CHARACTERS]
        while name.casefold() in taken:
            name += "_"
        taken.add(name.casefold())
        yield f"{name}.txt"


def _result(grades: Sequence[Grade]) -> str:
    if any(grade.is_undecided for grade in grades):
        return "no grade yet"
    return f"{total(one.points for one in grades)} of {total(one.max_points for one in grades)} points"


def report(grade: Grade) -> str:
    """Return the explanation of a failed exercise in lines, with a command and the example."""
    # An example ends with Expected and Got, so the explanation need not repeat them.
    brief = grade._replace(why=grade.sentence) if grade.example else grade
    explanation, _, command = _from_check(brief).partition(TO_REPRODUCE)
    text = "\n".join(map(_fill, filter(None, (*_from_teacher(grade), explanation))))
    if command:  # on a line of its own, so that it can be copied
        text += f"\n{TO_REPRODUCE}{command}"
    if grade.example and not grade.obstacle:
        text += "\n\nThe case that fails:\n" + textwrap.indent("\n".join(grade.example), "  ")
    return text


def html(grades: Sequence[Grade], *, single: bool, warnings: Sequence[str] = (), note: str = "") -> str:
    """Return the HTML report for the class. ``note`` stands below its heading."""
    return class_page([(student, own) for student, own in by_student(grades)], explained, warnings, note)


def projector(grades: Sequence[Grade], *, single: bool) -> str:
    """Return the HTML report without names, grades or code."""
    return projector_page(grades)


FORMATS: dict[str, Callable[..., str]] = {
    "gradescope": gradescope,
    "junit": junit,
    "csv": table,
    "html": html,
    "projector": projector,
    "review": review,
}
"""The formatters, by the names that ``raftkv grade --out`` accepts."""

FILES = {
    "gradescope": "gradescope.json",
    "junit": "junit.xml",
    "csv": "grades.csv",
    "html": "class.html",
    "projector": "projector.html",
    "review": "review.txt",
}
"""The file name of each format under ``raftkv grade --into``."""

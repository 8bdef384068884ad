"""The open cases: what the teacher has yet to decide, as rows for the decisions and as warnings."""

import re
from collections.abc import Iterator, Sequence

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.judge import Grade, by_student, is_absent
from raftkv.classroom.grading.review import printable
from raftkv.classroom.grading.roster import Student
from raftkv.classroom.grading.spreadsheet import write_csv
from raftkv.classroom.grading.submissions import listed

COLUMNS = ("student", "exercise", "points", "comment")

EVERYBODY = "*"
"""Stands for all students in a decision."""

REASON = re.compile(r"no grade, of \d|late; the check gives|(no grade|counted as 0); no answer|no student; ")
"""The start of each reason. A row that is copied below a header without that column is recognized by it."""

ZERO_FOR_ALL = f"write the row {EVERYBODY},,0 in --decisions"

IN_CANVAS = (
    "turn on Canvas' grade for missing submissions, under Late Policies in the gradebook's settings; "
    f"or {ZERO_FOR_ALL}, unless they work in groups, where one partner's 0 replaces the grade of all"
)


def open_cases(grades: Sequence[Grade], strays: Sequence[str]) -> str:
    """Return the rows to fill in. Those of the ``strays`` only remind the teacher of them."""
    rows: list[Sequence[object]] = [[*COLUMNS, "reason"]]
    rows += [["", "", "", "", printable(f"no student; {stray}")] for stray in strays]
    for student, own in _open(grades):
        for exercise, reason in _cases(student, own):
            comment = student.decision(exercise).comment
            rows.append([student.id, "" if exercise is None else exercise, "", comment, printable(reason)])
    return write_csv(rows)


def _open(grades: Sequence[Grade]) -> list[tuple[Student, list[Grade]]]:
    return [(student, own) for student, own in by_student(grades) if not student.keeps_grade]


def _cases(student: Student, grades: Sequence[Grade]) -> Iterator[tuple[int | None, str]]:
    """Yield the exercise and the reason of each of a student's cases.

    What is missing is one case without an exercise, so that a 0 in its row does not override a later answer.
    But if there are files to look at, each exercise has a row for its points.
    """
    missing = [one for one in grades if one.is_missing and not student.is_decided(None)]
    unclaimed = f"; it may be in: {listed(student.unclaimed)}" if student.unclaimed else ""
    has_own_rows = student.unclaimed and (student.others or len(missing) < len(grades))
    if missing and not has_own_rows:
        result = "no grade" if missing[0].is_undecided else "counted as 0"
        yield None, f"{result}; no answer was found to {_exercises(missing)}{unclaimed}"
    for grade in grades:
        no_grade = f"no grade, of {grade.max_points} points"
        if grade in missing and has_own_rows:
            yield grade.exercise, f"{no_grade}: no answer was found{unclaimed}"
        elif grade.is_undecided and not grade.is_missing:
            yield grade.exercise, f"{no_grade}: {grade.obstacle or grade.why}"
        elif _is_open_and_late(grade):
            yield grade.exercise, f"late; the check gives {grade.points} of {grade.max_points} points"


def _exercises(grades: Sequence[Grade]) -> str:
    numbers = ", ".join(str(grade.exercise) for grade in grades)
    return f"exercises {numbers}" if len(grades) > 1 else f"exercise {numbers}"


def _is_open_and_late(grade: Grade) -> bool:
    return grade.is_late and not (grade.is_decided or grade.comment)


def missing_warnings(grades: Sequence[Grade], *, is_canvas: bool, all_are_due: bool) -> Iterator[str]:
    """Yield the warnings about missing answers. Unless ``all_are_due``, it is no surprise to lack some."""
    absent, zeros, counted = list[str](), list[str](), list[str]()
    for student, own in _open(grades):
        missing = [grade for grade in own if grade.is_missing]
        if student.is_decided(None) and not student.decision(None).is_for_class:
            continue
        if is_absent(own):
            (zeros if student.is_decided(None) else absent).append(student.id)
        elif missing and student.unclaimed:
            yield (
                f"{student.id} has no grade for {_exercises(missing)}, which may be in: "
                f"{listed(student.unclaimed)}; put the answer in its place, or use --decisions"
            )
        elif missing and not missing[0].is_undecided:
            counted.append(f"{student.id} ({_exercises(missing)})")
    if counted and all_are_due:
        yield f"a missing answer counts 0 for: {', '.join(counted)}"
    if zeros:
        names = ", ".join(zeros)
        groups = "; in Canvas, one partner's 0 replaces the grade of a whole group" if is_canvas else ""
        yield f"no answer was found, and the row {EVERYBODY},,0 counts that as 0, for: {names}{groups}"
    if absent:
        yield (
            f"no answer was found for: {', '.join(absent)}; they get no grade, and a gradebook leaves an "
            "empty grade out of the total. To give 0 to all who have handed in nothing, "
            f"{IN_CANVAS if is_canvas else ZERO_FOR_ALL}"
        )


def late_warnings(grades: Sequence[Grade]) -> list[str]:
    """Return a warning that names the late answers without a decision."""
    late = [one for _, own in _open(grades) for one in own if _is_open_and_late(one)]
    names = ", ".join(f"{one.student.id} ({lessons()[one.exercise].name}.py)" for one in late)
    return [f"marked as late: {names}; give their points, or a comment, in --decisions"] if late else []


def group_warnings(students: Sequence[Student]) -> Iterator[str]:
    """Yield a warning for each decision that some of its student's partners do not have."""
    decisions = {student.id: student.decisions for student in students}
    for student in students:
        for exercise, decision in student.decisions.items():
            others = [partner for partner in student.partners if exercise not in decisions[partner]]
            if others and not decision.is_for_class:
                yield (
                    f"line {decision.line} of --decisions is only for {student.id}, who is in a group with "
                    f"{', '.join(others)}; add a row for each partner, without points if theirs stand"
                )

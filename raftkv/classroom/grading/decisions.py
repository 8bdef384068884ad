"""The teacher's decisions: a CSV file of student, exercise, points and comment, which ``grade`` only reads.

A row sets the points of one answer, whatever its check gave. A row without points changes none.
"""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.judge import Grade, total
from raftkv.classroom.grading.matching import RosterIndex
from raftkv.classroom.grading.review import printable
from raftkv.classroom.grading.roster import Decision, Student
from raftkv.classroom.grading.roster_file import (
    FIELDS,
    KEYS,
    MAX_TITLE_ROWS,
    NOT_A_STUDENT,
    folded,
    read_text,
)
from raftkv.classroom.grading.spreadsheet import SEPARATORS, Line, read_csv, write_csv
from raftkv.classroom.grading.submissions import listed
from raftkv.errors import ConfigError

COLUMNS = ("student", "exercise", "points", "comment")

_HEADERS = {
    **{header: "student" for header, field in FIELDS.items() if field in ("student", *KEYS)},
    **{name: name for name in COLUMNS},
    "comments": "comment",
}

_EXERCISE = re.compile(r"(?:ex(?:ercise)?\s*)?(\d\d?)(?:[.,]0+|_\w+(?:\.py)?)?", re.I)
_POINTS = re.compile(r"\d{1,6}(?:[.,]\d{1,2})?|\d{1,6}[.,]\d\d0{2,}|[.,]\d\d?")
"""At most two decimals. Exactly three digits after a separator could be thousands."""


def with_decisions(path: Path, students: Sequence[Student], maximums: Mapping[int, float]) -> list[Student]:
    """Return the students with their decisions. ``maximums`` has the points of the graded exercises.

    Raises ConfigError, naming the line.
    """
    index = RosterIndex([student.row for student in students])
    found: dict[str, dict[int, Decision]] = {student.id: {} for student in students}
    try:
        for number, cells in _rows(read_text(path)):
            student = _student(number, cells["student"], index)
            exercise = _exercise(number, cells["exercise"], maximums)
            if earlier := found[student].get(exercise):
                raise ValueError(
                    f"lines {earlier.line} and {number} both have exercise {exercise} of {student}; keep one"
                )
            points = _points(number, cells["points"], maximums[exercise])
            found[student][exercise] = Decision(points, " ".join(cells.get("comment", "").split()), number)
    except OSError as error:
        raise ConfigError(f"--decisions {path}: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"--decisions {path}: {printable(str(error))}") from None
    return [student._replace(decisions=found[student.id]) for student in students]


def _rows(text: str) -> list[tuple[int, dict[str, str]]]:
    """Return the line number and the cells, by column, of each row below the header."""
    separator, header = _header(text)
    columns = _columns(header)
    if "comment" not in columns and (unknown := header.cells[columns["points"] + 1 :]) and unknown[0]:
        raise ValueError(
            f"line {header.number}: if students are to see the column {unknown[0]!r}, name it comment; "
            "otherwise add a column of that name"
        )
    swallowed_row = re.compile(rf"\n.*[{separator}] ?\d+ ?[{separator}]")
    rows = []
    for number, cells in read_csv(text, separator):
        if number > header.number and cells != header.cells and not NOT_A_STUDENT.fullmatch(cells[0]):
            if any(map(swallowed_row.search, cells)):
                raise ValueError(f"line {number}: a closing quote is missing, so a cell runs into later rows")
            padded = _fitted(Line(number, cells), len(header.cells), columns, separator)
            rows.append((number, {name: padded[position] for name, position in columns.items()}))
    return rows


def _header(text: str) -> tuple[str, Line]:
    """Return the separator and the header. A title may stand above it."""
    lines = [
        (number, line) for number, line in enumerate(text.split("\n"), 1) if line.strip(f" {SEPARATORS}")
    ]
    for number, line in lines[: MAX_TITLE_ROWS + 1]:
        for separator in SEPARATORS if line.count('"') % 2 == 0 else "":
            for row in read_csv(line, separator):
                if _columns(row).keys() >= {"student", "exercise", "points"}:
                    return separator, Line(number, row.cells)
    raise ValueError(f"it has no header; begin it with the line {','.join(COLUMNS)}")


def _columns(header: Line) -> dict[str, int]:
    """Return the position of each known column. Of two with one meaning, the first counts."""
    named = reversed(list(enumerate(map(folded, header.cells))))
    return {_HEADERS[name]: position for position, name in named if name in _HEADERS}


def _fitted(line: Line, width: int, columns: Mapping[str, int], separator: str) -> list[str]:
    """Return as many cells as the header has. A comment that was typed without quotes may span several."""
    cells = [*line.cells, *[""] * (width + 1 - len(line.cells))]
    points, following = cells[columns["points"]], cells[columns["points"] + 1]
    may_be_decimals = columns.get("comment") == columns["points"] + 1 or any(cells[width:])
    may_be_decimals &= bool(_EXERCISE.fullmatch(cells[columns["exercise"]]))
    if separator == "," and may_be_decimals and points.isdecimal() and following.isdecimal():
        raise ValueError(
            f"line {line.number}: if {points},{following} is one number, write {points}.{following}"
        )
    while len(cells) > width and not cells[-1]:
        cells.pop()
    if surplus := len(cells) - width:
        start = columns.get("comment", 0)
        if start != max(columns.values()):
            raise ValueError(f"line {line.number} has more cells than the header")
        cells[start : start + surplus + 1] = [f"{separator} ".join(cells[start : start + surplus + 1])]
    return cells


def _student(number: int, text: str, index: RosterIndex) -> str:
    rows = index.find(text)
    if len(rows) > 1:
        raise ValueError(f"line {number}: {text!r} could be {listed([row.id for row in rows])}; write the id")
    if not rows:
        raise ValueError(f"line {number}: there is no student {text!r}; write the id that grades.csv has")
    return rows[0].id


def _exercise(number: int, text: str, maximums: Mapping[int, float]) -> int:
    found = _EXERCISE.fullmatch(text)
    if found is None or int(found[1]) not in maximums:
        graded = ", ".join(map(str, maximums))
        raise ValueError(
            f"line {number}: the exercise {text!r} is not one of those graded, which are: {graded}"
        )
    return int(found[1])


def _points(number: int, text: str, maximum: float) -> float | None:
    if not text:
        return None
    if not _POINTS.fullmatch(text) or (points := float(text.replace(",", "."))) > maximum:
        raise ValueError(
            f"line {number}: {text!r} cannot be the points; "
            f"write a number from 0 to {total([maximum])}, with at most two decimals"
        )
    return points


def open_cases(grades: Sequence[Grade]) -> str:
    """Return the rows to fill in for the answers that have no grade, or are late, and have no decision."""
    rows: list[Sequence[object]] = [[*COLUMNS, "reason"]]
    for grade in grades:
        if grade.is_undecided:
            reason = f"no grade, of {grade.max_points} points: {grade.obstacle or grade.why}"
        elif _is_open_and_late(grade):
            reason = f"late; the check gives {grade.points} of {grade.max_points} points"
        else:
            continue
        rows.append([grade.student.id, grade.exercise, "", grade.comment, printable(reason)])
    return write_csv(rows)


def _is_open_and_late(grade: Grade) -> bool:
    return grade.is_late and not (grade.is_decided or grade.comment)


def late_warnings(grades: Sequence[Grade]) -> list[str]:
    """Return a warning that names the late answers without a decision."""
    late = list(filter(_is_open_and_late, grades))
    names = ", ".join(f"{one.student.id} ({lessons()[one.exercise].name}.py)" for one in late)
    return [f"Canvas marks as late: {names}; give their points, or a comment, in --decisions"] if late else []

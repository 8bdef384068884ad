"""The teacher's decisions: a CSV file of student, exercise, points and comment, which ``grade`` only reads.

A row sets the points of one answer, whatever its check gave. A row without points changes none. A row with 0
and no exercise gives 0 only for what is missing, so an answer that arrives later counts.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import takewhile
from pathlib import Path

from raftkv.classroom.grading.cases import COLUMNS, EVERYBODY, REASON
from raftkv.classroom.grading.judge import total
from raftkv.classroom.grading.matching import RosterIndex
from raftkv.classroom.grading.review import printable
from raftkv.classroom.grading.roster import Decision, Student
from raftkv.classroom.grading.roster_file import FIELDS, KEYS, NOT_A_STUDENT, folded, read_text
from raftkv.classroom.grading.spreadsheet import MAX_TITLE_ROWS, Line, best_separator, read_csv
from raftkv.classroom.grading.submissions import listed
from raftkv.errors import ConfigError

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
    found = defaultdict[str, dict[int | None, Decision]](dict)
    try:
        for number, cells in _rows(read_text(path)):
            is_for_class = cells["student"] == EVERYBODY
            student = EVERYBODY if is_for_class else _student(number, cells["student"], index)
            exercise = _exercise(number, cells["exercise"], maximums)
            decision = _decision(number, cells, None if exercise is None else maximums[exercise])
            if is_for_class and (exercise is not None or decision.points != 0):
                raise ValueError(f"line {number}: the only decision for all students is {EVERYBODY},,0")
            if earlier := found[student].get(exercise):
                subject = (
                    f"{student} and no exercise" if exercise is None else f"exercise {exercise} of {student}"
                )
                raise ValueError(f"lines {earlier.line} and {number} both have {subject}; delete one")
            found[student][exercise] = decision._replace(is_for_class=is_for_class)
    except OSError as error:
        raise ConfigError(f"--decisions {path}: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"--decisions {path}: {printable(str(error))}") from None
    decided = [student._replace(decisions=found[student.id]) for student in students]
    if zero := found[EVERYBODY].get(None):
        return [_with_zero(student, zero, maximums) for student in decided]
    return decided


def _with_zero(student: Student, zero: Decision, exercises: Collection[int]) -> Student:
    """Apply the 0 for the whole class, unless the student needs or has a decision of their own."""
    if student.unclaimed or student.keeps_grade or student.is_decided(None):
        return student
    if not any(map(student.lacks, exercises)):
        return student
    comment = student.decision(None).comment or zero.comment
    return student._replace(decisions={**student.decisions, None: zero._replace(comment=comment)})


def _rows(text: str) -> list[tuple[int, dict[str, str]]]:
    """Return the line number and the cells, by column, of each row below the header.

    Rows of the open cases may be among them. Those that are not filled in are left out.
    """
    separator = best_separator(text, lambda sample: (any(map(_is_header, sample)),))
    lines = read_csv(text, separator)
    header = next(filter(_is_header, lines[: MAX_TITLE_ROWS + 1]), None)  # a title may stand above it
    if header is None:
        raise ValueError(f"it has no header; begin it with the line {','.join(COLUMNS)}")
    columns, width = _columns(header), len(header.cells)
    if "comment" not in columns and (unknown := header.cells[columns["points"] + 1 :]) and unknown[0]:
        raise ValueError(
            f"line {header.number}: if students are to see the column {unknown[0]!r}, name it comment; "
            "otherwise add a column of that name"
        )
    swallowed_row = re.compile(rf"\n.*[{separator}] ?(\d+|keep|[{separator}]) ?[{separator}]")
    rows = []
    for number, cells in lines:
        if number > header.number and cells != header.cells and not NOT_A_STUDENT.fullmatch(cells[0]):
            if any(map(swallowed_row.search, cells)):
                raise ValueError(f"line {number}: a closing quote is missing, so a cell runs into later rows")
            extra = [cell for position, cell in enumerate(cells) if position not in columns.values()]
            is_case = any(map(REASON.match, extra))
            if columns.get("comment") == width - 1:  # a reason without its column is no part of the comment
                cells[width:] = takewhile(lambda cell: not REASON.match(cell), cells[width:])
            padded = _fitted(Line(number, cells), width, columns, separator)
            row = {name: padded[position] for name, position in columns.items()}
            if row["points"] or row.get("comment") or not is_case:
                rows.append((number, row))
    return rows


def _is_header(line: Line) -> bool:
    return _columns(line).keys() >= {"student", "exercise", "points"}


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
        raise ValueError(
            f"line {number}: there is no student {text!r}; write the id that grades.csv has, "
            "or delete the row if they have left"
        )
    return rows[0].id


def _exercise(number: int, text: str, maximums: Mapping[int, float]) -> int | None:
    if not text:
        return None
    found = _EXERCISE.fullmatch(text)
    if found is None or int(found[1]) not in maximums:
        graded = ", ".join(map(str, maximums))
        raise ValueError(
            f"line {number}: the exercise {text!r} is not one of those graded, which are: {graded}"
        )
    return int(found[1])


def _decision(number: int, cells: Mapping[str, str], maximum: float | None) -> Decision:
    """Return a row's decision. ``maximum`` is None if the row has no exercise."""
    text, comment = cells["points"], " ".join(cells.get("comment", "").split())
    if text.lower() in ("", "keep"):
        return Decision(None, comment, number, keep=bool(text))
    if not _POINTS.fullmatch(text) or (points := float(text.replace(",", "."))) > (maximum or 0):
        if maximum is None:
            advice = "without an exercise, write 0 or keep; for other points, name the exercise"
        else:
            advice = f"write keep, or a number from 0 to {total([maximum])} with at most two decimals"
        raise ValueError(f"line {number}: {text!r} cannot be the points; {advice}")
    return Decision(points, comment, number)

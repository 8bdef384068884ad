"""Grades as CSV files that Canvas and Moodle import, with each student's sum as one assignment's grade."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from raftkv.classroom.grading.roster import Student, has_answer, is_undecided
from raftkv.classroom.grading.roster_file import POINTS_POSSIBLE, Row, folded
from raftkv.classroom.grading.spreadsheet import write_csv
from raftkv.errors import ConfigError

SYSTEMS = ("canvas", "moodle")

FEEDBACK = re.compile(r"feedback|retroalimentaci", re.I)
"""Header of the worksheet's comments. It is left out, so that an import does not change them."""

NO_GRADE = ("", "-")
"""The cells that the sites export for a student who has no grade yet."""

Table = tuple[list[list[str]], dict[str, list[str | None]]]
"""The header rows, and the cells of each student with None in place of the grade."""


class Target(NamedTuple):
    """The assignment that gets the grades: its ``title``, ``exercises``, and whether to ``scale``.

    ``maximum`` is the sum of the exercises' points.
    """

    title: str
    exercises: Sequence[int]
    maximum: int
    scale: bool = False


class Gradebook:
    """Writer of one import file. Creating it checks the roster, before any time is spent on grading."""

    def __init__(self, system: str, students: Sequence[Student], target: Target) -> None:
        """Prepare the header and each student's cells. Raises ConfigError if an import would fail."""
        self.warnings: list[str] = []
        self._factor = 1.0  # converts our points to the assignment's
        self._old_grades: dict[str, str] = {}  # the roster's cell for this assignment, by student
        self._target, self._system = target, system
        # Advice to pass another roster must not make the teacher lose the twists of this one.
        has_twists = any(student.twist for student in students)
        self._keep_twists = "; copy this roster's column twist into it" if has_twists else ""
        rows = [student.row for student in students]
        if system == "canvas":
            self._top, self._cells = self._canvas(rows)
        elif "moodle" in rows[0].layout.columns or all(row.fields.get("moodle") for row in rows):
            self._top, self._cells = self._worksheet(rows)
        else:
            self._top, self._cells = self._moodle_gradebook(rows)
        self._leave_out(students)

    def text(self, points: dict[str, int]) -> str:
        """Return the file, with a row for each student who is not left out."""
        rows = []
        for student, cells in self._cells.items():
            grade = f"{round(points[student] * self._factor, 2):g}"
            rows.append([grade if cell is None else cell for cell in cells])
        return write_csv([*self._top, *rows])

    def _leave_out(self, students: Sequence[Student]) -> None:
        """Drop the students whose points are not final, and those whose 0 would only wipe a grade.

        A stub is a submission, so it replaces a number. Only an answer replaces an excusal.
        """
        exercises = self._target.exercises
        undecided, kept, zeros, excused = [], [], [], []
        for student in students:
            old_grade = self._old_grades.get(student.id, "")
            old_points = 0 if old_grade in NO_GRADE else _number(old_grade)
            is_excused = old_points is None
            has_submitted = any(number in student.answers for number in exercises)
            if any(is_undecided(student, number) for number in exercises):
                undecided.append(student.id)
                del self._cells[student.id]
            elif has_answer(student, exercises):
                if is_excused:
                    excused.append(f"{student.id} ({old_grade})")
            elif old_grade in NO_GRADE or (has_submitted and not is_excused):
                zeros.append(f"{student.id} (was {old_grade})" if old_points else student.id)
            else:
                kept.append(f"{student.id} ({old_grade})")
                del self._cells[student.id]
        absent = "no answer to the graded exercises was found for"
        if zeros:
            self.warnings.append(f"{absent}: {', '.join(zeros)}; the import gives them 0")
        if kept:
            self.warnings.append(
                f"{absent}: {', '.join(kept)}; they are left out of the import, and keep their grades"
            )
        if excused:
            self.warnings.append(
                "these students have handed in an answer, so the import replaces their excusal or other "
                f"non-numeric grade: {', '.join(excused)}"
            )
        if undecided:
            names = ", ".join(undecided)
            self.warnings.append(f"left out of the import until their files are sorted out: {names}")

    def _canvas(self, rows: Sequence[Row]) -> Table:
        """Return the header rows for Canvas, and each student's cells with None in place of the grade.

        Canvas requires the first five columns in this order, and finds a student by any of the first four.
        """
        header, possible = rows[0].layout.header, rows[0].layout.possible
        title, maximum = self._target.title, str(self._target.maximum)
        columns = [index for index, cell in enumerate(header) if _is_assignment(cell, title)]
        if len(columns) > 1:
            titles = ", ".join(header[index] for index in columns)
            raise ConfigError(f"the roster has several assignments {title!r}; name one of: {titles}")
        if columns:  # an import overwrites the assignment's maximum with the one in the file
            (column,) = columns
            title = header[column]
            self._old_grades = {row.id: row.cells[column] for row in rows if column < len(row.cells)}
            their_maximum = _number(possible[column]) if column < len(possible) else None
            maximum = f"{their_maximum:g}" if their_maximum else ""
            self._adapt_to_maximum(their_maximum)
        else:
            self._adapt_to_maximum(theirs=None)
            if rows[0].layout.columns:  # without a roster there are none
                self.warnings.append(
                    f"the roster has no assignment {title!r}, so existing grades were not checked; "
                    "Canvas may ask which one is meant"
                )
        top = [
            ["Student", "ID", "SIS User ID", "SIS Login ID", "Section", title],
            [POINTS_POSSIBLE, "", "", "", "", maximum],
        ]
        return top, {
            row.id: [
                row.name or row.id,
                row.fields.get("canvas", ""),
                row.fields.get("number", ""),
                _login(row) or row.fields.get("email", ""),
                row.fields.get("section", ""),
                None,
            ]
            for row in rows
        }

    def _worksheet(self, rows: Sequence[Row]) -> Table:
        """Return the header of Moodle's grading worksheet, and each student's cells with None as the grade.

        Moodle needs the identifier, the grade and its modification time, under the site's own headers.
        """
        header, columns = rows[0].layout.header, rows[0].layout.columns
        self._adapt_to_maximum(_number(rows[0].fields.get("maximum", "")))
        if not header:  # the numbers come from the download
            top = [["Identifier", "Full name", "Grade", "Last modified (grade)"]]
            return top, {row.id: [f"Participant {row.fields['moodle']}", row.name, None, "-"] for row in rows}
        if "grade" not in columns:
            raise ConfigError("the grading worksheet has no column Grade; download it from Moodle again")
        if unknown := [row.id for row in rows if not row.fields.get("moodle", "").isdigit()]:
            self.warnings.append(f"Moodle skips rows without a participant number: {', '.join(unknown)}")
        self._old_grades = {row.id: row.fields.get("grade", "") for row in rows}
        kept = [index for index, cell in enumerate(header) if not FEEDBACK.search(cell)]

        def cells(row: Row) -> list[str | None]:
            padded = list(row.cells) + [""] * len(header)  # a row may be shorter than the header
            return [None if index == columns["grade"] else padded[index] for index in kept]

        return [[header[index] for index in kept]], {row.id: cells(row) for row in rows}

    def _moodle_gradebook(self, rows: Sequence[Row]) -> Table:
        """Return the header for Moodle's gradebook import, and each student's cells with None as the grade.

        The import asks which column identifies a student, so the file has all three that can.
        """
        self._adapt_to_maximum(theirs=None)  # unknown here, so --scale is refused
        keys = {
            row.id: [_login(row), row.fields.get("number", ""), row.fields.get("email", "")] for row in rows
        }
        if unknown := [student for student, own in keys.items() if not any(own)]:
            raise ConfigError(
                f"Moodle needs a username, ID number or e-mail address, and {unknown[0]} has none; "
                f"pass the assignment's grading worksheet or a grade export as --roster{self._keep_twists}"
            )
        for row in rows:
            for header, cell in zip(row.layout.header, row.cells, strict=False):
                if cell not in NO_GRADE and _is_grade_item(header, self._target.title):
                    self._old_grades.setdefault(row.id, cell)
        top = [["Username", "ID number", "Email address", "Full name", self._target.title]]
        return top, {row.id: [*keys[row.id], row.name, None] for row in rows}

    def _adapt_to_maximum(self, theirs: float | None) -> None:
        """Scale to the assignment's maximum if ``--scale`` was given, or else warn if the maximums differ."""
        ours = self._target.maximum
        if self._target.scale:
            if not theirs:
                raise ConfigError(
                    "--scale needs the assignment's maximum: pass Moodle's grading worksheet as --roster, "
                    f"or Canvas' gradebook with --assignment{self._keep_twists}"
                )
            self._factor = theirs / ours
        elif theirs and theirs != ours:
            differ = f"the exercises give {ours} points and the assignment has {theirs:g}"
            advice = "check that --exercise names the assignment's exercises; if it does,"
            if self._system == "moodle" and ours > theirs:
                raise ConfigError(
                    f"{differ}, and Moodle skips grades above its maximum; {advice} raise the maximum or "
                    "pass --scale"
                )
            self.warnings.append(f"{differ}; {advice} --scale converts the points")


def _is_assignment(header: str, title: str) -> bool:
    """Return whether a column of Canvas is the assignment's. Canvas adds an id, as in ``Raft (1234)``."""
    with_id = re.fullmatch(r"(.+) \(\d+\)", header)
    return header == title or (with_id is not None and folded(with_id[1]) == folded(title))


def _is_grade_item(header: str, title: str) -> bool:
    """Return whether a column of Moodle has the assignment's grades, as ``Assignment: Raft (Real)`` does."""
    found = re.fullmatch(r"(?P<item>(?:.+?: )?(?P<name>.+)) \((?P<display>[^()]+)\)", header)
    if found is None or FEEDBACK.search(found["display"]):
        return False
    return folded(title) in map(folded, (header, found["item"], found["name"]))


def _login(row: Row) -> str:
    """Return a student's login, or else the directory name if that can be one."""
    directory = row.fields.get("directory", "") if row.fields else row.id
    # A download has a person's name and a number, which --hand-out writes into a roster: okaforida_41.
    is_from_download = re.fullmatch(rf"{re.escape(row.name)}_\d+|.*_assignsubmission_.*", directory)
    return row.fields.get("login") or ("" if is_from_download or " " in directory else directory)


def _number(text: str) -> float | None:
    """Return points as the sites write them, with two decimals in any locale: ``1,000.00``, ``4,50``."""
    found = re.fullmatch(r"(\d[\d.,\s]*?)(?:[.,](\d{1,2}))?", text)
    if found is None:
        return None
    whole, decimals = found.groups(default="0")
    return float(f"{re.sub(r'[^0-9]', '', whole)}.{decimals}")

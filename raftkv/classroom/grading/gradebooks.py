"""Grades as CSV files that Canvas and Moodle import, with each student's sum as one assignment's grade."""

import re
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from raftkv.classroom.grading.judge import Grade, by_student, is_absent, total
from raftkv.classroom.grading.roster import Student
from raftkv.classroom.grading.roster_file import POINTS_POSSIBLE, Row, folded
from raftkv.classroom.grading.spreadsheet import write_csv
from raftkv.classroom.grading.submissions import listed
from raftkv.errors import ConfigError

SYSTEMS = ("canvas", "moodle")

FEEDBACK = re.compile(r"feedback|retroalimentaci", re.I)
"""Header of the worksheet's comments. It is left out, so that an import does not change them."""

NO_GRADE = ("", "-")
"""The cells that the sites export for a student who has no grade yet."""

SEPARATORS = ".,\uff0e\uff0c\u066b"
"""Point and comma, also in full width, and the Arabic decimal separator."""

NUMBER = re.compile(rf"(\d[\d{SEPARATORS}\u066c\s]*?)(?:[{SEPARATORS}](?P<decimals>\d+))?")
"""Points in any locale and script.

Canvas groups digits and has two decimals. Moodle never groups, and has 0 to 5.
"""

GRADE_COLUMN = re.compile(
    r"(?P<item>(?:.+?[:\uff1a])?(?P<name>.+?))(?:(?: \(|\uff08)(?P<display>[^()]+)[)\uff09])?"
)
"""A header in Moodle's export: ``Assignment: Raft (Real)``. Punctuation and spaces vary by language."""

LEFT_OUT = "left out of the import until you have decided their open cases: {}"

HELD_BACK = (
    "left out of the import, because a missing answer never lowers a grade or replaces an excusal: {}; "
    "to replace such a grade, give the points of each missing exercise in --decisions"
)

KEPT_LOWER = "your decision keep leaves these students with less than their points: {}"

LOWERED = "the import lowers the grades of: {}; to keep a grade, write the row STUDENT,,keep in --decisions"

NOT_EXCUSED = (
    "these students have points, so the import replaces their excusal or other non-numeric grade: {}; "
    "to keep it, write the row STUDENT,,keep in --decisions"
)

Table = tuple[list[list[str]], dict[str, list[str | None]]]
"""The header rows, and the cells of each student with None in place of the grade."""


class Target(NamedTuple):
    """The assignment that gets the grades: its ``title``, ``exercises``, and whether to ``scale``.

    ``maximum`` is the sum of the exercises' points.
    """

    title: str
    exercises: Sequence[int]
    maximum: float
    scale: bool = False


class Column(NamedTuple):
    """A column of Moodle's export, with the parts of ``GRADE_COLUMN``, and the ``grades`` by student."""

    header: str
    item: str
    name: str
    display: str
    grades: dict[str, str]

    @property
    def has_points(self) -> bool:
        """Whether a grade in it is a number."""
        return any(map(NUMBER.fullmatch, self.grades.values()))


class Import(NamedTuple):
    """The file to upload. ``marks`` says, by student, what their grade is afterwards, if they have one."""

    text: str
    marks: dict[str, str]
    warnings: list[str]


class Gradebook:
    """Writer of one import file. Creating it checks the roster, before any time is spent on grading."""

    def __init__(self, system: str, students: Sequence[Student], target: Target) -> None:
        """Prepare the header and each student's cells. Raises ConfigError if an import would fail."""
        self.warnings: list[str] = []
        self._factor = 1.0  # converts our points to the assignment's
        self._old_grades: dict[str, str] = {}  # the roster's cell for this assignment, by student
        self._target, self._system, self._students = target, system, students
        self._maximum = target.maximum  # the assignment's, if the roster has it
        # Advice to pass another roster must not make the teacher lose the twists of this one.
        has_twists = any("twist" in student.row.fields for student in students)
        self._keep_twists = "; pass this roster as --twists" if has_twists else ""
        rows = [student.row for student in students]
        if system == "canvas":
            self._top, self._cells = self._canvas(rows)
        elif "moodle" in rows[0].layout.columns or all(row.fields.get("moodle") for row in rows):
            self._top, self._cells = self._worksheet(rows)
        else:
            self._top, self._cells = self._moodle_gradebook(rows)
        if has_twists and self._old_grades:
            self.warnings.append(
                "a roster with twists may have old grades, so the import could replace newer ones unnoticed; "
                f"export a new --roster{self._keep_twists}"
            )

    def filled_in(self, grades: Sequence[Grade]) -> Import:
        """Return the import. A student who is left out of it keeps their grade."""
        rows, marks, rounding = [], {}, self._rounding()
        named = defaultdict[str, list[str]](list)  # the students, by warning
        for student, own in by_student(grades):
            old_grade = self._old_grades.get(student.id, "")
            old_points = 0 if old_grade in NO_GRADE else _number(old_grade)  # None for an excusal
            points = round(total(one.points for one in own) * self._factor, 2)
            gain = round(points - (old_points or 0), 5)  # without the error of floating point
            is_loss = old_points is None or gain < -rounding
            change = f"{student.id} (from {old_grade} to {points:g})"
            if old_grade not in NO_GRADE:
                marks[student.id] = f"your grade stays {old_grade}"
            if student.keeps_grade:
                if self._old_grades and old_points is not None and gain > rounding:
                    named[KEPT_LOWER].append(f"{student.id} ({old_grade or 'no grade'}, not {points:g})")
            elif any(one.is_undecided for one in own):
                if not is_absent(own):  # those have a warning of their own
                    named[LEFT_OUT].append(student.id)
            elif is_loss and any(one.is_missing for one in own):
                named[HELD_BACK].append(f"{student.id} ({old_grade}, not {points:g})")
            else:
                if is_loss:
                    named[NOT_EXCUSED if old_points is None else LOWERED].append(change)
                rows.append([f"{points:g}" if cell is None else cell for cell in self._cells[student.id]])
                marks[student.id] = f"{points:g} of {self._maximum:g} points"
        warnings = [text.format(", ".join(names)) for text, names in named.items()]
        return Import(write_csv([*self._top, *rows]), marks, warnings)

    def _rounding(self) -> float:
        """Return by how much a grade in the roster can exceed the same grade in the import."""
        if self._system == "canvas":
            return 0.005
        # Moodle may export fewer than our two decimals. A spreadsheet drops zeros, so look at all cells.
        cells = [*self._old_grades.values(), self._students[0].row.fields.get("maximum", "")]
        decimals = [len(found["decimals"] or "") for found in map(NUMBER.fullmatch, cells) if found]
        return 0.5 * 10.0 ** -min(max(decimals, default=0), 2)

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
            their_maximum = self._canvas_maximum(possible[column]) if column < len(possible) else None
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

    def _canvas_maximum(self, cell: str) -> float | None:
        """Return the points in a cell of Canvas' row of maximums, with a warning if they are ambiguous."""
        # Without Canvas' two decimals, as after a spreadsheet, 1,000 could be one or a thousand.
        if not re.fullmatch(rf"\d{{1,3}}[{SEPARATORS}]\d{{3}}", cell) or int(cell[0]) == 0:
            return _maximum(cell)
        digits = int(re.sub(r"\D", "", cell))
        self.warnings.append(f"the roster's maximum {cell} is read as {digits}; write it with two decimals")
        return float(digits)

    def _worksheet(self, rows: Sequence[Row]) -> Table:
        """Return the header of Moodle's grading worksheet, and each student's cells with None as the grade.

        Moodle needs the identifier, the grade and its modification time, under the site's own headers.
        """
        header, columns = rows[0].layout.header, rows[0].layout.columns
        self._adapt_to_maximum(_maximum(rows[0].fields.get("maximum", "")))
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
        self._read_moodle_grades(rows)
        top = [["Username", "ID number", "Email address", "Full name", self._target.title]]
        return top, {row.id: [*keys[row.id], row.name, None] for row in rows}

    def _read_moodle_grades(self, rows: Sequence[Row]) -> None:
        """Take the old grades from Moodle's export. Warn if it has grades, but no column or several fit."""
        title, columns = self._target.title, _grade_columns(rows)
        fitting = [one for one in columns if folded(title) in map(folded, (one.header, one.item, one.name))]
        # An item may be exported as points, as a percentage and as a letter. Only points can be compared.
        best: dict[str, str] = {}
        for column in sorted(fitting, key=lambda one: not one.has_points):
            best.setdefault(column.item, column.header)
        chosen = [one for one in fitting if one.header in best.values()]
        for column in chosen:
            self._old_grades = column.grades | self._old_grades
        if len(chosen) > 1 and self._old_grades:
            self.warnings.append(
                f"the roster has several columns for {title!r}, so existing grades were not checked "
                f"reliably: {', '.join(one.header for one in chosen)}; pass the right one as --assignment, "
                "or export only that one"
            )
        elif not chosen and (graded := [one.header for one in columns if one.display and one.grades]):
            self.warnings.append(
                f"the roster has no column for {title!r}, so existing grades were not checked and may be "
                "lowered; unless the assignment is new, pass its column as --assignment; "
                f"these have grades: {listed(graded)}"
            )

    def _adapt_to_maximum(self, theirs: float | None) -> None:
        """Scale to the assignment's maximum if ``--scale`` was given, or else warn if the maximums differ."""
        ours = self._target.maximum
        self._maximum = theirs or ours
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


def _grade_columns(rows: Sequence[Row]) -> list[Column]:
    """Return the columns of Moodle's export that may be for grades."""
    columns = []
    for index, header in enumerate(rows[0].layout.header):
        if (found := GRADE_COLUMN.fullmatch(header)) and not FEEDBACK.search(found["display"] or ""):
            cells = {row.id: row.cells[index] for row in rows if index < len(row.cells)}
            grades = {student: cell for student, cell in cells.items() if cell not in NO_GRADE}
            columns.append(Column(header, found["item"], found["name"], found["display"] or "", grades))
    return columns


def _login(row: Row) -> str:
    """Return a student's login, or else the directory name if that can be one."""
    directory = row.fields.get("directory", "") if row.fields else row.id
    # A download has a person's name and a number, which --hand-out writes into a roster: okaforida_41.
    is_from_download = re.fullmatch(rf"{re.escape(row.name)}_\d+|.*_assignsubmission_.*", directory)
    return row.fields.get("login") or ("" if is_from_download or " " in directory else directory)


def _number(text: str) -> float | None:
    """Return points as the sites write them, such as ``1,000.00``, ``4,50`` or ``10.000`` for ten."""
    found = NUMBER.fullmatch(text)
    if found is None:
        return None
    whole, decimals = found.groups(default="0")
    return float(f"{''.join(filter(str.isdecimal, whole))}.{decimals}")


def _maximum(text: str) -> float | None:
    """Return an assignment's maximum, or None if it is no number. Raises ConfigError for unknown numerals."""
    if (number := _number(text)) is None and text.isnumeric():
        raise ConfigError(f"cannot read the roster's maximum {text}; write it with the digits 0 to 9")
    return number

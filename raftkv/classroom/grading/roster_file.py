"""Reader for rosters: plain lists, Canvas' gradebook export, and Moodle's exports and grading worksheet."""

import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.grading.spreadsheet import MAX_TITLE_ROWS, SEPARATORS, Line, best_separator, read_csv
from raftkv.errors import ConfigError
from raftkv.text.files import decode

MAX_BYTES = 10_000_000
"""A larger roster is refused."""

HEADERS = {
    "student": "student, students",
    "directory": "directory, folder",
    "login": "login, login id, login name, sis login id, username, user, user id, netid, account, "
    "github username, student login, student username, anmeldename, benutzername, kennung, "
    "nom d'utilisateur, nombre de usuario",
    "id": "id, identifier, canvas id, canvas user id, identifiant, identificador",
    "number": "sis user id, sis id, id number, student id, student number, student no, matriculation number, "
    "id-nummer, matrikelnummer, matrikelnr, numéro d'identification, número de id",
    "email": "email, email address, mail, student email, email adresse, courriel, adresse de courriel, "
    "correo, correo electrónico, dirección de correo",
    "name": "name, full name, student name, display name, sortable name, vollständiger name, nom complet, "
    "nombre completo",
    "first": "first name, given name, forename, first, vorname, prénom, nombre",
    "last": "last name, surname, family name, last, nachname, nom, nom de famille, apellido, apellidos",
    "section": "section",
    "twist": "twist",
    "grade": "grade, bewertung, note, calificación",
    "maximum": "maximum grade, bestwertung, note maximale, calificación máxima",
}
"""The headers of each field. Letter case, accents, spaces and punctuation are ignored."""

MINOR_HEADERS = {"number": "sid", "status": "status, statut, estado", "group": "group, gruppe, groupe, grupo"}
"""Further headers. They do not show that a row is the header, because a student may be called Sid."""

KEYS = ("directory", "login", "email", "number", "id")
"""Fields that identify one student. The first that a row has gives the student's id."""

NAMES = ("student", "name", "first", "last")

PARTICIPANT = re.compile(r"(?:participant|teilnehmer)\D*(\d*)", re.I)
"""Moodle's name for a student within one assignment."""

NOT_A_STUDENT = re.compile(r"sep=.?|```\w*|(Total|TOTAL|Average|Summe|Gesamt):?")
"""First cell of Excel's separator hint, a Markdown fence, or a summary row."""

POINTS_POSSIBLE = "Points Possible"

ADDRESS = re.compile(r"[^@\s,;|]+@[^@\s,;|]+")
"""An e-mail address."""

MAX_CHANCE_SCORE = 2
"""A student's row may name this many fields by chance, as with the login "user" and the role "student"."""


class Layout(NamedTuple):
    """The columns of a roster. ``columns``: index by field. ``possible``: Canvas' row of maximum points."""

    header: Sequence[str] = ()
    columns: Mapping[str, int] = {}
    possible: Sequence[str] = ()


class Row(NamedTuple):
    """A student on a roster. ``fields`` has the keys of the headers, and ``canvas`` or ``moodle`` (ids)."""

    id: str = ""
    name: str = ""
    fields: Mapping[str, str] = {}
    line: int = 0
    cells: Sequence[str] = ()
    layout: Layout = Layout()

    def in_worksheet(self, field: str) -> str:
        """Return a field if the roster is Moodle's grading worksheet. Elsewhere it may mean anything."""
        return self.fields.get(field, "") if "moodle" in self.fields else ""


def words(text: str) -> list[str]:
    """Return the words of a text in lower case and without accents."""
    letters = unicodedata.normalize("NFKD", text.casefold())
    return re.findall(r"[^\W_]+", "".join(one for one in letters if not unicodedata.combining(one)))


def folded(text: str) -> str:
    """Return a text without letter case, accents, spaces and punctuation."""
    return "".join(words(text))


FIELDS, MINOR_FIELDS = (
    {folded(header): field for field, headers in table.items() for header in headers.split(",")}
    for table in (HEADERS, MINOR_HEADERS)
)


def read_roster(path: Path) -> list[Row]:
    """Return the students of a roster. Raises ConfigError, naming the line, if it cannot be understood."""
    try:
        return _rows(read_text(path))
    except OSError as error:
        raise ConfigError(f"the roster {path} can't be read: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"the roster {path}: {error}") from None


def rows_from(header: Sequence[str], table: Iterable[Sequence[str]]) -> list[Row]:
    """Return the students of a roster that is not a file. Raises ValueError."""
    lines = [Line(number, list(cells)) for number, cells in enumerate(table, 1)]
    layout = Layout(header, _columns(Line(0, list(header)), lines))
    return _unique([_row(line, layout) for line in lines])


def read_text(path: Path) -> str:
    """Return the text of a teacher's CSV file. Raises OSError and ValueError."""
    with path.open("rb") as file:
        data = file.read(MAX_BYTES + 1)
    if data.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0")):  # the signatures of zip (xlsx) and of xls
        raise ValueError("it is a workbook or an archive; save or export it as CSV")
    if len(data) > MAX_BYTES:
        raise ValueError(f"it is larger than {MAX_BYTES // 1_000_000} MB")
    return decode(data, str(path))


def _rows(text: str) -> list[Row]:
    """Find the header among the first rows, and return the students below it."""
    lines = read_csv(text, best_separator(text, _quality))
    lines = [line for line in lines if not NOT_A_STUDENT.fullmatch(line.cells[0])]
    candidates = [
        line for line in lines[: MAX_TITLE_ROWS + 1] if _score(line) and not _is_student(line, lines)
    ]
    # The header names the most fields. Of two that name as many, it is the one that mentions mail.
    header = max(
        candidates, key=lambda line: (_score(line), "mail" in folded(" ".join(line.cells))), default=None
    )
    if header is None:
        return _rows_without_header(lines)
    below = [line for line in lines if line.number > header.number and line.cells != header.cells]
    possible = [line for line in below if folded(POINTS_POSSIBLE) in map(folded, line.cells)]
    students = [line for line in below if line not in possible]
    layout = Layout(header.cells, _columns(header, students), possible[0].cells if possible else ())
    return _unique([_row(line, layout) for line in students])


def _is_student(line: Line, lines: Sequence[Line]) -> bool:
    """Return whether a row with header words is really a student, because it resembles the other rows.

    ``_score`` counts the known column headers in a row. ``_shape`` says what kind of text its first two cells
    hold, such as a number or several words.
    """
    if any(map(ADDRESS.fullmatch, line.cells)):
        return True
    starts_as_header = FIELDS.get(folded(line.cells[0])) in ("student", "directory", "id")
    if _score(line) > MAX_CHANCE_SCORE or (starts_as_header and line is lines[0]):
        return False
    first, second = line.cells[0], _cell(line.cells, 1)
    if folded(second) in FIELDS and _score(line) > 1:
        return False

    # A header has no rows of the same list above it. A single cell of words there is only a title.
    others = [other for other in lines if other.cells != line.cells]
    shapes_above = {_shape(other) for other in others if other.number < line.number} - {("words",)}
    shapes_below = {_shape(other) for other in others if other.number > line.number}
    is_within_list = bool(shapes_above & shapes_below)
    is_end_of_list = bool(shapes_above) and not shapes_below
    if is_within_list or is_end_of_list:
        return True

    # A login and a person's name, such as "user, Uma Ser", in the same shape as other rows.
    is_name = second[:1].isupper() and folded(second) not in FIELDS and not folded(second).endswith("name")
    is_unlike_header = " " in second or not first[:1].isupper()
    if is_name and is_unlike_header and _shape(line) in shapes_above | shapes_below:
        return True

    # The word "student" in a column of roles, where other rows have it too.
    return any(
        folded(cell) == "student" and any(_cell(other.cells, index) == cell for other in others)
        for index, cell in enumerate(line.cells[1:], 1)
    )


def _shape(line: Line) -> tuple[str, ...]:
    """Return what kind of text the first two cells of a row hold."""

    def kind(cell: str) -> str:
        if " " in cell:
            return "words"
        if cell.isdigit():
            return "number"
        return "capital" if cell[0].isupper() else "other"

    return tuple(kind(cell) for cell in line.cells[:2] if cell)


def _rows_without_header(lines: Sequence[Line]) -> list[Row]:
    """Return the students of a list of directory and name, or of a list with e-mail addresses."""
    email = _email_column(lines, taken=())
    if email is None or email == 0:  # in the first column, an address is matched like any directory name
        return _unique([_row(line, Layout((), {"directory": 0, "name": 1})) for line in lines])
    for index, line in enumerate(lines[: MAX_TITLE_ROWS + 1]):
        cell = _cell(line.cells, email)
        if "@" not in cell and "mail" in folded(cell):  # an unknown header
            lines = lines[index + 1 :]
            break
    header = _guessed_header(lines, email)
    layout = Layout(header, _columns(Line(number=0, cells=header), lines))
    return _unique([_row(line, layout) for line in lines])


def _guessed_header(lines: Sequence[Line], email: int) -> list[str]:
    """Return a header for a list whose column ``email`` has addresses, from how its first columns look."""

    def mostly_capitalized(pattern: str, column: int) -> bool:
        cells = [_cell(line.cells, column) for line in lines]
        matching = [cell for cell in cells if cell[:1].isupper() and re.fullmatch(pattern, cell)]
        return 2 * len(matching) > len(cells)

    word = r"[^\d_ ]+"
    several_words = rf"{word}( {word})+"
    header = [""] * max(len(line.cells) for line in lines)
    if mostly_capitalized(several_words, column=0):
        header[0] = "name"
    elif email > 1 and mostly_capitalized(word, column=0) and mostly_capitalized(word, column=1):
        header[:2] = "first name", "last name"
    else:
        header[0] = "directory"
        if len(header) > 2:
            name_column = 2 if email == 1 else 1
            header[name_column] = "name"
    header[email] = "email"
    return header


def _email_column(lines: Sequence[Line], taken: Collection[int]) -> int | None:
    """Return the column of the students' addresses. A shared one, such as a tutor's, does not count."""
    values = defaultdict[int, list[str]](list)
    for cells in {tuple(line.cells) for line in lines}:  # a repeated row counts once
        for index, cell in enumerate(cells):
            if cell and index not in taken:
                values[index].append(cell)
    # Count the distinct addresses in each column. They must be more than half of its cells.
    counts = {index: len(set(filter(ADDRESS.fullmatch, cells))) for index, cells in sorted(values.items())}
    found = [index for index, count in counts.items() if 2 * count > len(values[index])]
    return max(found, key=counts.__getitem__, default=None)


def _quality(lines: Sequence[Line]) -> tuple[int, int, int, int]:
    """Rate a separator's rows: by the best header, else most e-mail addresses, else most split rows."""
    header_score = max(map(_score, lines), default=0)
    rows_with_address = sum(_has_one_address(line) for line in lines)
    split_rows = [line for line in lines if len(line.cells) > 1]
    cleanly_split = [line for line in split_rows if set(line.cells[0]).isdisjoint(SEPARATORS)]
    return header_score, rows_with_address, len(cleanly_split), len(split_rows)


def _has_one_address(line: Line) -> bool:
    """Return whether exactly one cell of a row has an "@", and that cell is nothing but an address."""
    cells = [cell for cell in line.cells if "@" in cell]
    return len(cells) == 1 and bool(ADDRESS.fullmatch(cells[0]))


def _score(line: Line) -> int:
    """Return how many fields a row names, or 0 if none of them identifies a student."""
    fields = {FIELDS.get(folded(cell)) for cell in line.cells} - {None}
    return len(fields) if fields.intersection((*KEYS, *NAMES)) else 0


def _columns(header: Line, students: Sequence[Line]) -> dict[str, int]:
    """Return the index of each field."""
    columns: dict[str, int] = {}
    for fields in (FIELDS, MINOR_FIELDS):
        for index, cell in enumerate(header.cells):
            if field := fields.get(folded(cell)):
                columns.setdefault(field, index)
    if "email" not in columns and (email := _email_column(students, columns.values())) is not None:
        columns["email"] = email
    if "first" in columns and "last" not in columns and "name" in columns:
        columns["last"] = columns.pop("name")  # beside a first name, "Name" is the family name
    has_sis_column = any(folded(cell) in ("sisloginid", "sisuserid") for cell in header.cells)
    starts_like_canvas = columns.get("student") == 0 and columns.get("id") == 1 and "section" in columns
    _resolve(columns, students, is_canvas=has_sis_column or starts_like_canvas)
    # In a plain list the name follows the directory, under any header. Only the column "twist" (the
    # student's variant of an exercise) may come between them.
    if columns.get("directory") == 0 and not columns.keys() & NAMES:
        second = 2 if columns.get("twist") == 1 else 1
        if second not in columns.values():
            columns["name"] = second
    return columns


def _resolve(columns: dict[str, int], students: Sequence[Line], *, is_canvas: bool) -> None:
    """Decide from the values what the ambiguous columns "Student" and "ID" hold, and update ``columns``.

    "Student" holds names or directory names. "ID" may hold Canvas' ids, Moodle's participants, or, as the
    first column, directory names.
    """

    def values(field: str) -> list[str]:
        return [value for line in students if (value := _cell(line.cells, columns.get(field)))]

    def is_participant(value: str) -> bool:
        """Tell Moodle's "Participant 12" from a login like "participant12" by its space, or by the grades."""
        return bool(PARTICIPANT.fullmatch(value)) and ("grade" in columns or " " in value)

    if "student" in columns:
        has_name_column = bool(columns.keys() & {"name", "last"})
        has_key_column = bool(columns.keys() & KEYS)
        are_names = is_canvas or (has_key_column and any(" " in value for value in values("student")))
        meaning = "name" if are_names and not has_name_column else "directory"
        columns.setdefault(meaning, columns.pop("student"))
    if "id" in columns:
        if is_canvas:
            columns["canvas"] = columns["id"]
        elif any(is_participant(value) for value in values("id")):
            columns["moodle"] = columns.pop("id")
        elif columns["id"] == 0:
            columns.setdefault("directory", 0)


def _cell(cells: Sequence[str], index: int | None) -> str:
    return cells[index] if index is not None and index < len(cells) else ""


def _row(line: Line, layout: Layout) -> Row:
    """Return the student in a line. The id is the first of ``KEYS`` that is filled in, or else the name."""
    cells, width = line.cells, len(layout.header)
    # Extra cells are ignored in a plain list, which starts with the directory. Elsewhere they are suspect.
    if any(cells[width:]) and layout.columns.get("directory") != 0:
        if layout.columns.get("name") != width - 1:
            raise ValueError(
                f"line {line.number} has more cells than the header; quote cells that contain the separator"
            )
        # The last column has a name with an unquoted comma, such as Doe, Jane.
        cells = [*cells[: width - 1], ", ".join(filter(None, cells[width - 1 :]))]
    fields = {field: value for field, index in layout.columns.items() if (value := _cell(cells, index))}
    if "/" in fields.get("directory", ""):
        raise ValueError(f"line {line.number} has {fields['directory']!r}, which is not a directory name")
    if participant := PARTICIPANT.fullmatch(fields.get("moodle", "")):
        fields["moodle"] = participant[1]
    name = fields.get("name") or f"{fields.get('first', '')} {fields.get('last', '')}".strip()
    key = next((field for field in (*KEYS, "moodle") if field in fields), "")
    student_id = fields[key].partition("@")[0] if key == "email" else fields.get(key, name)
    return Row(student_id, " ".join(name.split()), fields, line.number, cells, layout)


def _unique(rows: Sequence[Row]) -> list[Row]:
    """Return one row for each student. A row may be repeated, as for a student in two sections."""
    # First merge the rows that agree in all identifying fields. Rows without any stay apart, by their line.
    people: dict[tuple[str, ...], Row] = {}
    for row in rows:
        keys = [row.fields.get(field, "") for field in (*KEYS, "moodle")]
        if row.id:
            repeat = "" if any(keys) else str(row.line)  # a name alone may be that of two students
            people.setdefault((*keys, row.name, row.fields.get("twist", ""), repeat), row)

    # Two addresses may have the same part before the "@". Then the whole address is the id.
    count = Counter(row.id for row in people.values())
    found: dict[str, Row] = {}
    for row in people.values():
        has_only_address = "email" in row.fields and not row.fields.keys() & {"directory", "login"}
        student = row.fields["email"] if count[row.id] > 1 and has_only_address else row.id
        if student in found:
            raise ValueError(
                f"lines {found[student].line} and {row.line} both have {student!r}; "
                "each student needs a login, id or e-mail address of their own"
            )
        found[student] = row._replace(id=student)
    return list(found.values())

"""CSV as spreadsheets read and write it."""

import csv
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from io import StringIO
from typing import NamedTuple

SEPARATORS = ",;\t|:"
"""In the order of preference. Moodle's grade export offers the colon."""

MAX_TITLE_ROWS = 30
"""The header is looked for below at most this many rows."""

CELL_START = r"(^|[;\t\n\r])"
"""A spreadsheet that expects another separator than the comma also starts a cell inside of ours."""

FORMULA = r"(?=[\s\"']*[-=+@\uff0d\uff1d\uff0b\uff20])"
"""The start of a formula. Some spreadsheets accept the full-width signs too."""


class Line(NamedTuple):
    """A row that is not blank, with the number of the line on which it starts."""

    number: int
    cells: list[str]


def read_csv(text: str, separator: str) -> list[Line]:
    """Return the rows that are not blank. Raises ValueError, naming the line, if a quote is left open."""
    # The csv module ends an open quote silently at the end of the text; a last line shows that.
    reader = csv.reader(StringIO(f"{text}\nend"), delimiter=separator, skipinitialspace=True)
    lines, start = list[Line](), 1
    try:
        for cells in reader:
            lines.append(Line(start, [_unescaped(cell.strip()) for cell in cells]))
            start = reader.line_num + 1
    except csv.Error:
        raise ValueError(f"line {start}: a cell is too long; is a closing quote missing?") from None
    if (last := lines.pop()).cells != ["end"]:
        raise ValueError(f"line {last.number}: a closing quote is missing")
    return [line for line in lines if any(line.cells)]


def best_separator(text: str, quality: Callable[[Sequence[Line]], tuple[int, ...]]) -> str:
    """Return the separator that splits the first lines of a text into the rows of the highest ``quality``."""
    sample = text.lstrip().split("\n", 2 * MAX_TITLE_ROWS)[: 2 * MAX_TITLE_ROWS]

    def rows(separator: str) -> list[Line]:
        lines: list[Line] = []
        for one in sample:
            with suppress(ValueError):  # part of a cell with several lines
                lines += read_csv(one, separator)
        return lines

    return max(SEPARATORS, key=lambda separator: quality(rows(separator)))


def write_csv(rows: Iterable[Iterable[object]]) -> str:
    """Return rows as CSV in which no text is a formula: an apostrophe precedes what would start one."""
    text = StringIO()
    csv.writer(text, lineterminator="\n").writerows([_escaped(cell) for cell in row] for row in rows)
    return text.getvalue()


def _escaped(cell: object) -> object:
    if not isinstance(cell, str) or cell == "-":  # Moodle's "no value"
        return cell
    return re.sub(CELL_START + FORMULA, r"\1'", cell.replace("\r", "\n"))


def _unescaped(cell: str) -> str:
    """Undo ``_escaped``, and the ``="text"`` with which Canvas and Excel keep a cell as text."""
    if quoted := re.fullmatch(r'="(.*)"', cell):
        return quoted[1]
    return re.sub(f"{CELL_START}'{FORMULA}", r"\1", cell)

"""Terminal output, and the ``--write-out`` formats: ``simple``, ``json``, ``table`` and ``fields``."""

import argparse
import os
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from raftkv.cli.encoding import Field, escape_controls, json_text


def print_stderr(text: str) -> None:
    """Print a progress message or warning on stderr, which keeps stdout clean for results."""
    print(text, file=sys.stderr, flush=True)


def error_text(error: Exception) -> str:
    """Return an error with the program's name before it. A member's own errors begin with that already."""
    return f"raftkv: {str(error).removeprefix('raftkv: ')}"


def print_verdict(text: str) -> None:
    """Print a verdict. A closed pipe (``| head``) is ignored, so that the exit code still reports it."""
    try:
        print(text, flush=True)
    except BrokenPipeError:
        discard_stdout()


def discard_stdout() -> None:
    """Redirect stdout to /dev/null after a broken pipe, or Python would report an error at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def print_json(value: object) -> None:
    """Print one JSON document."""
    print(json_text(value, indent=2))


def print_table(header: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print rows under a header, columns aligned with spaces."""
    cells = [list(header), *([_cell(value) for value in row] for row in rows)]
    widths = [max(len(row[column]) for row in cells) for column in range(len(header))]
    for row in cells:
        print("  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip())


def _cell(value: object) -> str:
    return "-" if value is None or value == "" else escape_controls(str(value))


def format_duration(seconds: float | None) -> str:
    """Format a duration compactly: 8s, 4m12s, 2h05m, 3d04h."""
    if seconds is None:
        return "-"
    whole = int(seconds)
    for unit, below, small, part in (("d", 86400, "h", 3600), ("h", 3600, "m", 60), ("m", 60, "s", 1)):
        if whole >= below:
            return f"{whole // below}{unit}{whole % below // part:02d}{small}"
    return f"{whole}s"


def format_size(count: int) -> str:
    """Format a byte count in powers of 1000: 512 B, 2.1 kB, 20 kB, 1.5 GB."""
    value, units = float(count), ["B", "kB", "MB", "GB", "TB"]
    while value >= 1000 and len(units) > 1:
        value /= 1000
        del units[0]
    return f"{value:.1f} {units[0]}" if value < 10 and units[0] != "B" else f"{value:.0f} {units[0]}"


# ---------------------------------------------------------------- --write-out formats


class Table(NamedTuple):
    """A header and rows, for ``-w table``."""

    header: Sequence[str]
    rows: Sequence[Sequence[object]]


class Printable(Protocol):
    """A result that can be printed in each ``--write-out`` format."""

    def simple(self) -> Iterable[bytes]:
        """Return the lines of the ``simple`` format, without line endings."""

    def fields(self) -> Iterable[Field]:
        """Return the name-value pairs of the ``fields`` format, one per line."""

    def as_json(self) -> object:
        """Return the value for the ``json`` format."""

    def table(self) -> Table:
        """Return the header and rows of the ``table`` format."""


def print_result(result: Printable, arguments: argparse.Namespace) -> None:
    """Print a result in the format that ``--write-out`` selects."""
    match arguments.write_out:
        case "json":
            print_json(result.as_json())
        case "table":
            print_table(*result.table())
        case "fields":
            lines = (f'"{name}" : {plain(value)}' if name else "" for name, value in result.fields())
            _write(escape_controls(line).encode() for line in lines)
        case _:
            _write(result.simple())


def print_streamed(result: Printable, arguments: argparse.Namespace) -> None:
    """Print and flush one result of a stream. In JSON format each result is one line."""
    if arguments.write_out == "json":
        print(json_text(result.as_json()))
    else:
        print_result(result, arguments)
    sys.stdout.flush()


def _write(lines: Iterable[bytes]) -> None:
    sys.stdout.flush()
    for line in lines:
        sys.stdout.buffer.write(line + b"\n")
    sys.stdout.buffer.flush()


def plain(value: object) -> str:
    """Format a value as etcdctl does, with booleans in lower case."""
    return str(value).lower() if isinstance(value, bool) else str(value)


class Summary:
    """A result made of one flat object or a list of them, plus the lines of its ``simple`` format.

    ``cells`` maps a field name to a function that formats that field in a table. A table omits the fields in
    ``not_in_table``.
    """

    def __init__(
        self,
        lines: Sequence[str],
        values: dict[str, Any] | list[dict[str, Any]],
        cells: Mapping[str, Callable[[Any], object]] = {},
        not_in_table: Sequence[str] = (),
    ) -> None:
        self._lines = lines
        self._values = values
        self._cells = cells
        self._not_in_table = not_in_table

    def simple(self) -> Iterable[bytes]:
        return [line.encode("utf-8", "surrogateescape") for line in self._lines]

    def fields(self) -> Iterable[Field]:
        """See ``Printable``. An empty line follows each object of a list."""
        for row in self._rows():
            yield from ((_camel(name), _joined(value)) for name, value in row.items())
            if isinstance(self._values, list):
                yield "", None

    def as_json(self) -> object:
        return self._values

    def table(self) -> Table:
        rows = self._rows()
        names = [name for name in rows[0] if name not in self._not_in_table] if rows else []
        header = [name.replace("_", " ").upper() for name in names]
        return Table(header, [[self._cells.get(name, _joined)(row[name]) for name in names] for row in rows])

    def _rows(self) -> list[dict[str, Any]]:
        return self._values if isinstance(self._values, list) else [self._values]


def _camel(name: str) -> str:
    return "".join("ID" if part == "id" else part[:1].upper() + part[1:] for part in name.split("_"))


def _joined(value: object) -> object:
    if isinstance(value, bool):
        return str(value).lower()
    return ",".join(map(str, value)) if isinstance(value, list) else value

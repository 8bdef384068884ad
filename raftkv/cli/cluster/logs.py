"""``raftkv logs``: print or follow one member's log file, or all of them merged by time."""

import argparse
import re
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv.cli.cluster.lifecycle import open_cluster
from raftkv.cli.encoding import escape_controls, json_text
from raftkv.cli.exits import Exit
from raftkv.cli.names import named_member
from raftkv.errors import ConfigError
from raftkv.lab.cluster.launcher import tail
from raftkv.lab.cluster.layout import MemberPlace

POLL_SECONDS = 0.2

_LINE = re.compile(r"(?P<time>\d{4}-\S+Z) (?P<level>\w+) +(?P<member>\S+): (?P<text>.*)")


class Line(NamedTuple):
    """A log line.

    ``at`` is its timestamp; a line without one, as in a traceback, inherits the previous one.
    """

    at: str
    member: str
    text: str


class LinePrinter(NamedTuple):
    """The ``--grep`` filter and the output format for log lines."""

    pattern: re.Pattern[str] | None
    as_json: bool

    def show(self, line: Line) -> None:
        """Print a line if it matches the filter."""
        if self.pattern is not None and not self.pattern.search(line.text):
            return
        print(json_text(_fields(line)) if self.as_json else escape_controls(line.text))


class LogFollower:
    """Reader for new lines in a member's log file. It starts from the beginning after the file is rotated."""

    def __init__(self, member: MemberPlace, path: Path, offset: int) -> None:
        self._member = member.name
        self._path = path
        self._offset = offset
        self._rest = b""
        self._at = ""

    def read(self) -> Iterator[Line]:
        """Yield the lines that were completed since the last call."""
        try:
            with self._path.open("rb") as file:
                if file.seek(0, 2) < self._offset:
                    self._offset, self._rest = 0, b""
                file.seek(self._offset)
                data = file.read()
        except FileNotFoundError:
            return
        self._offset += len(data)
        *whole, self._rest = (self._rest + data).split(b"\n")
        for raw in whole:
            line = parse(self._member, raw.decode("utf-8", "replace"), self._at)
            self._at = line.at
            yield line


def run(arguments: argparse.Namespace) -> int:
    """Print the last lines, and with ``-f`` keep printing new ones."""
    cluster = open_cluster(arguments)
    layout = cluster.layout
    members = [named_member(cluster, arguments.name)] if arguments.name else list(layout.members)
    printer = LinePrinter(_pattern(arguments.grep), arguments.json)
    found: list[Line] = []
    readers = []
    for member in members:
        # With --grep, read the whole file: the last match may be far from the end.
        last = tail(layout.log(member), sys.maxsize if printer.pattern else max(0, arguments.lines))
        found += lines_of(member.name, last.lines)
        readers.append(LogFollower(member, layout.log(member), last.end))
    if printer.pattern is not None:
        found = [line for line in found if printer.pattern.search(line.text)]
    found = by_time(found)
    if arguments.lines > 0:
        for line in found[-arguments.lines :]:
            printer.show(line)
    while arguments.follow:
        for line in by_time([line for reader in readers for line in reader.read()]):
            printer.show(line)
        sys.stdout.flush()
        time.sleep(POLL_SECONDS)  # poll, because there is no portable notification that a file grew
    return Exit.OK


def by_time(lines: list[Line]) -> list[Line]:
    """Sort the lines of several members by time. A single log keeps its order, even if its clock jumped."""
    return sorted(lines, key=lambda line: line.at) if len({line.member for line in lines}) > 1 else lines


def lines_of(member: str, texts: Sequence[str]) -> Iterator[Line]:
    """Parse consecutive lines of one member's log."""
    at = ""
    for text in texts:
        line = parse(member, text, at)
        at = line.at
        yield line


def parse(member: str, text: str, before: str) -> Line:
    """Parse one line. ``before`` is the previous line's timestamp."""
    match = _LINE.fullmatch(text)
    return Line(match["time"] if match else before, member, text)


def _fields(line: Line) -> dict[str, str | None]:
    match = _LINE.fullmatch(line.text)
    if match is None:
        return {"member": line.member, "time": line.at or None, "level": None, "text": line.text}
    return {"member": line.member, "time": line.at, "level": match["level"], "text": match["text"]}


def _pattern(text: str | None) -> re.Pattern[str] | None:
    """Compile the ``--grep`` pattern. Raises ConfigError."""
    try:
        return None if text is None else re.compile(text)
    except re.error as error:
        raise ConfigError(f"--grep {text}: invalid regular expression: {error}") from error

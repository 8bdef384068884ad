"""``raftkv logs``: what members wrote, of one or of all in the order of time, and as it comes."""

import argparse
import json
import re
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv.cli.cluster.cluster import open_cluster
from raftkv.cli.exits import Exit
from raftkv.errors import ConfigError
from raftkv.lab.cluster.launcher import tail
from raftkv.lab.cluster.layout import MemberPlace

POLL_SECONDS = 0.2

_LINE = re.compile(r"(?P<time>\d{4}-\S+Z) (?P<level>\w+) +(?P<member>\S+): (?P<text>.*)")


class Line(NamedTuple):
    """A line of a member's log. ``at``: its time, of one without (a traceback's) that of the line before."""

    at: str
    member: str
    text: str


class Chosen(NamedTuple):
    """Which lines are wanted, and how they are printed."""

    pattern: re.Pattern[str] | None
    as_json: bool

    def show(self, line: Line) -> None:
        """Print a line if it is wanted."""
        if self.pattern is not None and not self.pattern.search(line.text):
            return
        print(json.dumps(_fields(line), ensure_ascii=False) if self.as_json else line.text)


class Reader:
    """Reads what is new in a member's log, which may begin anew when it has grown large."""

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
    """Print the last lines, and with ``-f`` those that follow."""
    layout = open_cluster(arguments).layout
    members = [layout.member(arguments.name)] if arguments.name else list(layout.members)
    chosen = Chosen(_pattern(arguments.grep), arguments.json)
    found: list[Line] = []
    readers = []
    for member in members:
        # What is searched is the whole log: the last match may be far up.
        last = tail(layout.log(member), sys.maxsize if chosen.pattern else max(0, arguments.lines))
        found += lines_of(member.name, last.lines)
        readers.append(Reader(member, layout.log(member), last.end))
    if chosen.pattern is not None:
        found = [line for line in found if chosen.pattern.search(line.text)]
    found = by_time(found)
    for line in found[-arguments.lines :] if arguments.lines > 0 else ():
        chosen.show(line)
    while arguments.follow:
        for line in by_time([line for reader in readers for line in reader.read()]):
            chosen.show(line)
        sys.stdout.flush()
        time.sleep(POLL_SECONDS)  # a file tells nobody that it has grown; `tail -f` asks as well
    return Exit.OK


def by_time(lines: list[Line]) -> list[Line]:
    """Return lines of several logs in the order of time; those of one as they are, whatever its clock."""
    return sorted(lines, key=lambda line: line.at) if len({line.member for line in lines}) > 1 else lines


def lines_of(member: str, texts: Sequence[str]) -> Iterator[Line]:
    """Yield lines of one log, in their order."""
    at = ""
    for text in texts:
        line = parse(member, text, at)
        at = line.at
        yield line


def parse(member: str, text: str, before: str) -> Line:
    """Return a line; ``before``: the time of the one before it."""
    match = _LINE.fullmatch(text)
    return Line(match["time"] if match else before, member, text)


def _fields(line: Line) -> dict[str, str | None]:
    match = _LINE.fullmatch(line.text)
    if match is None:
        return {"member": line.member, "time": line.at or None, "level": None, "text": line.text}
    return {"member": line.member, "time": line.at, "level": match["level"], "text": match["text"]}


def _pattern(text: str | None) -> re.Pattern[str] | None:
    """Return what to look for. Raises ConfigError."""
    try:
        return None if text is None else re.compile(text)
    except re.error as error:
        raise ConfigError(f"--grep {text}: this is no regular expression: {error}") from error

"""The table of ``raftkv log``: a row for each index, a column for each member, and notes below."""

import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby, zip_longest
from typing import NamedTuple

from rich.cells import cell_len, set_cell_size

from raftkv.cli.encoding import escape_controls
from raftkv.lab.cluster.raft_logs import MemberLog, leader_of

GAP = "  "
UNCOMMITTED = " ?"
SNAPSHOT = "(snapshot)"
INTERNAL = "(internal)"
UNKNOWN = "(unknown)"

INTERNAL_COMMANDS = frozenset({"PublishMember", "RecordStorage", "RaiseLevel", "GrantToken"})
"""Bookkeeping that no user has asked for. Consecutive entries of it share a row."""

MIN_COLUMN_WIDTH = 11
"""In a terminal that leaves a member less than this, the lines wrap."""


class Cell(NamedTuple):
    """One member's entry at one index. ``term`` is None if it has no entry there."""

    text: str = ""
    term: int | None = None
    is_uncommitted: bool = False
    narrow_lines: tuple[str, ...] = ()
    """Replacement for a text that is too wide, if cutting out its middle would mislead."""

    def lines(self, width: int | None = None) -> list[str]:
        """Return the lines of the cell, shortened so that they fit into ``width``. Most cells have one."""
        before = "" if self.term is None else f"t{self.term} "
        after = UNCOMMITTED if self.is_uncommitted else ""
        whole = f"{before}{self.text}{after}"
        if width is None or cell_len(whole) <= width:
            return [whole]
        first, *others = self.narrow_lines or [self.text]
        room = width - len(before)
        return [
            f"{before}{_shortened(first, room - len(after))}{after}",
            *(" " * len(before) + _shortened(other, room) for other in others),
        ]


class Row(NamedTuple):
    """The cells of one index, or of a range of indexes."""

    label: str
    cells: tuple[Cell, ...]


def format_logs(logs: Sequence[MemberLog], indexes: range, columns: int) -> list[str]:
    """Return the lines that show these indexes of the logs, for a terminal of this many columns."""
    rows = list(_rows(logs, indexes))
    label_width = max(map(len, ["INDEX", *(row.label for row in rows)]))
    titles = [f"{_source(log)} ({_state(log)})" for log in logs]
    needed = [
        max(map(cell_len, [title, *(row.cells[number].lines()[0] for row in rows)]))
        for number, title in enumerate(titles)
    ]
    widths = _share(columns - label_width - len(GAP) * len(logs), needed)

    def line(label: str, texts: Sequence[str]) -> str:
        padded = (text + " " * (width - cell_len(text)) for text, width in zip(texts, widths, strict=True))
        return GAP.join([label.ljust(label_width), *padded]).rstrip()

    if all(len(title) <= width for title, width in zip(titles, widths, strict=True)):
        lines = [line("INDEX", titles)]
    else:
        lines = [line("", [_source(log) for log in logs]), line("INDEX", [_state(log) for log in logs])]
    for row in rows:
        for label, *texts in zip_longest(
            [row.label], *map(Cell.lines, row.cells, widths, strict=True), fillvalue=""
        ):
            lines.append(line(label, texts))
    notes = [_legend(rows), *_findings(logs, indexes)]
    if len(logs) > 1 and any("…" in one for one in lines):
        notes.append("To see more of each entry, name one member.")
    for note in notes:
        lines += textwrap.wrap(escape_controls(note), columns)
    return lines


def _source(log: MemberLog) -> str:
    return f"{log.name} on disk" if log.on_disk else log.name


def _state(log: MemberLog) -> str:
    return log.on_disk or log.role or "refused"


def _rows(logs: Sequence[MemberLog], indexes: range) -> Iterator[Row]:
    """Yield a row for each index. Equal rows become one if they have only snapshots and bookkeeping."""
    oldest = min(log.first_index for log in logs if not log.problem)
    if oldest > max(1, indexes.start - 1):
        yield Row(_label(1, oldest - 1), tuple(Cell(UNKNOWN if log.problem else SNAPSHOT) for log in logs))
    names = _published_names(logs)
    remaining = range(max(oldest, indexes.start), indexes.stop)
    for cells, group in groupby(remaining, lambda index: tuple(_cell(log, index, names) for log in logs)):
        equal = list(group)
        if all(cell.text in ("", SNAPSHOT, INTERNAL, UNKNOWN) for cell in cells):
            yield Row(_label(equal[0], equal[-1]), cells)
        else:
            yield from (Row(str(index), cells) for index in equal)


def _label(first: int, last: int) -> str:
    return str(first) if first == last else f"{first}-{last}"


def _published_names(logs: Sequence[MemberLog]) -> dict[str, str]:
    """Return the members' names in these entries, by id. The cluster forgets the name of a removed member."""
    names = {}
    for log in logs:
        for entry in log.entries.values():
            match entry:
                case {
                    "command": "PublishMember",
                    "request_id": {"member": member},
                    "request": {"name": name},
                }:
                    names[member] = escape_controls(name)
    return names


def _cell(log: MemberLog, index: int, names: Mapping[str, str]) -> Cell:
    if log.problem:
        return Cell(UNKNOWN)
    entry = log.entries.get(index)
    if entry is None:
        return Cell(SNAPSHOT if index < log.first_index else "")
    text = escape_controls(entry.get("text") or entry["kind"])  # a no-op has no text
    if entry.get("command") in INTERNAL_COMMANDS:
        text = INTERNAL
    elif text.rstrip().endswith("?"):  # a value must not look like the mark
        text = f'"{text}"'
    narrow_lines: tuple[str, ...] = ()
    if entry["kind"] == "configuration":
        text = text.partition(", removed ")[0]  # a current member may have the name of a removed one
        text = re.sub(r"\w+", lambda word: names.get(word[0], word[0]), text)
        narrow_lines = (text.partition(": ")[0],)  # the change, without the resulting configuration
    elif entry.get("command") == "TxnRequest":
        narrow_lines = tuple(re.split("; (?=else: )", text))
    return Cell(text, entry["term"], not entry["committed"], narrow_lines)


def _share(room: int, needed: Sequence[int]) -> list[int]:
    """Return the widths of the columns: the widest ones shrink until all fit into ``room``."""
    limit = max(needed)
    while limit > MIN_COLUMN_WIDTH and sum(min(width, limit) for width in needed) > room:
        limit -= 1
    return [min(width, limit) for width in needed]


def _shortened(text: str, width: int) -> str:
    """Cut out the middle of a text. Its end, which has the value, usually tells two writes apart."""
    if cell_len(text) <= width:
        return text
    start = set_cell_size(text, width // 2).rstrip()
    end = set_cell_size(text[::-1], width - cell_len(start) - 1)[::-1]
    return f"{start}…{end.lstrip()}"


def _legend(rows: Sequence[Row]) -> str:
    cells = [cell for row in rows for cell in row.cells if cell.term is not None]
    parts = [f"t{cells[-1].term}: term {cells[-1].term}."] if cells else []
    if any(cell.text == INTERNAL for cell in cells):
        parts.append(f"{INTERNAL}: the members' bookkeeping.")
    if any(cell.is_uncommitted for cell in cells):
        parts.append("?: not known to be committed.")
    return " ".join(parts)


def _may_hide_commit(log: MemberLog, leader: MemberLog | None) -> bool:
    """Return whether a log from disk has an entry with a ? that the leader's log does not contradict."""
    end = (leader and log.first_difference(leader)) or log.last_index + 1
    return bool(log.on_disk) and any(log.commit_index < index < end for index in log.entries)


def _findings(logs: Sequence[MemberLog], indexes: range) -> Iterator[str]:
    leader = leader_of(logs)
    if any(_may_hide_commit(log, leader) for log in logs):
        yield "The commit index on a disk lags, so an entry with a ? there may be committed."
    for log in logs:
        if log.problem:
            yield f"{log.name}: {log.problem}"
            continue
        if log.role == "leader" and log is not leader:
            yield f"{log.name} still claims to lead, in term {log.term}."
        if leader and (index := log.first_difference(leader)):
            yield f"{log.name} differs from the leader from index {index}."
        if log.last_index < indexes.start:
            yield f"The log of {log.name} ends at index {log.last_index}."
    if snapshots := [f"{log.name} up to index {log.snapshot_index}" for log in logs if log.snapshot_index]:
        yield f"Snapshots: {', '.join(snapshots)}."
    if any(0 < log.first_index < indexes.start for log in logs):
        yield f"For the entries before index {indexes.start}, raise -n."

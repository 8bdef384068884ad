"""The lines of messages.jsonl: the messages, the faults and the nodes' stderr, on one clock."""

import json
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from operator import itemgetter
from typing import Any

from raftkv.lab.chaos.record import Record

MAX_MESSAGE_BYTES, MAX_STDERR_BYTES = 48 << 20, 16 << 20
"""The file's room for messages and for stderr. The oldest lines make room for new ones."""

MAX_ITEM_BYTES = 64 << 10
"""Of a longer message, only the start is kept. A longer line of stderr is split."""

MESSAGE_OVERHEAD_BYTES, STDERR_OVERHEAD_BYTES = 300, 120
"""The most that a line adds to its message or its text."""


@dataclass(slots=True)
class Traced:
    """A message. ``ended`` is when it arrived or, if ``lost`` gives a reason, was lost."""

    sender: str
    dest: str
    kind: str
    start_of_line: bytes
    sent: float
    ended: float | None = None
    lost: str = ""
    is_repeat: bool = False


class _Newest[T]:
    """The newest items whose sizes add up to at most ``room``, each with its time."""

    def __init__(self, room: int) -> None:
        self.items = deque[tuple[float, int, T]]()
        self.dropped_until: float | None = None
        self._room = room

    def add(self, time: float, size: int, item: T) -> None:
        self.items.append((time, size, item))
        self._room -= size
        while self._room < 0:
            self.dropped_until, freed, _ = self.items.popleft()
            self._room += freed


class Journal:
    """The latest output of a network's nodes and clients. Times are the network's ``uptime``."""

    def __init__(self) -> None:
        self._messages = _Newest[tuple[Traced, bytes]](MAX_MESSAGE_BYTES)
        self._stderr = _Newest[tuple[str, str]](MAX_STDERR_BYTES)
        self._unfinished: dict[str, tuple[float, bytes]] = {}  # each node's last line of stderr

    def add_message(self, time: float, traced: Traced, line: bytes) -> None:
        """Keep a message, whose fate may be decided later. ``line`` is valid JSON."""
        if len(line) > MAX_ITEM_BYTES:
            start = traced.start_of_line.decode(errors="replace")
            line = json.dumps({"bytes": len(line), "start": start}).encode()
        self._messages.add(time, len(line) + MESSAGE_OVERHEAD_BYTES, (traced, line))

    def add_stderr(self, time: float, node: str, data: bytes) -> None:
        """Keep a piece of a node's stderr."""
        _, start = self._unfinished.pop(node, (time, b""))
        lines, newline, rest = (start + data).rpartition(b"\n")
        if newline:
            self._add_lines(time, node, lines)
        if rest:
            self._unfinished[node] = time, rest
        if len(rest) > MAX_ITEM_BYTES:
            self.end_line(node)

    def end_line(self, node: str) -> None:
        """Keep a node's unfinished line of stderr as it is."""
        if node in self._unfinished:
            time, line = self._unfinished.pop(node)
            self._add_lines(time, node, line)

    def _add_lines(self, time: float, node: str, lines: bytes) -> None:
        text = lines.decode(errors="replace")
        size = len(json.dumps(text)) + STDERR_OVERHEAD_BYTES * (text.count("\n") + 1)
        self._stderr.add(time, size, (node, text))

    def text(self, record: Record, zero: float) -> str:
        """Return the file, with a run's faults and steps. The run's clock started at the uptime ``zero``."""
        lines = sorted([*self._output(zero), *_faults(record)], key=itemgetter(0))
        return "".join(f"{line}\n" for _, line in lines)

    def _output(self, zero: float) -> Iterator[tuple[float, str]]:
        for what, kept in (("messages", self._messages), ("stderr", self._stderr)):
            if kept.dropped_until is not None:
                yield _line(kept.dropped_until - zero, "omitted", {"earlier": what})
        for time, _, (node, text) in self._stderr.items:
            for line in text.split("\n"):
                yield _line(time - zero, "stderr", {"node": node, "text": line.removesuffix("\r")})
        for time, _, (traced, message) in self._messages.items:
            fields: dict[str, Any] = {"from": traced.sender, "to": traced.dest}
            if traced.is_repeat:
                fields["repeated"] = True
            if traced.lost:
                fields["lost"] = traced.lost
            elif traced.ended is not None:
                fields["arrived"] = round(time - zero + max(0.0, traced.ended - traced.sent), 6)
            sent, head = _line(time - zero, "message", fields)
            body = message.decode().replace("\r", " ")  # JSON has one only between its tokens
            yield sent, f'{head.removesuffix("}")}, "message": {body}}}'


def _faults(record: Record) -> Iterator[tuple[float, str]]:
    for step in record.facts.get("steps", ()):
        yield _line(step["begun"], "step", {"name": step["name"]})
    for fault in record.faults:
        for time, event in ((fault.begun, "fault-start"), (fault.ended, "fault-stop")):
            yield _line(time, event, {"kind": fault.kind, "detail": fault.detail})


def _line(time: float, event: str, fields: dict[str, Any]) -> tuple[float, str]:
    return time, json.dumps({"time": round(time, 6), "event": event, **fields})

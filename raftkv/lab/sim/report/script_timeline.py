"""Timelines of ``rafttest`` scripts, for the core-only schedules of a campaign and for the course."""

from collections import defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from raftkv.lab.invariants.ledger import Started, Step
from raftkv.lab.rafttest.cluster import Group, Link, Tracer
from raftkv.lab.sim.report.timeline import Timeline
from raftkv.lab.sim.scenario import member_name
from raftkv.raft import Entry, EntryKind, Message
from raftkv.server.api.debug.format import entry_row
from raftkv.trace import Event
from raftkv.viewer import Document

COMMAND_SECONDS, STEP_SECONDS = 0.006, 0.002
"""Spacing on the time axis between commands, and between the steps of one. Scripts have no real clock."""


MAX_LABEL_BYTES = 12
"""A longer command is labelled with its first character only."""


class ScriptTimeline(Tracer):
    """Records a test cluster as a timeline with chapters. ``now`` is its position on the time axis."""

    def __init__(self, group: Group) -> None:
        self.timeline = Timeline(_entry_row)
        self.now = 0.0
        self.chapters: list[dict[str, Any]] = []
        self._group = group
        self._cut: set[Link] = set()
        self._numbers: defaultdict[Message, deque[int]] = defaultdict(deque)
        for node, member in group.members.items():
            self.stepped(Step(node, None, Started(member.disk.hard_state, ()), member.status, (), ()))
        group.tracer = self

    @contextmanager
    def command(self) -> Iterator[None]:
        """Wrap one command of the script, and record the links that it cuts or heals."""
        self.now = begun = self.now + COMMAND_SECONDS
        try:
            yield
        finally:
            for link in sorted(self._group.cut - self._cut):
                self.timeline.cut(begun, link)
            for link in sorted(self._cut - self._group.cut):
                self.timeline.link_restored(begun, link)
            self._cut = set(self._group.cut)

    def end_chapter(self, text: str) -> None:
        """End a chapter, which covers the commands since the previous one."""
        self.chapters.append({"step": self.timeline.noted(self._next(), "", text), "text": text})

    def document(self, title: str, facts: list[list[str]], failure: dict[str, Any] | None) -> Document:
        """Return the document for ``raftkv.viewer``."""
        found = self.timeline.drawn(title, facts, self.now + COMMAND_SECONDS, failure)
        return found | {"chapters": self.chapters, "checked": failure is not None}

    def _next(self) -> float:
        self.now += STEP_SECONDS
        return self.now

    def stepped(self, step: Step) -> None:
        """See ``Tracer``."""
        if isinstance(step.event, Started):
            self.timeline.started(self._next(), member_name(step.node_id))
        self.timeline.stepped(self._next(), step)

    def happened(self, node: int, event: Event) -> None:
        """See ``Tracer``."""
        self.timeline.happened(self.now, member_name(node), event)

    def sent(self, message: Message) -> None:
        """See ``Tracer``."""
        self._numbers[message].append(self.timeline.sent(self.now, message))

    def arrived(self, message: Message) -> None:
        """See ``Tracer``."""
        self.timeline.arrived(self._next(), self._numbers[message].popleft())
        self.now -= STEP_SECONDS  # the receiver handles it at the same instant

    def lost(self, message: Message, why: str) -> None:
        """See ``Tracer``."""
        self.timeline.lost(self._next(), self._numbers[message].popleft(), why)

    def crashed(self, node: int) -> None:
        """See ``Tracer``."""
        self.timeline.crashed(self._next(), member_name(node), "")


def _entry_row(entry: Entry) -> list[Any]:
    """Format an entry. A script's commands are plain text, and those made by ``set`` have no content."""
    if entry.kind != EntryKind.COMMAND:
        return entry_row(entry, member_name)
    data = b"" if entry.data == b"%d.%d" % (entry.index, entry.term) else entry.data
    text = (data if len(data) <= MAX_LABEL_BYTES else data[:1]).decode(errors="replace")
    return [entry.index, entry.term, "command", text]

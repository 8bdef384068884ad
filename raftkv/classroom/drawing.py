"""Viewer documents of scripted runs, such as a student's failing run and the reference run beside it."""

import re
from collections import defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from io import StringIO
from typing import Any

from raftkv.classroom.answer import Answer, no_endless_call
from raftkv.classroom.card import Card
from raftkv.classroom.claims import CONTRACT, cite
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercise import Lesson
from raftkv.classroom.script import EXPECT
from raftkv.classroom.script_check import checks_of
from raftkv.lab.invariants.ledger import Started, Step
from raftkv.lab.rafttest.cluster import Group, Impossible, Link, Tracer
from raftkv.lab.sim.scenario import member_name
from raftkv.lab.sim.timeline import Timeline
from raftkv.raft import Entry, EntryKind, Message
from raftkv.server.api.debug.format import entry_row
from raftkv.trace import Event
from raftkv.viewer import Document
from raftkv.viewer.text import failure_logs, states_after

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


def drawings(lesson: Lesson, answer: Answer, card: Card) -> tuple[Document, ...]:
    """Return timelines of the student's run and the reference run, as documents for ``raftkv.viewer``.

    Both mark the step where the runs diverge. The result is empty if the report is not about a cluster.
    """
    found = [check for check in checks_of(lesson).values() if isinstance(check, CoreRules)]
    if not found or len(card.steps) < 2 or not card.steps[0].command.startswith("cluster "):
        return ()
    check, code = found[0], found[0].code_of(answer)
    assert not isinstance(code, Card), "the answer loaded, since the report has steps"
    with no_endless_call(answer.path), redirect_stdout(StringIO()):  # the report already has what it prints
        yours = _record(check, code, card)
    own = _record(check, check.own, card).document("reference implementation", [], None)
    failure = {"step": yours.chapters[-1]["step"], "check": card.claim.name, "rule": card.claim.text}
    failure |= {"source": cite(card.claim.section), "detail": card.detail, "place": card.place}
    document = yours.document("your code", [], failure)
    member = re.match(r"n\d+(?=: )", card.detail)
    failure |= yours.timeline.locate(member[0], card.detail) if member else _first_difference(document, own)
    return document, own


def with_logs(lesson: Lesson, answer: Answer, card: Card) -> Card:
    """Return the report with the logs at its failure, if it is about a cluster and a property of Raft."""
    drawn = () if card.claim.section == CONTRACT else drawings(lesson, answer, card)
    return card._replace(logs=tuple(failure_logs(drawn[0]))) if drawn else card


def _record(check: CoreRules, code: Any, card: Card) -> ScriptTimeline:
    """Replay a report's script, with one chapter for each of its steps."""
    stage = check.stage(code, card.steps[0].command, silent=True)
    timeline = ScriptTimeline(stage.schedule.group)
    timeline.end_chapter(card.steps[0].command)
    for step in card.steps[1:]:
        with timeline.command():
            succeeded = _run_command(stage, step.command)
        timeline.end_chapter(step.command + (": from here on the two runs differ" if step.instead else ""))
        if not succeeded:
            break
    return timeline


def _first_difference(yours: Document, own: Document) -> dict[str, int]:
    """Locate the first entry whose term or commitment differs between the ends of two runs, if any."""
    ends = (states_after(one, len(one["steps"])) for one in (yours, own))
    for lane, (mine, right) in enumerate(zip(*ends, strict=False)):
        for index in range(max(mine["first"], right["first"]), max(mine["last"], right["last"]) + 1):
            if len({(one["terms"].get(index), index <= one["commit"]) for one in (mine, right)}) > 1:
                return {"lane": lane, "index": index}
    return {}


def _run_command(stage: CoreStage, command: str) -> bool:
    """Run one command of a report and return whether it succeeded. The report already has the error."""
    if command.startswith(EXPECT):
        return True
    try:
        stage.do(command)
    except Impossible:
        return True
    except KeyboardInterrupt:
        raise
    except BaseException:  # noqa: BLE001 (student code can raise anything, even SystemExit)
        return False
    return True

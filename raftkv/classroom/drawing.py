"""Timelines of a failing run, with its messages and logs, for the student's core and the reference."""

from collections import defaultdict, deque
from typing import Any

from raftkv.classroom.answer import Answer, no_endless_call
from raftkv.classroom.card import Card
from raftkv.classroom.claims import cite
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercise import Lesson
from raftkv.classroom.script import EXPECT
from raftkv.classroom.script_check import checks_of
from raftkv.lab.invariants.ledger import Started, Step
from raftkv.lab.rafttest.cluster import Impossible, Tracer
from raftkv.lab.sim.scenario import member_name
from raftkv.lab.sim.timeline import Timeline
from raftkv.raft import Message
from raftkv.trace import Event
from raftkv.viewer import Document

COMMAND_SECONDS, STEP_SECONDS = 0.03, 0.002
"""Spacing on the time axis between commands, and between the steps of one. Scripts have no real clock."""


class _DrawingTape(Tracer):
    """Adds the events of a run to a timeline. ``now`` is the current position on its time axis."""

    def __init__(self) -> None:
        self.picture = Timeline()
        self.now = 0.0
        self._numbers: defaultdict[Message, deque[int]] = defaultdict(deque)

    def _next(self) -> float:
        self.now += STEP_SECONDS
        return self.now

    def stepped(self, step: Step) -> None:
        if isinstance(step.event, Started):
            self.picture.started(self._next(), member_name(step.node_id))
        self.picture.stepped(self._next(), step)

    def happened(self, node: int, event: Event) -> None:
        self.picture.happened(self.now, member_name(node), event)

    def sent(self, message: Message) -> None:
        self._numbers[message].append(self.picture.sent(self.now, message))

    def arrived(self, message: Message) -> None:
        self.picture.arrived(self._next(), self._numbers[message].popleft())
        self.now -= STEP_SECONDS  # the receiver handles it at the same instant

    def lost(self, message: Message, why: str) -> None:
        self.picture.lost(self._next(), self._numbers[message].popleft(), why)

    def crashed(self, node: int) -> None:
        self.picture.crashed(self._next(), member_name(node), "")


def drawings(lesson: Lesson, answer: Answer, card: Card) -> tuple[Document, ...]:
    """Return timelines of the student's run and the reference run, as documents for ``raftkv.viewer``.

    Both mark the step where the runs diverge. The result is empty if the report is not about a cluster.
    """
    found = [check for check in checks_of(lesson).values() if isinstance(check, CoreRules)]
    if not found or not card.steps or not card.steps[0].command.startswith("cluster "):
        return ()
    check, code = found[0], found[0].code_of(answer)
    assert not isinstance(code, Card), "the answer loaded, since the report has steps"
    with no_endless_call(answer.path):
        yours = _draw(check, code, card, "your code", failed=True)
    return yours, _draw(check, check.own, card, "reference implementation", failed=False)


def _draw(check: CoreRules, code: Any, card: Card, title: str, *, failed: bool) -> Document:
    tape = _DrawingTape()
    stage = check.stage(code, card.steps[0].command, silent=True)
    group = stage.schedule.group
    for node, member in group.members.items():
        tape.stepped(Step(node, None, Started(member.disk.hard_state, ()), member.status, (), ()))
    group.tracer = tape
    for number, step in enumerate(card.steps[1:], 1):
        tape.now = max(tape.now, number * COMMAND_SECONDS)
        if step.instead:
            tape.picture.noted(tape.now, "", f"{step.command}: from here on the two runs differ")
        if not _run_command(stage, step.command):
            break
    failure = None
    if failed:
        last = tape.picture.noted(tape.now, "", card.detail)
        failure = {"step": last, "check": card.claim.name, "rule": card.claim.text}
        failure |= {"source": cite(card.claim.section), "detail": card.detail}
    facts = [["steps", str(len(card.steps))]]
    return tape.picture.drawn(title, facts, tape.now + COMMAND_SECONDS, failure) | {"checked": failed}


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

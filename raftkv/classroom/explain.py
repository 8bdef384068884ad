"""Builds a failure report by replaying the script on the student's code and on the reference."""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import redirect_stdout
from io import StringIO
from itertools import groupby
from pathlib import Path

from raftkv.classroom.answer import CallTracer, CodeLine, NotReturned, ReturnedNone
from raftkv.classroom.blame import Blame, field_of
from raftkv.classroom.card import Card, CardStep, Line
from raftkv.classroom.claims import CONTRACT, PURE
from raftkv.classroom.script import Failure, Stage, play
from raftkv.classroom.spec.states import common_prefix
from raftkv.lab.rafttest.describe import MessageLine, RoutineLine
from raftkv.lab.rafttest.shrink import Script

MakeStage = Callable[[str], Stage]

PLAINER = (
    (re.compile(r", for the leader|(?<=:\d) \d+\.\d+|(?<=:\d\d) \d+\.\d+| of nobody"), ""),
    (re.compile(r"\bmember(?=s?\b)"), "server"),
    (re.compile(r", durable (\d+), commit (\d+)"), r", fsynced up to \1, commitIndex \2"),
)
"""Replacements in the output of scripts, which leave out what only the harness needs."""


def card_of(failure: Failure, yours: MakeStage, own_code: MakeStage, answer: Path, origin: str) -> Card:
    """Build the report for a failure, with the student's calls and the step where the runs diverge."""
    steps, places = _steps(failure.script, yours, CallTracer(answer, strict=failure.claim == PURE), answer)
    reference_steps, _ = _steps(failure.script, own_code, CallTracer(answer), answer)
    diverges = _first_divergence(steps, reference_steps)
    place_of_divergence = ""
    if diverges is not None:
        steps[diverges] = steps[diverges]._replace(
            instead=_difference(steps[diverges], reference_steps[diverges])
        )
        place_of_divergence = places[diverges]
    place = (  # the most precise one that is known
        failure.place
        or _assignment(failure, yours, answer)
        or place_of_divergence
        or _last(places)
        or answer.name
    )
    detail = plainer(failure.detail)
    expected = plainer(failure.expected)
    return Card(failure.claim, detail, place, with_cause(steps, failure), origin, expected=expected)


def plainer(line: str) -> str:
    """Apply ``PLAINER`` to a line."""
    for pattern, replacement in PLAINER:
        line = pattern.sub(replacement, line)
    return line


def _assignment(failure: Failure, yours: MakeStage, answer: Path) -> str:
    """Return the line that last changed the value which an invariant is about, in the failing step, or ""."""
    if not (field := failure.field or field_of(failure.claim.name)):
        return ""
    blame = Blame(answer, field, node_id=failure.node_id)
    places: list[str] = []

    def on_command(command: str, lines: list[str]) -> None:
        places.append(blame.place)
        blame.place = ""

    with blame, redirect_stdout(StringIO()):
        play(yours, failure.script, answer, on_command=on_command)
    return places[-1]


def with_cause(steps: list[CardStep], failure: Failure) -> tuple[CardStep, ...]:
    """Return the steps, adding the error to the last one if the student's code aborted there."""
    # ``CONTRACT`` marks a failure of the code itself, such as an exception, and not of a rule of Raft.
    if failure.claim.section != CONTRACT or not failure.place or not steps:
        return tuple(steps)
    *before, last = steps
    lines = (line for line in last.lines if not line.is_abort)
    # The error takes the place of the line that only says that the call did not return.
    cause = Line(f"{failure.place}: {failure.detail}", is_code=True)
    return (*before, last._replace(lines=(*lines, cause)))


def _steps(
    script: Script, make: MakeStage, watch: CallTracer, answer: Path
) -> tuple[list[CardStep], list[str]]:
    """Replay a script. Return each step's output, and where the student's code last returned in it."""
    steps: list[CardStep] = []
    places: list[str] = []
    printed = StringIO()

    def on_command(command: str, lines: list[str]) -> None:
        """Store a finished command as a step, with its events and prints, and reset for the next."""
        events = _events_of(line for line in lines if not isinstance(line, RoutineLine))
        prints = [Line(f"printed: {line}", is_code=True) for line in printed.getvalue().splitlines()]
        steps.append(CardStep(command, (*events, *prints)))
        places.append(_last([line.place for line in lines if isinstance(line, CodeLine)]))
        printed.seek(0)
        printed.truncate()

    with watch, redirect_stdout(printed):
        play(make, script, answer, on_command=on_command, watch=watch)
    return steps, places


def _events_of(lines: Iterable[str]) -> Iterator[Line]:
    """Yield the output lines, collapsing consecutive identical calls into one line with a count."""
    for line, same in groupby(lines):
        count = len(list(same))
        if isinstance(line, ReturnedNone):
            continue
        if isinstance(line, CodeLine):
            text = str(line) if count == 1 else f"{line}, {count} times"
            yield Line(text, is_code=True, is_abort=isinstance(line, NotReturned))
        else:
            yield from [Line(plainer(line), is_message=isinstance(line, MessageLine))] * count


def _last(places: list[str]) -> str:
    return next(filter(None, reversed(places)), "")


def _events(step: CardStep) -> tuple[Line, ...]:
    return tuple(line for line in step.lines if not line.is_code)


def _difference(step: CardStep, reference_step: CardStep) -> tuple[str, ...]:
    """Describe briefly how the reference differs in the step where the runs diverge.

    After the events that both runs share, show the reference's next two if the student's run lacks the first
    of them. Show the student's next event instead if none is lacking, or if only a message is lacking and the
    student's event never occurs in the reference.
    """
    student, reference = _events(step), _events(reference_step)
    same = common_prefix(student, reference)
    student_rest, reference_rest = student[same:], reference[same:]
    if reference_rest and reference_rest[0] not in student_rest:  # the student's run lacks an event
        has_extra_event = bool(student_rest) and student_rest[0] not in reference
        lacks_only_a_message = reference_rest[0].is_message  # which says less than the extra event
        if not (has_extra_event and lacks_only_a_message):
            return tuple(line.text for line in reference_rest[:2])
    return (f"this does not happen: {student_rest[0].text}",)  # the other events may occur in both runs


def _first_divergence(steps: list[CardStep], own: list[CardStep]) -> int | None:
    """Return the index of the first step whose events differ, or None."""
    for position, (step, reference_step) in enumerate(zip(steps, own, strict=False)):
        if _events(step) != _events(reference_step):
            return position
    return None

"""The failure report (``Card``) that a student sees for a wrong answer.

A report says what was expected and what happened, names the violated property with its section in the paper
and the thesis, and points at the student's line. Then it shows the smallest state in which the answer is
wrong, a run of a cluster, or both. It is plain data. ``text`` renders it for a terminal and
``raftkv.classroom.page`` as HTML.
"""

import re
import textwrap
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftkv.classroom.claims import NO_VERDICT, REASONS, Claim, cite

MAX_LINES = 38
"""Length of a report in a terminal. The steps of a longer one are folded, the earliest first."""

LAST_STEP_LINES = 4
"""Lines of the last step that are never folded."""

WIDTH = 110


class Line(NamedTuple):
    """One event within a step.

    ``is_code`` marks a call into the student's file; the text has its location.
    """

    text: str
    is_code: bool = False


class CardStep(NamedTuple):
    """One command of the failing script, with its output.

    ``instead`` is what the reference implementation does differently. It is set only on the first step where
    the two diverge, because afterwards they are in different states.
    """

    command: str
    lines: tuple[Line, ...]
    instead: tuple[str, ...] = ()


class Progress(NamedTuple):
    """How many cases of one method or stage an answer has passed. ``ran`` is false if none was tried."""

    name: str
    passed: int
    total: int
    ran: bool = True


class Card(NamedTuple):
    """A failure report. ``detail`` is what happened.

    ``place`` is the location to inspect first: ``file.py:12 name``, ``file.py name`` if the line is unknown,
    or empty.
    """

    claim: Claim
    detail: str
    place: str = ""
    steps: tuple[CardStep, ...] = ()
    origin: str = ""
    """How the steps were found: the name of a case, or a seed and how far its script was shrunk."""
    logs: tuple[str, ...] = ()
    """Lines that draw the members' logs at the end of the steps, if they are about a cluster."""
    expected: str = ""
    """The expected result, if that is more specific than the property."""
    state: tuple[str, ...] = ()
    """Lines that describe the smallest state in which the answer is wrong."""
    harm: "Card | None" = None
    """For a report with a state and steps: what the steps violate."""
    progress: tuple[Progress, ...] = ()

    @property
    def line(self) -> int | None:
        """The number of the line to look at, if it is known."""
        found = re.match(r".*\.py:(\d+)", self.place)
        return int(found[1]) if found else None

    @property
    def method(self) -> str:
        """The name of the function to look at, or ""."""
        found = re.search(r"\.py(?::\d+)? (\w+)$", self.place)
        return found[1] if found else ""


def text(card: Card) -> str:
    """Render a report for a terminal, in about ``MAX_LINES`` lines at most."""
    head, tail = list(_head(card)), list(_tail(card))
    return "\n".join([*head, *_folded(card.steps, MAX_LINES - len(head) - len(tail)), *tail]) + "\n"


def parts_of(card: Card) -> list[str]:
    """Render a whole report in parts: the head, each step, and the end."""
    parts = [_head(card), *(_step_lines(*one) for one in enumerate(card.steps, 1)), _tail(card)]
    return [part for part in map("\n".join, parts) if part]


def summary(progress: Sequence[Progress]) -> str:
    """Say how many cases passed, in all and for each method or stage."""

    def count(one: Progress) -> str:
        if not one.ran:
            return "not run yet"
        return "done" if one.passed == one.total else f"{one.passed:,} of {one.total:,}"

    passed, total = sum(one.passed for one in progress), sum(one.total for one in progress)
    if passed == total:
        return f"Passed all {total:,} cases: {', '.join(f'{one.name} {one.total:,}' for one in progress)}."
    return (
        f"Passed {passed:,} of {total:,} cases: {', '.join(f'{one.name} {count(one)}' for one in progress)}."
    )


def _head(card: Card) -> Iterator[str]:
    if card.claim == NO_VERDICT:
        yield "NO VERDICT  the check could not finish"
        yield from (f"  {line}" for line in (card.detail, *REASONS[NO_VERDICT.name].splitlines()))
    else:
        yield f"WRONG  {card.claim.name}  ({cite(card.claim.section)})"
        yield f"  Expected: {card.expected or card.claim.text}"
        yield f"  Got:      {card.detail}"
        if card.expected:
            yield f"  Rule:     {card.claim.text}"
        if card.place:
            yield f"  Look at {card.place}."
    if card.state:
        yield from ("", "  The smallest case that fails:", *(f"    {line}" for line in card.state))
    if card.steps:
        yield ""
    if card.harm is not None:
        yield f"  The harm in a cluster ({card.harm.claim.name}): {card.harm.detail}"


def _tail(card: Card) -> Iterator[str]:
    if card.steps:
        yield "     ^ the check fails here" + f" ({card.origin})" * bool(card.origin)
        yield from (f"  {line}" for line in card.logs)
    elif card.origin:
        yield f"  ({card.origin})"
    if card.progress:
        yield ""
        yield from textwrap.wrap(summary(card.progress), WIDTH, initial_indent="  ", subsequent_indent="    ")


def _step_lines(number: int, step: CardStep) -> Iterator[str]:
    yield f"  {number:2} {step.command}"
    yield from (f"       {'> ' if line.is_code else ''}{line.text}" for line in step.lines)
    if step.instead:
        yield "     the reference implementation differs here:"
        yield from (f"       | {line}" for line in step.instead)


def _folded(steps: Sequence[CardStep], room: int) -> list[str]:
    """Render the steps in ``room`` lines if possible, by listing only the commands of the earliest."""
    lines: list[str] = []
    for count in range(len(steps)):
        commands = "; ".join(step.command for step in steps[:count])
        indent = f"  {f'1-{count}' if count > 1 else ' 1'} "
        lines = textwrap.wrap(commands, WIDTH, initial_indent=indent, subsequent_indent=" " * len(indent))
        start = len(lines)
        lines += (line for one in enumerate(steps[count:], count + 1) for line in _step_lines(*one))
        if len(lines) <= room:
            return lines
        if count == len(steps) - 1:
            events = steps[-1].lines
            keep = max(LAST_STEP_LINES, len(events) - (len(lines) - room) - 1)
            if len(events) > keep + 1:
                lines[start + 1 : start + 1 + len(events) - keep] = [
                    f"       ... {len(events) - keep} more lines"
                ]
    return lines

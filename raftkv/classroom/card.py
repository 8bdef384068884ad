"""The failure report (``Card``) that a student sees for a wrong answer.

A report says what was expected and what happened, names the violated property with its section in the paper
and the thesis, and points at the student's line. Then it shows the smallest case: a state in which the answer
is wrong, or else a short run. ``text`` ends there. The harm that a wrong state does in a cluster, and the
counts of cases, are only in ``parts_of`` (``learn step``) and in ``raftkv.classroom.page`` (``learn show``).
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

    ``is_code`` marks a call into the student's file; the text has its location. ``is_abort`` marks such a
    call that did not return, and ``is_message`` a message between servers.
    """

    text: str
    is_code: bool = False
    is_abort: bool = False
    is_message: bool = False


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
    harm: Card | None = None
    """For a report with a state and steps: what the steps violate."""
    progress: tuple[Progress, ...] = ()
    seed: int | None = None
    """The seed of the random script that failed, if one did. A check that starts from it fails again."""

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
    """Render what a student needs to act on a report, in about ``MAX_LINES`` lines at most."""
    lines = list(_head(card))
    if card.steps and not card.state:
        end = ["     ^ the check fails here", *(f"  {line}" for line in card.logs)]
        lines.append("")
        lines += _folded(card.steps, room=MAX_LINES - len(lines) - len(end))
        lines += end
    return "\n".join(lines) + "\n"


def parts_of(card: Card) -> list[str]:
    """Render a whole report in parts: the head, each step, and the end."""
    head = list(_head(card))
    if card.steps:
        head.append("")
    if card.harm is not None:
        head.append(f"  The harm in a cluster ({card.harm.claim.name}): {card.harm.detail}")
        if card.harm.expected:
            head.append(f"  Expected there: {card.harm.expected}")
    steps = [_step_lines(number, step) for number, step in enumerate(card.steps, 1)]
    parts = ["\n".join(lines) for lines in (head, *steps, _tail(card))]
    return [part for part in parts if part]


def summary(progress: Sequence[Progress]) -> str:
    """Say how many cases passed, in all and for each method or stage that the check has reached."""
    reached = [part for part in progress if part.ran]
    passed = sum(part.passed for part in progress)
    total = sum(part.total for part in progress)
    if passed == total:
        return f"Passed all {total:,} cases: {', '.join(f'{part.name} {part.total:,}' for part in progress)}."
    counts = [
        f"{part.name} done" if part.passed == part.total else f"{part.name} {part.passed:,} of {part.total:,}"
        for part in reached
    ]
    return f"Passed {passed:,} of {sum(part.total for part in reached):,} cases so far: {', '.join(counts)}."


def _head(card: Card) -> Iterator[str]:
    """Yield the verdict, the place to look at, and the failing state if there is one."""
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


def _tail(card: Card) -> Iterator[str]:
    """Yield what follows the steps: the logs, how the run was found, and the count of cases."""
    if card.steps:
        yield "     ^ the check fails here"
        yield from (f"  {line}" for line in card.logs)
    if card.origin:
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
    for folded_count in range(len(steps)):
        lines = _commands_only(steps[:folded_count])
        for number, step in enumerate(steps[folded_count:], folded_count + 1):
            lines += _step_lines(number, step)
        if len(lines) <= room:
            return lines

    # Even the last step alone is too long, so a note replaces its first events.
    earlier = _commands_only(steps[:-1])
    heading, *details = _step_lines(len(steps), steps[-1])
    excess = len([*earlier, heading, *details]) - room
    hidden = min(excess + 1, len(steps[-1].lines) - LAST_STEP_LINES)  # the note itself takes a line
    if hidden > 1:
        details[:hidden] = [f"       ... {hidden} more lines"]
    return [*earlier, heading, *details]


def _commands_only(steps: Sequence[CardStep]) -> list[str]:
    """Render the first steps of a run as one paragraph, without their effects."""
    label = f"  1-{len(steps)} " if len(steps) > 1 else "   1 "
    commands = "; ".join(step.command for step in steps)
    return textwrap.wrap(commands, WIDTH, initial_indent=label, subsequent_indent=" " * len(label))

"""The failure report (``Card``) that a student sees for a wrong answer.

A report names the violated property and its section in the paper and the thesis, says in one sentence what
happened, and lists the steps that led there: what the servers did, which line of the student's file decided
it, and where the reference implementation behaves differently. It is plain data. ``text`` renders it for a
terminal and ``raftkv.classroom.page`` as HTML.
"""

from collections.abc import Iterator
from typing import NamedTuple

from raftkv.classroom.claims import Claim, cite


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


class Card(NamedTuple):
    """A failure report. ``place`` is the location to inspect first (``file.py:12 name``), or empty."""

    claim: Claim
    detail: str
    place: str = ""
    steps: tuple[CardStep, ...] = ()
    origin: str = ""
    """How the failure was found: the name of a case, or a seed and how far its script was shrunk."""
    logs: tuple[str, ...] = ()
    """Lines that draw the members' logs at the failure, if it is about a cluster."""


def text(card: Card) -> str:
    """Render a report for a terminal."""
    return "\n".join(parts_of(card)) + "\n"


def parts_of(card: Card) -> list[str]:
    """Render a report in parts: the violated property, each step, and how the failure was found."""
    parts = ["\n".join(_head(card)), *("\n".join(_step_lines(*one)) for one in enumerate(card.steps, 1))]
    if card.steps:
        parts.append("\n".join(["     ^ the check fails here", *(f"  {line}" for line in card.logs)]))
    if card.origin:
        parts.append(f"  ({card.origin})")
    return parts


def _head(card: Card) -> Iterator[str]:
    yield f"WRONG  {card.claim.name}  ({cite(card.claim.section)})"
    yield f"  Required: {card.claim.text}"
    yield f"  Observed: {card.detail}"
    if card.place:
        yield f"  Look at {card.place}."
    if card.steps:
        yield ""


def _step_lines(number: int, step: CardStep) -> Iterator[str]:
    yield f"  {number:2} {step.command}"
    yield from (f"       {'> ' if line.is_code else ''}{line.text}" for line in step.lines)
    if step.instead:
        yield "     the reference implementation differs here:"
        yield from (f"       | {line}" for line in step.instead)

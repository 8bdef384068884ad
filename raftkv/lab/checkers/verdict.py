"""The result of checking a history."""

from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from raftkv.lab.checkers.history import Operation


class Validity(Enum):
    """The three verdicts. ``UNKNOWN`` (the budget was spent, or nothing was checked) is never a pass."""

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"


class Anomaly(NamedTuple):
    """A violation, with its usual name in the field (``G-single``, ``lost``, ``ordered``).

    ``text`` describes what was observed, and ``operations`` are those involved, in the order of the text.
    """

    name: str
    text: str
    operations: tuple[Operation, ...] = ()


class Verdict(NamedTuple):
    """The result of a check, and the number of steps that it took.

    For an invalid history, ``reason`` is a summary. A linearizability check also sets ``placed``, the longest
    valid order that it found, and ``refused``, the operations that could have come next but contradict it.
    The other checks set ``anomalies``, with one example of each kind.
    """

    validity: Validity
    steps: int
    reason: str = ""
    placed: tuple[Operation, ...] = ()
    refused: tuple[Operation, ...] = ()
    anomalies: tuple[Anomaly, ...] = ()


def one_of_each(anomalies: Iterable[Anomaly], steps: int) -> Verdict:
    """Return the verdict for these anomalies, keeping the first of each name, sorted by name."""
    kept: dict[str, Anomaly] = {}
    for one in anomalies:
        kept.setdefault(one.name, one)
    if not kept:
        return Verdict(Validity.VALID, steps)
    names = sorted(kept)
    return Verdict(Validity.INVALID, steps, ", ".join(names), anomalies=tuple(kept[name] for name in names))

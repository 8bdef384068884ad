"""The result of checking a history, and the collection and wording of its anomalies."""

from collections.abc import Callable, Iterable
from enum import Enum
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.words import describe

UNLESS_FAILED = "unless what is recorded as failed took effect"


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

    def converted(self, convert: Callable[[Operation], Operation]) -> Anomaly:
        """Return the same anomaly with another form of each operation, such as one with times in seconds."""
        return self._replace(operations=tuple(map(convert, self.operations)))


class WrongAnswerAnomaly(Anomaly):
    """An anomaly whose check has named the wrong answer: that of the last of its operations.

    The first line of its text says why that answer is wrong.
    """


def blamed_by(anomaly: Anomaly) -> Operation | None:
    """Return the operation with an anomaly's wrong answer, or None if its check has named none."""
    return anomaly.operations[-1] if isinstance(anomaly, WrongAnswerAnomaly) else None


class Verdict(NamedTuple):
    """The result of a check, and the number of steps that it took. With nothing to check, that is 0.

    For an invalid history, ``reason`` is a summary. A linearizability check also sets ``placed``, the longest
    valid order that it found, and ``refused``, the operations that could have come next but contradict it.
    The other checks set ``anomalies``, with one example of each kind. Once the first wrong answer is known,
    it alone is ``refused``, and the first anomaly is the one that it completes.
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


def smallest_first(anomalies: Iterable[Anomaly]) -> list[Anomaly]:
    """Return anomalies in the order for a reader: the one with the fewest operations first."""
    return sorted(anomalies, key=lambda one: (len(one.operations), one.text.count("\n")))


class Findings:
    """The first anomaly of each name, and the number of occurrences."""

    def __init__(self) -> None:
        self._first: dict[str, Anomaly] = {}
        self._counts: dict[str, int] = {}

    def add(self, name: str, text: str, *operations: Operation) -> None:
        """Record an anomaly that blames no answer."""
        self.record(Anomaly(name, text, operations))

    def blame(self, name: str, wrong: Operation, sentence: str, *evidence: Operation) -> None:
        """Record a wrong answer. The ``sentence`` says why it is wrong, and ``evidence`` shows that."""
        lines = [sentence, f"the wrong answer: {describe(wrong)}"]
        lines += [f"it contradicts: {describe(one)}" for one in evidence]
        self.record(WrongAnswerAnomaly(name, "\n".join(lines), (*evidence, wrong)))

    def blame_either(self, name: str, sentence: str, one: Operation, other: Operation) -> None:
        """Record two answers that contradict each other, if nothing shows which of them is wrong."""
        lines = [f"{sentence}, so one of these answers is wrong", describe(one), describe(other)]
        self.add(name, "\n".join(lines), one, other)

    def record(self, anomaly: Anomaly) -> None:
        """Count an anomaly, and keep it if it is the first of its name."""
        self._first.setdefault(anomaly.name, anomaly)
        self._counts[anomaly.name] = self._counts.get(anomaly.name, 0) + 1

    def verdict(self, steps: int) -> Verdict:
        """Return the verdict after ``steps`` steps."""
        if not self._first:
            return Verdict(Validity.VALID, steps)
        counted = (f"{name} ({count} times)" if count > 1 else name for name, count in self._counts.items())
        reason = ", ".join(counted)
        return Verdict(Validity.INVALID, steps, reason, anomalies=tuple(self._first.values()))


def output_of(operation: Operation) -> Any:
    """Return an operation's output, untyped, because its shape depends on the model."""
    return operation.output

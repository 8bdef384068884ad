"""Counter checker: each read must lie between the lowest and the highest value that was possible."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import NEVER, Operation, Outcome, returned, unanswered
from raftkv.lab.checkers.values import show
from raftkv.lab.checkers.verdict import UNLESS_FAILED, Anomaly, Validity, Verdict, one_of_each

_CALL, _RETURN = 0, 1
"""The two moments of an operation, in the order that they have at equal times."""


class _Sums(NamedTuple):
    """The sums of some positive and of some negative additions."""

    positive: int = 0
    negative: int = 0

    def plus(self, number: int) -> _Sums:
        return _Sums(self.positive + max(number, 0), self.negative + min(number, 0))


class _Bounds:
    """Bounds on a counter's value, from the additions called and acknowledged so far."""

    def __init__(self, initial: int) -> None:
        self.acknowledged = _Sums()
        """Sums of the acknowledged additions."""
        self.called = _Sums()
        """The same sums for all additions that were called, which may have taken effect."""
        self.floor = initial
        """An earlier read's value plus the additions acknowledged since.

        A bound only if the counter never shrinks.
        """
        self.seen: Operation | None = None
        """The read on which ``floor`` is based."""

    def call(self, add: Operation) -> None:
        self.called = self.called.plus(_amount(add))

    def acknowledge(self, add: Operation) -> None:
        self.acknowledged = self.acknowledged.plus(_amount(add))
        if self.seen is not None and add.call > returned(self.seen):  # that read cannot have included it
            self.floor += _amount(add)

    def read(self, operation: Operation) -> None:
        value: Any = operation.output or 0
        if self.seen is None or value > self.floor:
            self.floor, self.seen = value, operation


def _amount(add: Operation) -> int:
    amount: int = add.input[1]
    return amount


def check_counter(history: Sequence[Operation], *, initial: int = 0) -> Verdict:
    """Check each successful read against the additions before it and concurrent with it.

    A read must include everything acknowledged before its call, and at most what was called before its
    return. If no addition is negative, it also must not be lower than a read that returned before its call. A
    read of None counts as 0, and is an anomaly once the counter is known to have a value. Steps count calls
    and returns. ``formats.records`` describes the operations.
    """
    verdict = _decide(history, initial)

    def with_failed(anomaly: Anomaly) -> Anomaly:
        """Add to an anomaly's text that failed additions would explain it. Almost any would, so name none."""
        if anomaly.name != "out-of-bounds":
            return anomaly
        [read] = anomaly.operations
        adds = [one for one in history if one.name == "add" and one.call <= returned(read)]
        possible = [unanswered(one) if one.outcome is Outcome.FAIL else one for one in adds]
        if _decide([*possible, read], initial).anomalies:
            return anomaly
        return anomaly._replace(text=f"{anomaly.text}, {UNLESS_FAILED}")

    return verdict._replace(anomalies=tuple(map(with_failed, verdict.anomalies)))


def _moments(history: Sequence[Operation]) -> list[tuple[float, int, int]]:
    """Return the calls and successful returns in time order, as (time, call or return, index in history)."""
    moments = []
    for number, operation in enumerate(history):
        if operation.outcome is not Outcome.FAIL:
            moments.append((operation.call, _CALL, number))
        if operation.outcome is Outcome.OK and operation.returned is not None:
            moments.append((operation.returned, _RETURN, number))
    return sorted(moments)


def _decide(history: Sequence[Operation], initial: int) -> Verdict:
    """Go through the calls and returns in time order, and check each read at its return.

    A read must include the additions acknowledged before its call, and may include any called before its
    return. So its lower bound takes the certain positive additions and all possible negative ones, and its
    upper bound the reverse. If the counter only grows, it must also reach ``floor``: what an earlier read,
    ``seen``, returned, plus the additions that certainly came after that.
    """
    moments = _moments(history)
    only_grows = all(one.name == "read" or _amount(one) >= 0 for one in history)
    add_returns = (returned(one) for one in history if one.name == "add" and one.outcome is Outcome.OK)
    # After this time, a read of null means that the counter was lost.
    has_value_from = -NEVER if initial else min(add_returns, default=NEVER)
    bounds = _Bounds(initial)
    anomalies: list[Anomaly] = []
    at_call: dict[int, tuple[_Sums, int, Operation | None]] = {}
    for _time, moment, number in moments:
        operation = history[number]
        if operation.name == "add":
            if moment == _CALL:
                bounds.call(operation)
            else:
                bounds.acknowledge(operation)
        elif moment == _CALL:
            at_call[number] = (bounds.acknowledged, bounds.floor, bounds.seen)
        else:
            acknowledged, floor, seen = at_call.pop(number)
            low = initial + acknowledged.positive + bounds.called.negative
            high = initial + acknowledged.negative + bounds.called.positive
            if operation.output is None and operation.call > has_value_from:
                text = f"process {operation.process} read null (called at {round(operation.call, 6)})"
                anomalies.append(Anomaly("lost", f"{text}, but there was a value", (operation,)))
            else:
                anomalies += _faults(operation, (low, high), floor, seen if only_grows else None)
            bounds.read(operation)
    if not any(one.name == "read" and one.outcome is Outcome.OK for one in history):
        return Verdict(Validity.VALID, len(moments), "no read was answered, so nothing could contradict")
    return one_of_each(anomalies, len(moments))


def _faults(read: Operation, bounds: tuple[int, int], floor: int, seen: Operation | None) -> list[Anomaly]:
    """Return a list with a read's anomaly, if it has one: it is out of bounds, or the counter went back.

    ``floor`` is the value of an earlier read, ``seen``, plus later additions. It is ignored if ``seen`` is
    None.
    """
    value: Any = read.output or 0
    times = f"called at {round(read.call, 6)}, answered at {round(returned(read), 6)}"
    who = f"process {read.process} read {show(read.output)} ({times})"
    low, high = bounds
    if not low <= value <= high:
        text = f"{who}, but the additions up to then allow only values between {low} and {high}"
        return [Anomaly("out-of-bounds", text, (read,))]
    if seen is not None and value < floor:
        text = (
            f"{who}, but process {seen.process} had already read {show(seen.output)} "
            f"(answered at {round(returned(seen), 6)}), "
            f"so with later additions the counter was at least {floor}"
        )
        return [Anomaly("non-monotonic", text, (read, seen))]
    return []

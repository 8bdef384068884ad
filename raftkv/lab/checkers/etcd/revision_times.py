"""Bounds on when a store reached a revision, derived from the revisions in its responses."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from itertools import accumulate
from typing import NamedTuple

from raftkv.lab.checkers.history import Operation, returned
from raftkv.lab.checkers.verdict import output_of


class Answered(NamedTuple):
    """A successful operation and the revision in its response."""

    operation: Operation
    revision: int


class RevisionTimes:
    """Bounds between times and revisions, from the responses to linearizable operations."""

    def __init__(self, answers: Iterable[Answered]) -> None:
        """Sort the answers by revision and by call, with suffix minima, for queries by binary search."""
        by_revision = sorted(
            (answer for answer in answers if answer.revision > 0), key=lambda one: one.revision
        )
        self._revisions = [answer.revision for answer in by_revision]
        self._earliest = list(accumulate(reversed(by_revision), _earlier))[::-1]
        """For each answer in revision order, the first to return among it and those after it."""
        by_call = sorted(by_revision, key=lambda one: one.operation.call)
        self._calls = [answer.operation.call for answer in by_call]
        self._lowest = list(accumulate(reversed(by_call), _lower))[::-1]
        """For each answer in call order, the one with the lowest revision among it and those after it."""

    def reached(self, revision: int) -> Operation | None:
        """Return the first operation to return with this revision or a later one, or None."""
        position = bisect_left(self._revisions, revision)
        return self._earliest[position].operation if position < len(self._earliest) else None

    def not_reached(self, time: float) -> Answered | None:
        """Return the response with the lowest revision among those called after ``time``, or None.

        At ``time``, the store's revision was at most that.
        """
        position = bisect_right(self._calls, time)
        return self._lowest[position] if position < len(self._lowest) else None


def revision_of(operation: Operation) -> int:
    """Return the revision that the output of a successful operation begins with."""
    return int(output_of(operation)[0])


def _earlier(one: Answered, other: Answered) -> Answered:
    return one if returned(one.operation) <= returned(other.operation) else other


def _lower(one: Answered, other: Answered) -> Answered:
    return one if one.revision <= other.revision else other

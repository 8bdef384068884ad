"""Bounds on when a register can hold each value, found in O(n log n) without a search."""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property, partial
from heapq import heapify, heappop, heappush
from itertools import accumulate
from typing import Any

from raftkv.lab.checkers.history import NEVER, Operation, Outcome, deadline, returned
from raftkv.lab.checkers.linearizability.analysis import Analysis, Refutation
from raftkv.lab.checkers.linearizability.models import Model
from raftkv.lab.checkers.values import show

_INITIAL = -1
"""Stands for the initial value where the number of a write is expected."""


class RegisterAnalysis(Analysis):
    """Analysis of one key of a ``CasRegister``."""

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        super().__init__(operations, model)
        self._writes = sorted((one for one in operations if not model.observes(one)), key=_call)
        self._observed = [(one, _seen(one)) for one in operations if _sees_a_value(one)]
        """The reads and successful cas operations, each with the value that it found."""
        self._writers: dict[Hashable, list[Operation]] = {}
        """Value -> the operations that may write it, in call order."""
        for write in self._writes:
            self._writers.setdefault(_new_value(write), []).append(write)
        self._first_seen: dict[Hashable, float] = {}
        """Value -> the first return of an operation that found it."""
        for operation, value in self._observed:
            self._first_seen[value] = min(returned(operation), self._first_seen.get(value, NEVER))
        self._last_returns: dict[Hashable, list[float]] = {}
        """Value -> the running maximum of the return times of its ``_writers``. Filled on demand."""
        self._earliest = self._earliest_times()
        self.operations = [one for one in operations if one.outcome is Outcome.OK or self._can_apply(one)]

    def unwritten_read(self) -> Refutation | None:
        """Find a read of a value that no operation could have written by then.

        A successful cas counts as a read of the value it expected.
        """
        for operation, value in self._observed:
            if value not in self._earliest:
                return Refutation(f"no operation could have written {show(value)}", (), operation)
            if self._earliest[value] > returned(operation):
                return Refutation(f"{show(value)} was read before it could have been written", (), operation)
        return None

    def stale_read(self) -> Refutation | None:
        """Find a read of a value that had certainly been overwritten before the read was called."""
        for operation, value in self._observed:
            # A write that follows every write of the value that this read could have seen.
            write = self._overwriter(value, returned(operation))
            if write is not None and returned(write) < operation.call:
                return Refutation(
                    f"{show(value)} was read after it had been overwritten", (write,), operation
                )
        return None

    def expiry(self, operation: Operation) -> float:
        """Return the time after which an indeterminate operation can no longer take effect, or ``NEVER``.

        Only a cas has one: when a write returns that follows all writes of the value which the cas expects.
        """
        if operation.name != "cas":
            return NEVER
        write = self._overwriter(_old_value(operation), until=NEVER)
        return NEVER if write is None else returned(write)

    def effect(self, operation: Operation) -> Hashable:
        """See ``Analysis``. Values that no operation reads or compares with cannot be told apart."""
        is_distinct = _new_value(operation) in self._distinct_values
        return operation.input if is_distinct else operation.input[:-1]

    @cached_property
    def _distinct_values(self) -> set[Hashable]:
        return {*self._first_seen, *(_old_value(one) for one in self.operations if one.name == "cas")}

    def group(self, write: Operation) -> Hashable:
        """See ``Analysis``: the value written."""
        value: Hashable = _new_value(write)
        return value

    def sources(self, observation: Operation) -> Iterable[Hashable]:
        """See ``Analysis``: the value read."""
        return (observation.output,)

    def _can_apply(self, operation: Operation) -> bool:
        """Return whether an indeterminate write or cas could change the register at some moment."""
        if operation.name != "cas":
            return True
        _name, _key, old, new = operation.input
        # The register must be able to hold ``old``, and not have lost it permanently before the call.
        return old != new and old in self._earliest and self.expiry(operation) >= operation.call

    def _earliest_times(self) -> dict[Hashable, float]:
        """Return the earliest time at which the register can hold each value (Dijkstra's algorithm).

        A write can take effect from its call on. A cas must also wait until its old value is possible.
        """
        waiting_for: dict[Hashable, list[int]] = defaultdict(list)
        queue = [(-NEVER, _INITIAL)]  # (time, index in _writes)
        for number, write in enumerate(self._writes):
            if write.name == "cas":
                waiting_for[_old_value(write)].append(number)
            else:
                queue.append((write.call, number))
        heapify(queue)
        earliest: dict[Hashable, float] = {}
        while queue:
            time, number = heappop(queue)
            value = self.model.initial if number == _INITIAL else _new_value(self._writes[number])
            if value not in earliest:
                earliest[value] = time
                for cas in waiting_for.get(value, ()):
                    heappush(queue, (max(time, self._writes[cas].call), cas))
        return earliest

    def _overwriter(self, value: Hashable, until: float) -> Operation | None:
        """Return the first write to complete that follows every write of a value called by ``until``."""
        first_later = bisect_right(self._writes, self._written_by(value, until), key=_call)
        return self._first_to_return[first_later] if first_later < len(self._writes) else None

    def _written_by(self, value: Hashable, until: float) -> float:
        """Return a time by which all writes of a value that were called by ``until`` have taken effect.

        That is at most the latest of their returns, and minus infinity if there is no such write.
        """
        writers = self._writers.get(value, [])
        count = bisect_right(writers, until, key=_call)
        if count == 0:
            return -NEVER
        if count > 1:
            if value not in self._last_returns:
                self._last_returns[value] = list(accumulate(map(_end, writers), max))
            return self._last_returns[value][count - 1]
        writer = writers[0]
        is_only_source = len(writers) == 1 and value != self.model.initial
        if is_only_source:  # then a read of the value also shows that the write has taken effect
            seen_at = max(writer.call, self._first_seen.get(value, NEVER))
            return min(_end(writer), seen_at)
        return _end(writer)

    @cached_property
    def _first_to_return(self) -> list[Operation]:
        """For each write, the one that returns first among it and those called later."""
        return list(accumulate(reversed(self._writes), partial(min, key=returned)))[::-1]


def _call(operation: Operation) -> float:
    return operation.call


def _end(write: Operation) -> float:
    return min(returned(write), deadline(write))


def _sees_a_value(operation: Operation) -> bool:
    """Return whether an operation is a successful read, or a cas that found its old value."""
    if operation.outcome is not Outcome.OK:
        return False
    return operation.name == "read" or (operation.name == "cas" and operation.output is True)


def _seen(operation: Operation) -> Hashable:
    return operation.output if operation.name == "read" else _old_value(operation)


def _old_value(cas: Operation) -> Any:
    _name, _key, old, _new = cas.input
    return old


def _new_value(write_or_cas: Operation) -> Any:
    return write_or_cas.input[-1]

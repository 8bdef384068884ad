"""Bounds on when a register can hold each value, found in O(n log n) without a search."""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from heapq import heapify, heappop, heappush
from itertools import accumulate

from raftkv.lab.checkers.etcd.revision_times import returned
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.analysis import NEVER, Analysis, Refutation
from raftkv.lab.checkers.linearizability.models import Model
from raftkv.lab.checkers.values import show


class RegisterAnalysis(Analysis):
    """Analysis of one key of a ``CasRegister``."""

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        super().__init__(operations, model)
        self._writes = sorted((one for one in operations if not model.observes(one)), key=_call)
        self._observed = [(one, _seen(one)) for one in operations if _sees_a_value(one)]
        self._writers: dict[Hashable, list[Operation]] = {}
        for write in self._writes:
            self._writers.setdefault(write.input[-1], []).append(write)
        self._first_seen: dict[Hashable, float] = {}
        for operation, value in self._observed:
            self._first_seen[value] = min(returned(operation), self._first_seen.get(value, NEVER))
        self._ends: dict[Hashable, list[float]] = {}
        self._earliest = self._earliest_times()
        self.operations = [one for one in operations if one.outcome is Outcome.OK or self._can_apply(one)]

    def unwritten_read(self) -> Refutation | None:
        """See ``Analysis``. A successful cas counts as a read of the value it expected."""
        for operation, value in self._observed:
            if value not in self._earliest:
                return Refutation(f"no operation could have written {show(value)}", (), operation)
            if self._earliest[value] > returned(operation):
                return Refutation(f"{show(value)} was read before it could have been written", (), operation)
        return None

    def stale_read(self) -> Refutation | None:
        for operation, value in self._observed:
            write = self._overwriter(value, returned(operation))
            if write is not None and returned(write) < operation.call:
                return Refutation(
                    f"{show(value)} was read after it had been overwritten", (write,), operation
                )
        return None

    def expiry(self, operation: Operation) -> float:
        """See ``Analysis``: a cas expires when the value it expects has been overwritten permanently."""
        write = self._overwriter(operation.input[2], NEVER) if operation.input[0] == "cas" else None
        return NEVER if write is None else returned(write)

    def group(self, write: Operation) -> Hashable:
        """See ``Analysis``: the value written."""
        value: Hashable = write.input[-1]
        return value

    def sources(self, observation: Operation) -> Iterable[Hashable]:
        """See ``Analysis``: the value read."""
        return (observation.output,)

    def _can_apply(self, operation: Operation) -> bool:
        if operation.input[0] != "cas":
            return True
        _, _, old, new = operation.input
        return old != new and old in self._earliest and self.expiry(operation) >= operation.call

    def _earliest_times(self) -> dict[Hashable, float]:
        """Return the earliest time at which the register can hold each value (Dijkstra's algorithm)."""
        expecting: dict[Hashable, list[int]] = defaultdict(list)
        queue = [(-NEVER, -1)]
        for number, write in enumerate(self._writes):
            if write.input[0] == "cas":
                expecting[write.input[2]].append(number)
            else:
                queue.append((write.call, number))
        heapify(queue)
        earliest: dict[Hashable, float] = {}
        while queue:
            time, number = heappop(queue)
            value = self.model.initial if number < 0 else self._writes[number].input[-1]
            if value not in earliest:
                earliest[value] = time
                for cas in expecting.get(value, ()):
                    heappush(queue, (max(time, self._writes[cas].call), cas))
        return earliest

    def _overwriter(self, value: Hashable, until: float) -> Operation | None:
        """Return the first write to complete that follows every write of a value called by ``until``."""
        writers = self._writers.get(value, [])
        count = bisect_right(writers, until, key=_call)
        if count > 1 and value not in self._ends:
            self._ends[value] = list(accumulate(map(returned, writers), max))
        if count == 0:
            end = -NEVER
        elif count == 1:
            end = returned(writers[0])
        else:
            end = self._ends[value][count - 1]
        if len(writers) == count == 1 and value != self.model.initial:
            end = min(end, max(writers[0].call, self._first_seen.get(value, NEVER)))
        later = bisect_right(self._writes, end, key=_call)
        return self._first_to_return[later] if later < len(self._writes) else None

    @cached_property
    def _first_to_return(self) -> list[Operation]:
        """For each write, the one that returns first among it and those called later."""
        return list(accumulate(reversed(self._writes), _first_returned))[::-1]


def _first_returned(one: Operation, other: Operation) -> Operation:
    return one if returned(one) <= returned(other) else other


def _call(operation: Operation) -> float:
    return operation.call


def _sees_a_value(operation: Operation) -> bool:
    name = operation.input[0]
    return operation.outcome is Outcome.OK and (
        name == "read" or (name == "cas" and operation.output is True)
    )


def _seen(operation: Operation) -> Hashable:
    value: Hashable = operation.output if operation.input[0] == "read" else operation.input[2]
    return value

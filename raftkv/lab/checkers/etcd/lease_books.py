"""What clients were told of each lease."""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import accumulate
from typing import NamedTuple

from raftkv.lab.checkers.etcd.revision_times import NEVER, returned
from raftkv.lab.checkers.findings import output_of
from raftkv.lab.checkers.history import Operation, Outcome


class Refresh(NamedTuple):
    """A grant or keepalive that may have restarted a lease's TTL, between ``call`` and ``latest``."""

    call: float
    latest: float


class LeaseOperations:
    """The operations on one lease, in call order.

    ``ttl`` is the largest TTL that was requested or granted. The lease cannot expire before ``not_before``.
    """

    def __init__(self) -> None:
        self.ttl = 0
        self.not_before = -NEVER
        self.refreshed_by: Operation | None = None
        self.refreshes: list[Refresh] = []
        self.alive: list[Operation] = []
        self.gone: list[Operation] = []
        self.revokes: list[Operation] = []
        self._latest: list[float] = []

    def deadline(self, call: float) -> float:
        """Return the time by which the lease must have expired, given the refreshes called before ``call``.
        """
        if not self._latest:
            self._latest = list(accumulate((one.latest for one in self.refreshes), max))
        before = bisect_left(self.refreshes, call, key=lambda one: one.call)
        return self._latest[before - 1] + self.ttl if before else NEVER

    def end(self) -> Operation | None:
        """Return the first operation to return that proves that the lease has ended.

        "No such lease" is also the response before the grant, so it counts only after the lease was seen.
        """
        known = min(map(returned, self.alive), default=NEVER)
        final = [one for one in self.gone if one.call > known or (one.input[0] == "revoke" and found(one))]
        return min(final, key=returned, default=None)


def found(operation: Operation) -> bool:
    """Return whether a successful operation found its lease."""
    name, output = operation.input[0], output_of(operation)
    if name in ("grant", "keepalive"):
        return bool(output[1] > 0)
    return bool(output[2] > 0) if name == "timetolive" else bool(output[0] > 0)


def lease_of(operation: Operation) -> int:
    """Return the lease that an operation names or that a read returned, or 0."""
    name, arguments = operation.input[0], operation.input[1:]
    if name == "put":
        return int(arguments[2])
    if name in ("get", "delete"):
        shown = output_of(operation)[1] if name == "get" and operation.outcome is Outcome.OK else None
        return 0 if shown is None else int(shown[2])
    return int(arguments[0])


def group_by_lease(operations: Iterable[Operation], in_flight: float) -> dict[int, LeaseOperations]:
    """Group operations by lease. An unanswered refresh may take effect up to ``in_flight`` after its call."""
    leases: dict[int, LeaseOperations] = {}
    for operation in sorted(operations, key=lambda one: one.call):
        lease = lease_of(operation)
        if lease and operation.outcome is not Outcome.FAIL:
            _add_operation(leases.setdefault(lease, LeaseOperations()), operation, in_flight)
    return leases


def _add_operation(seen: LeaseOperations, operation: Operation, in_flight: float) -> None:
    name, answered = operation.input[0], operation.outcome is Outcome.OK
    if name == "revoke":
        seen.revokes.append(operation)
    if name == "grant":
        seen.ttl = max(seen.ttl, int(operation.input[2]))
    if answered:
        ends = name == "revoke" or not found(operation)
        (seen.gone if ends else seen.alive).append(operation)
    if name not in ("grant", "keepalive") or (answered and not found(operation)):
        return
    latest = returned(operation) if answered else operation.call + in_flight
    seen.refreshes.append(Refresh(operation.call, latest))
    if answered:
        seconds = int(output_of(operation)[1])
        seen.ttl = max(seen.ttl, seconds)
        if operation.call + seconds > seen.not_before:
            seen.not_before, seen.refreshed_by = operation.call + seconds, operation

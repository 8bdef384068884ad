"""Runs of leases, locks and elections, read from and written as the lines of ``run_lines``."""

from collections.abc import Iterator

from raftkv.lab.checkers.etcd.election import ELECTION_SHAPES, ElectionRun
from raftkv.lab.checkers.etcd.lease import LEASE_SHAPES, LeaseRun
from raftkv.lab.checkers.etcd.lock import LOCK_SHAPES, LockRun
from raftkv.lab.checkers.formats.run_lines import (
    operation_object,
    parameter,
    read_lines,
    read_operations,
    write_lines,
)
from raftkv.lab.checkers.history import HistoryError

_LEASE_DEFAULTS = LeaseRun(())


def read_leases(text: str, name: str = "history") -> LeaseRun:
    """Parse a lease history from the file called ``name``. Raises ``HistoryError``."""
    lines = read_lines(text, "lease", name)
    names = ("quiet_from", "grace", "slack", "in_flight")
    parameters = {one: parameter(lines, one, getattr(_LEASE_DEFAULTS, one)) for one in names}
    return LeaseRun(read_operations(lines, LEASE_SHAPES), lines.changes, **parameters)


def write_leases(run: LeaseRun) -> Iterator[str]:
    """Yield the lines of a lease history, without line ends."""
    names = ("quiet_from", "grace", "slack", "in_flight")
    header = {name: getattr(run, name) for name in names}
    return write_lines("lease", header, run.changes, map(operation_object, run.operations))


def read_locks(text: str, name: str = "history") -> LockRun:
    """Parse a lock history, whose header has ``fenced``. Raises ``HistoryError``."""
    lines = read_lines(text, "lock", name)
    fenced = lines.header.get("fenced")
    if not isinstance(fenced, bool):
        raise HistoryError(f"{name}:1", "the header of a history of locks has fenced, true or false")
    return LockRun(read_operations(lines, LOCK_SHAPES), fenced, lines.changes)


def write_locks(run: LockRun) -> Iterator[str]:
    """Yield the lines of a lock history, without line ends."""
    return write_lines("lock", {"fenced": run.fenced}, run.changes, map(operation_object, run.operations))


def read_elections(text: str, name: str = "history") -> ElectionRun:
    """Parse an election history from the file called ``name``. Raises ``HistoryError``."""
    lines = read_lines(text, "election", name)
    return ElectionRun(read_operations(lines, ELECTION_SHAPES), lines.changes)


def write_elections(run: ElectionRun) -> Iterator[str]:
    """Yield the lines of an election history, without line ends."""
    return write_lines("election", {}, run.changes, map(operation_object, run.operations))

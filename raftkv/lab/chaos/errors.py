"""Errors of the harness itself. Misbehaviour of the system under test is a finding, not an error."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftkv.errors import RaftKvError
from raftkv.lab.cluster.errors import LocalError


class ChaosError(RaftKvError):
    """The harness cannot continue: the system does not start, or a prerequisite is missing."""


class NotApplicable(RaftKvError):
    """A fault cannot be injected in the system's current state, but may be later."""


@contextmanager
def as_chaos_error() -> Iterator[None]:
    """Re-raise an error of the launcher or the watchdog as ``ChaosError``."""
    try:
        yield
    except LocalError as error:
        raise ChaosError(str(error)) from error

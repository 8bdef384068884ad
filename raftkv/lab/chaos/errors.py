"""Errors of the harness itself. Misbehaviour of the system under test is a finding, not an error."""

from raftkv.errors import RaftKvError


class ChaosError(RaftKvError):
    """The harness cannot continue: the system does not start, or a prerequisite is missing."""


class NotApplicable(RaftKvError):
    """A fault cannot be injected in the system's current state, but may be later."""

"""Classification of errors by whether their request may have taken effect."""

from raftkv import errors
from raftkv.client import errors as outcome
from raftkv.client.retry import Effect, effect_of
from raftkv.errors import RaftKvError


class NotSent(RaftKvError):
    """No connection could be made, so the request certainly had no effect."""


class WrongAnswer(Exception):
    """A response does not have the shape that its request calls for."""


def is_definite(error: RaftKvError) -> bool:
    """Return whether an error, from a member or a client, means that the request definitely had no effect."""
    own = NotSent | errors.RequestError | errors.ProposalDropped | errors.NoSpace
    return isinstance(error, own) or effect_of(error) is Effect.NOT_DONE


def left_nothing(error: RaftKvError) -> bool:
    """Return whether a failed lock or campaign request definitely left no key in the queue.

    Most errors can come after the key was written, including those that are definite for other requests.
    """
    return isinstance(error, NotSent | outcome.Unreachable) or no_lease(error)


def no_lease(error: RaftKvError) -> bool:
    """Return whether the error means that the lease does not exist."""
    return isinstance(error, errors.LeaseNotFound | errors.SessionExpired | outcome.LeaseNotFound)

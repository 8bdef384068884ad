"""The retry policy of all clients: whether, where and when a failed request is sent again.

**A write that may have taken effect is never resent.** It could overwrite later writes of other clients, or
apply twice. Only the caller can find out what happened, for example by reading a key that the transaction
wrote, so the caller gets OutcomeUnknown.

This module does no I/O: a client passes each failure and the current time to ``Call``.
"""

import re
from enum import Enum

from raftkv.client.endpoint import Endpoint, Endpoints
from raftkv.client.errors import NoAnswer, OutcomeUnknown, Refused, Unreachable, WrongAnswer
from raftkv.errors import RaftKvError

MIN_BACKOFF_SECONDS = 0.05
MAX_BACKOFF_SECONDS = 1.0
"""Seconds between two rounds over the endpoints. The delay doubles from the minimum to the maximum."""

CONNECT_SECONDS = 2.0
"""Connection timeout in seconds. A host that is down does not even refuse the connection."""

_NO_EFFECT_CODES = frozenset({3, 5, 6, 7, 8, 9, 11, 12, 16})
"""gRPC codes that prove that the server rejected the request.

Canceled, Unknown, DeadlineExceeded, Aborted, Internal, Unavailable and DataLoss do not.
"""

_TRANSIENT_TEXTS = frozenset(
    {
        "etcdserver: no leader",
        "etcdserver: too many requests",
        "raft proposal dropped",
        "etcdserver: rpc not supported for learner",
    }
)
"""Errors that occur before the request is proposed, and that another member may not have."""

_NO_EFFECT_TEXTS = _TRANSIENT_TEXTS | {
    "etcdserver: not capable",
    "etcdserver: unhealthy cluster",
    "etcdserver: corrupt cluster",
    "etcdserver: re-configuration failed due to not enough started members",
    "etcdserver: requested lease not found",
    "etcdserver: mvcc: database space exceeded",
    "etcdserver: permission denied",
    "election: no leader",
    "election: not leader",
}
"""Errors that prove that nothing changed, whatever their code."""

_INTERRUPTED = re.compile(
    "etcdserver: (request timed out.*|leader changed|server stopped)|.*context (deadline exceeded|canceled)",
    re.S,
)
"""Errors of a member in trouble. Matched by text, since lock and election errors all have code 2."""

_PERMANENT_TEXTS = frozenset({"etcdserver: not capable", "etcdserver: unhealthy cluster"})
"""Errors with the code Unavailable for which a retry does not help."""

_UNAVAILABLE = 14


class Effect(Enum):
    """The known effect of a request after a failed attempt."""

    NOT_DONE = "the request had no effect"
    IN_DOUBT = "the request may have taken effect, or may still"


def effect_of(failure: RaftKvError) -> Effect:
    """Return whether a failed attempt may have taken effect."""
    match failure:
        case Unreachable():
            certain = True
        case Refused():
            certain = failure.code in _NO_EFFECT_CODES or str(failure) in _NO_EFFECT_TEXTS
        case WrongAnswer(status=status):
            # 408 is a proxy's timeout; the other 4xx statuses reject the request
            certain = 400 <= status < 500 and status != 408
        case _:
            certain = False
    return Effect.NOT_DONE if certain else Effect.IN_DOUBT


def is_transient(failure: RaftKvError) -> bool:
    """Return whether the same request may succeed on another member, or later."""
    match failure:
        case Unreachable() | NoAnswer():
            return True
        case Refused(code=code):
            text = str(failure)
            interrupted = _INTERRUPTED.fullmatch(text) is not None
            unavailable = code == _UNAVAILABLE and text not in _PERMANENT_TEXTS
            return text in _TRANSIENT_TEXTS or interrupted or unavailable
        case WrongAnswer(status=status):
            return status >= 500  # from a proxy whose member is down
    return False


def backoff(failures: int) -> float:
    """Return the seconds to wait after this many failed rounds."""
    return min(MIN_BACKOFF_SECONDS * 2.0 ** min(failures, 10), MAX_BACKOFF_SECONDS)


class Call:
    """The retry state of one request: the endpoint to try, its timeout, and the next step after a failure.

    ``repeatable`` means that the request is idempotent, as reads are. ``deadline`` is in seconds, on the same
    clock as the methods' ``now``. ``rounds`` limits the attempts per endpoint.
    """

    def __init__(
        self, endpoints: Endpoints, deadline: float, *, repeatable: bool, rounds: int | None = None
    ) -> None:
        self._endpoints = endpoints
        self._deadline = deadline
        self._repeatable = repeatable
        self._rounds = rounds
        self._index = endpoints.first
        self._failures: list[RaftKvError] = []

    @property
    def endpoint(self) -> Endpoint:
        """The endpoint for the next attempt."""
        return self._endpoints.all[self._index]

    def reset(self, deadline: float) -> None:
        """Forget past failures and set a new deadline, after the endpoint has responded."""
        self._failures.clear()
        self._deadline = deadline

    def attempt_timeout(self, now: float) -> float:
        """Return the timeout of the next attempt, in seconds.

        An idempotent request gets half of the remaining time, so that a silent member leaves time for the
        others. A write gets all of it, since it could not be retried anyway.
        """
        left = max(self._deadline - now, 0.0)
        alone = len(self._endpoints.all) == 1
        return left / 2 if self._repeatable and not alone else left

    def after(self, failure: RaftKvError, now: float) -> float:
        """Record a failed attempt, and return the seconds to wait before the next one.

        Raises OutcomeUnknown for a write that may have taken effect, and the failure itself if it is
        permanent or the deadline has passed.
        """
        self._endpoints.skip(self._index)
        if effect_of(failure) is Effect.IN_DOUBT and not self._repeatable:
            raise OutcomeUnknown(f"{failure}; the write may have happened") from failure
        self._failures.append(failure)
        wait = self._wait()
        if not is_transient(failure) or self._is_last_round() or now + wait >= self._deadline:
            raise self._final_error()
        self._index = (self._index + 1) % len(self._endpoints.all)
        return wait

    def _wait(self) -> float:
        """Return 0 until every endpoint has been tried in this round, then the backoff."""
        rounds, rest = divmod(len(self._failures), len(self._endpoints.all))
        return 0.0 if rest else backoff(rounds - 1)

    def _is_last_round(self) -> bool:
        return self._rounds is not None and len(self._failures) >= self._rounds * len(self._endpoints.all)

    def _final_error(self) -> RaftKvError:
        """Return the error to raise: the last one that is more informative than Unreachable."""
        last = self._failures[-1]
        if not isinstance(last, Unreachable):
            return last
        round_ = self._failures[-len(self._endpoints.all) :]
        if any(not isinstance(failure, Unreachable) for failure in round_):
            return next(failure for failure in reversed(round_) if not isinstance(failure, Unreachable))
        return Unreachable("; ".join(str(failure) for failure in round_))

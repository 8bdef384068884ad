"""The rules for holding a lease or a lock: when to renew, when it is lost, and when to queue again.

This module does no I/O. The asyncio client and the command line pass it responses and the current time.
That time comes from ``raftkv.platform.clock``, because a lease also runs out while its holder is suspended.

An attempt to acquire whose outcome is unknown (for example, the member that was waiting on the client's
behalf crashed) is never retried with the same lease: when that member notices, it deletes the lease's key, on
which the second attempt might by then rely. Instead the lease is revoked, which makes the first attempt
harmless, and the next attempt gets a new lease.

Closing the client revokes no lease, because the next holder would start while this one's block still runs.
Nor does garbage collection release a lock, because a program may acquire it once and hold it until it exits.
"""

import math

from raftkv.client.classification import SESSION_EXPIRED, is_transient
from raftkv.client.endpoint import Endpoints
from raftkv.client.errors import LeaseLost, LeaseNotFound, OutcomeUnknown, Refused, StoreReplaced
from raftkv.client.liveness import ProbedPairs, oldest_keys
from raftkv.client.position import Position
from raftkv.client.retry import MIN_BACKOFF_SECONDS, RENEWALS_PER_TTL, Call, Outage, backoff
from raftkv.errors import RaftKvError
from raftkv.platform.clock import is_patched
from raftkv.schema.kv import RangeRequest, RangeResponse
from raftkv.schema.watch import FilterType, WatchCreateRequest

TRUSTED_SHARE = 0.9
"""The share of a TTL for which a lease counts as held. The rest is for clock drift and for stopping work."""

CLAIM_DELAY_SECONDS = 0.1
"""A holder starts to watch its key after this long, so that a short block needs no stream."""

SUSPEND_CHECK_SECONDS = 0.25
"""A holder notices within this time that its machine has woken up. No timer fires for that."""

CONFIRM_SECONDS = 1.0
"""Seconds that a renewal gets after the wall clock has jumped past the end of a lease."""

_FROZEN = "; the clock time.monotonic is patched, and may have stopped the event loop's timers"


class Tenure:
    """The time for which a lease certainly lasts, counted from when its last renewal was sent.

    The server counts from when it received that renewal, so ``deadline`` passes before the lease expires.
    ``loss`` says why the lease is lost, and is empty until then. ``wall_offset`` is that of
    ``raftkv.platform.clock`` before the grant was sent.
    """

    def __init__(self, ttl: int, sent_at: float, wall_offset: float = 0.0) -> None:
        self.loss = ""
        self._wall_offset = wall_offset
        self._jumped_at = -math.inf  # since the last renewal
        self._failure = ""
        self._extend(ttl, sent_at)

    def _extend(self, ttl: int, sent_at: float) -> None:
        self.deadline = sent_at + ttl * TRUSTED_SHARE
        self._due = sent_at + ttl / RENEWALS_PER_TTL

    def is_over(self, now: float) -> bool:
        """Return whether the lease is or may be gone. A late renewal does not change that."""
        if now >= self.deadline:
            self.end(f"the lease was not renewed in time{self._failure}{_FROZEN if is_patched() else ''}")
        return bool(self.loss)

    def note_wall_clock(self, offset: float, now: float) -> None:
        """Count a forward jump of the wall clock as time that has passed, and make a renewal due.

        The host of a virtual machine may have slept. Or the clock was only set, so the renewal always gets
        ``CONFIRM_SECONDS`` to show that the lease lives.
        """
        jump, self._wall_offset = offset - self._wall_offset, offset
        if jump > SUSPEND_CHECK_SECONDS:
            self.deadline = min(self.deadline, max(self.deadline - jump, now + CONFIRM_SECONDS))
            self._due = min(self._due, now)
            self._failure = f" (the wall clock jumped ahead by {jump:.0f} s)"
            if self._jumped_at == -math.inf:
                self._jumped_at = now

    def end(self, reason: str) -> None:
        """Record a loss, unless one is known already."""
        self.loss = self.loss or reason

    def pause(self, now: float) -> float:
        """Return the seconds until the next renewal."""
        return max(min(self._due, self.deadline) - now, 0.0)

    def renewal(self, endpoints: Endpoints) -> Call:
        """Return the retry state for the next renewal."""
        call = Call(endpoints, self.deadline, repeatable=True)
        if self._jumped_at != -math.inf:
            call.min_attempt_seconds = CONFIRM_SECONDS
        return call

    def renewed(self, ttl: int, sent_at: float, now: float) -> None:
        """Record the response to a renewal. A ``ttl`` of 0 means that the lease is gone."""
        if ttl <= 0:
            self.end("the lease expired or was revoked")
        elif not self.is_over(now) and sent_at >= self._jumped_at:
            self._failure, self._jumped_at = "", -math.inf
            self._extend(ttl, sent_at)

    def failed(self, error: RaftKvError, now: float) -> None:
        """Record a failed renewal. Whatever the error, renewals go on until the deadline."""
        self._failure = f" ({error})"
        self._due = now + max((self.deadline - now) / RENEWALS_PER_TTL, MIN_BACKOFF_SECONDS)


class Claim:
    """A holder's key, which can be deleted while its lease lives.

    The holder checks that its key is the oldest in the queue, and watches it from there. It checks again
    after any event, error or reconnection: in a restored store the key may be missing, or still waiting.
    """

    def __init__(self, key: bytes, revision: int) -> None:
        self.read = oldest_keys(key.rpartition(b"/")[0] + b"/")
        self._key = key
        self._revision = revision
        self._failures = 0

    def confirm(self, reply: RangeResponse, loss: str = "its key was deleted") -> Position:
        """Return the watch that follows a response to ``read``.

        That response has only the queue's oldest key. Raises LeaseLost unless it is the holder's.
        """
        revision = reply.header.revision if reply.header is not None else 0
        own = [pair for pair in reply.kvs if pair.key == self._key]
        if not own or not own[0].create_revision <= self._revision <= revision:
            raise LeaseLost(loss)
        deletions = WatchCreateRequest(self._key, start_revision=revision + 1, filters=[FilterType.NOPUT])
        return _ClaimPosition(deletions, self)

    def after(self, error: RaftKvError) -> float:
        """Return the seconds to wait before the next read. Raises LeaseLost if the error ends the claim."""
        if isinstance(error, LeaseLost | StoreReplaced):
            raise LeaseLost(str(error)) from error
        self._failures += 1
        return backoff(self._failures)


class _ClaimPosition(Position):
    """The watch of a holder's key. The read before each resumption also confirms the claim."""

    def __init__(self, request: WatchCreateRequest, claim: Claim) -> None:
        super().__init__(request)
        self._claim = claim
        self._is_checked = True  # by the read that this watch follows

    def check(self) -> RangeRequest | None:
        return None if self._is_checked else self._claim.read

    def may_be_due(self, revision: int) -> bool:
        return revision != self._probed_revision

    def note_probe(self, pairs: ProbedPairs, revision: int) -> None:
        self.is_due = not pairs
        if pairs:
            self._probed_revision = revision

    def verify(self, outcome: RangeResponse | Refused) -> None:
        super().verify(outcome)
        if isinstance(outcome, RangeResponse):
            self._claim.confirm(outcome, "its key was deleted, or the store was restored")


class Contender:
    """The attempts to acquire one lock or leadership, each with a new lease. ``what`` names it in the log.

    ``is_cut_off`` means that the last attempt did not even get a lease.
    """

    def __init__(self, what: str) -> None:
        self.outage = Outage(what)
        self.is_cut_off = False
        self._failures = 0

    def after(self, error: RaftKvError, now: float) -> float:
        """Return the seconds to wait before the next attempt, or raise the error if it is permanent."""
        cause = error.__cause__
        reason = cause if isinstance(error, OutcomeUnknown) and isinstance(cause, RaftKvError) else error
        left_the_queue = isinstance(reason, LeaseLost | LeaseNotFound) or str(reason) == SESSION_EXPIRED
        if not left_the_queue and not is_transient(reason):
            raise error
        self.outage.note(reason, now)
        self._failures += 1
        return backoff(self._failures - 1)

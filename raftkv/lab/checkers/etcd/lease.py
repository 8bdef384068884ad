"""Lease checker: a lease does not expire early, does not live forever, and does not come back.

The table has each operation's input and output. Clients choose the lease ids and grant each only once in a
run. Keys are bytes, and times are seconds.

===========================  ==============================================================================
``("grant", id, ttl)``       ``(revision, ttl)``: the granted TTL
``("keepalive", id)``        ``(revision, ttl)``: a TTL of 0 means "no such lease"
``("revoke", id)``           ``(revision,)``; ``(0,)`` means "requested lease not found"
``("timetolive", id)``       ``(revision, ttl, granted_ttl)``; ``granted_ttl`` 0 means "no such lease"
``("put", key, value, id)``  ``(revision,)``; ``(0,)`` means "requested lease not found"; id 0: no lease
``("get", key)``             ``(revision, None)`` or ``(revision, (value, mod_revision, id))``, linearizable
``("delete", key)``          ``(revision, number of keys deleted)``
===========================  ==============================================================================

``revision`` comes from the response header. "Not found" has the outcome OK, any other rejection FAIL, and an
indeterminate request UNKNOWN. The anomalies:

===========  ==============================================================================================
``early``    a key was deleted less than the TTL after the call of the last acknowledged refresh
``eternal``  a lease, or one of its keys, still existed after it must have expired
``split``    the keys of a lease were not deleted in one revision
``revoke``   a key of the lease still existed at the revision of an acknowledged revoke
``revived``  a lease that had ended was renewed, or a key was attached to it
``undead``   a key was read after its lease had ended
``stale``    "timetolive" showed a lease that had ended
``grows``    the remaining TTL exceeded the granted one, or grew without a refresh or a leader change
``lost``     a put with a lease was acknowledged but is not in the change log
``wrong``    a read differs from the change log at its revision
===========  ==============================================================================================

A lease has ended if it was revoked, expired, or was not found after it had been seen. "Not found" alone is
not final, because an indeterminate grant may still take effect.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, groupby, pairwise
from typing import NamedTuple

from raftkv.lab.checkers.etcd.revision_times import Answered, RevisionTimes, revision_of
from raftkv.lab.checkers.history import NEVER, Change, HistoryError, Operation, Outcome, returned
from raftkv.lab.checkers.values import Maybe, Shapes
from raftkv.lab.checkers.verdict import Findings, Verdict, output_of
from raftkv.lab.checkers.words import as_display

LEASE_SHAPES: Shapes = {
    "grant": ((int, int), (int, int)),
    "keepalive": ((int,), (int, int)),
    "revoke": ((int,), (int,)),
    "timetolive": ((int,), (int, int, int)),
    "put": ((bytes, bytes, int), (int,)),
    "get": ((bytes,), (int, Maybe((bytes, int, int)))),
    "delete": ((bytes,), (int, int)),
}

KeyState = tuple[bytes, int, int] | None
"""The value, mod revision and lease that a read returned, or None if the key did not exist."""


class LeaseRun(NamedTuple):
    """The operations on leases, and the change log (None if it is unknown).

    ``quiet_from`` is the time after which there was no fault and no leader change; with None, leases that
    live too long are not reported. The rest are tolerances in seconds. ``grace``: how long a lease may
    outlive its TTL, to allow for elections. ``slack``: how early it may expire, to allow for clock drift.
    ``in_flight``: how long an unanswered keepalive may take to arrive.
    """

    operations: Sequence[Operation]
    changes: Sequence[Change] | None = None
    quiet_from: float | None = None
    grace: float = 5.0
    slack: float = 0.0
    in_flight: float = 10.0


def check_leases(run: LeaseRun) -> Verdict:
    """Check a run against its change log, or by the responses alone if it has none. Raises HistoryError."""
    check = _Check(run)
    for lease, seen in check.leases.items():
        check.stays_ended(lease, seen)
        check.expires(lease, seen)
        check.never_grows(lease, seen)
    if run.changes is None:
        check.reads_are_not_early()
    else:
        check.against(run.changes)
    verdict = check.findings.verdict(len(run.operations) + len(run.changes or ()))
    # A reused lease id can look like an anomaly, so refuse such a history rather than call it invalid.
    if verdict.anomalies:
        _require_single_grants(run.operations)
    return verdict


def _require_single_grants(operations: Iterable[Operation]) -> None:
    """Refuse a history that reuses a lease id. That is legal, but looks like a lease that came back."""
    grants: dict[int, Operation] = {}
    for one in operations:
        if one.name != "grant" or one.outcome is Outcome.FAIL:
            continue
        lease = lease_of(one)
        first = grants.setdefault(lease, one)
        if lease != 0 and first is not one:
            place = f"grants called at {first.call} and {one.call}"
            raise HistoryError(place, f"both grant lease {lease}; lease ids must be unique")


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
        """The successful operations that found the lease, except revokes."""
        self.gone: list[Operation] = []
        """The successful operations that revoked the lease or did not find it."""
        self.revokes: list[Operation] = []
        self._latest: list[float] = []
        """The running maximum of ``Refresh.latest`` in call order, computed on first use."""

    def deadline(self, call: float) -> float:
        """Return when the lease must have expired, given the grants and keepalives called before ``call``.

        That is one TTL after the latest time at which any of them can have taken effect.
        """
        if not self._latest:
            self._latest = list(accumulate((one.latest for one in self.refreshes), max))
        before = bisect_left(self.refreshes, call, key=lambda one: one.call)
        return self._latest[before - 1] + self.ttl if before else NEVER

    def end(self) -> Operation | None:
        """Return the first operation to return that proves that the lease has ended.

        "No such lease" is also the response before the grant, so it counts only after the lease was seen.
        """
        first_seen = min(map(returned, self.alive), default=NEVER)
        proofs = [one for one in self.gone if one.call > first_seen or (one.name == "revoke" and found(one))]
        return min(proofs, key=returned, default=None)


def found(operation: Operation) -> bool:
    """Return whether a successful operation found its lease.

    "Not found" is recorded as a TTL of 0 or, for a put or a revoke, as revision 0.
    """
    match operation.name, output_of(operation):
        case "grant" | "keepalive", (_, ttl):
            return bool(ttl > 0)
        case "timetolive", (_, _, granted_ttl):
            return bool(granted_ttl > 0)
    return revision_of(operation) > 0


def _state_read(get: Operation) -> KeyState:
    state: KeyState = output_of(get)[1]
    return state


def lease_of(operation: Operation) -> int:
    """Return the lease that an operation names or that a read returned, or 0."""
    match operation.input:
        case ("put", _, _, lease) | ("grant", lease, _) | ("keepalive" | "revoke" | "timetolive", lease):
            return int(lease)
        case ("get", _) if operation.outcome is Outcome.OK and (state := _state_read(operation)) is not None:
            _value, _mod_revision, lease = state
            return int(lease)
    return 0


def group_by_lease(operations: Iterable[Operation], in_flight: float) -> dict[int, LeaseOperations]:
    """Group operations by lease. An unanswered refresh may take effect up to ``in_flight`` after its call."""
    leases: dict[int, LeaseOperations] = {}
    for operation in sorted(operations, key=lambda one: one.call):
        lease = lease_of(operation)
        if lease and operation.outcome is not Outcome.FAIL:
            _add_operation(leases.setdefault(lease, LeaseOperations()), operation, in_flight)
    return leases


def _add_operation(seen: LeaseOperations, operation: Operation, in_flight: float) -> None:
    """Record what an operation that did not fail shows about its lease."""
    if operation.name == "revoke":
        seen.revokes.append(operation)
    if operation.name == "grant":
        _name, _lease, requested_ttl = operation.input
        seen.ttl = max(seen.ttl, int(requested_ttl))
    is_refresh = operation.name in ("grant", "keepalive")
    # An unanswered grant or keepalive may still take effect, up to ``in_flight`` seconds after its call.
    if operation.outcome is not Outcome.OK:
        if is_refresh:
            seen.refreshes.append(Refresh(operation.call, latest=operation.call + in_flight))
        return
    if operation.name == "revoke" or not found(operation):
        seen.gone.append(operation)
        return
    seen.alive.append(operation)
    if is_refresh:
        seen.refreshes.append(Refresh(operation.call, latest=returned(operation)))
        _revision, ttl = output_of(operation)
        seen.ttl = max(seen.ttl, int(ttl))
        earliest_expiry = operation.call + int(ttl)
        if earliest_expiry > seen.not_before:
            seen.not_before, seen.refreshed_by = earliest_expiry, operation


class Attachment(NamedTuple):
    """The revisions from ``first`` up to ``until`` during which a key was attached to a lease."""

    key: bytes
    first: int
    until: float = NEVER


class LeaseEnd(NamedTuple):
    """A revision that deleted ``keys`` of a lease.

    ``left`` are the keys that were still attached afterwards.
    """

    lease: int
    revision: int
    keys: tuple[bytes, ...]
    left: tuple[bytes, ...]


class Attachments:
    """Key attachments from the change log.

    ``ends`` is in revision order; ``late`` has puts to ended leases.
    """

    def __init__(self, changes: Sequence[Change], by_client: Callable[[Change], bool]) -> None:
        """Replay the change log, to find when each key was attached to a lease and when leases ended.

        ``by_client`` returns whether a deletion may have been requested by a client. Any other ends a lease.
        """
        self.of: dict[int, list[Attachment]] = {}
        """Lease -> the periods during which keys were attached to it."""
        self.ends: list[LeaseEnd] = []
        self.ended: dict[int, int] = {}
        """Lease -> the revision of its first end."""
        self.late: list[Change] = []
        """The puts that attached a key to a lease which had already ended."""
        self._by_client = by_client
        self._lease: dict[bytes, tuple[int, int]] = {}
        """Attached key -> its lease, and the revision that attached it."""
        self._keys: dict[int, dict[bytes, int]] = {}
        """Lease -> attached key -> the revision that attached it."""
        for revision, group in groupby(changes, key=lambda change: change.revision):
            self._revision(revision, list(group))
        # The keys that are still attached at the end of the log.
        for lease, keys in self._keys.items():
            self.of.setdefault(lease, []).extend(Attachment(key, first) for key, first in keys.items())

    def _revision(self, revision: int, changes: Sequence[Change]) -> None:
        """Apply the changes of one revision. A deletion that no client requested is the end of a lease."""
        expired: dict[int, list[bytes]] = {}
        for change in changes:
            lease = self._detach(change)
            if change.value is not None and change.lease:
                self._attach(change)
            elif change.value is None and lease and not self._by_client(change):
                expired.setdefault(lease, []).append(change.key)
        for lease, keys in expired.items():
            self.ends.append(LeaseEnd(lease, revision, keys=tuple(keys), left=tuple(self._keys[lease])))
            self.ended.setdefault(lease, revision)

    def _detach(self, change: Change) -> int:
        """End the attachment of a changed key. Return the lease that it had, or 0."""
        lease, first = self._lease.pop(change.key, (0, 0))
        if lease:
            del self._keys[lease][change.key]
            self.of.setdefault(lease, []).append(Attachment(change.key, first, change.revision))
        return lease

    def _attach(self, change: Change) -> None:
        if change.lease in self.ended:
            self.late.append(change)
        self._lease[change.key] = (change.lease, change.revision)
        self._keys.setdefault(change.lease, {})[change.key] = change.revision


class _Check:
    """Checks for one run. ``_changing`` has each key's puts and deletes that may have taken effect."""

    def __init__(self, run: LeaseRun) -> None:
        self.leases = group_by_lease(run.operations, run.in_flight)
        self.findings = Findings()
        self._run = run
        self._answered = [one for one in run.operations if one.outcome is Outcome.OK]
        # The end of the run: the time of the last response.
        self._ended = max(map(returned, self._answered), default=-NEVER)
        self._times = RevisionTimes(Answered(one, revision_of(one)) for one in self._answered)
        # Key -> its puts and deletes that may have taken effect, in call order.
        self._changing: dict[bytes, list[Operation]] = {}
        self._deleted: set[tuple[bytes, int]] = set()
        """Key and revision of each acknowledged delete."""
        self._first_indeterminate_delete: dict[bytes, float] = {}
        for one in sorted(run.operations, key=lambda one: one.call):
            if one.name in ("put", "delete") and one.outcome is not Outcome.FAIL:
                self._changing.setdefault(one.key, []).append(one)
            if one.name == "delete" and one.outcome is Outcome.OK:
                self._deleted.add((one.key, _deleted_at(one)))
            elif one.name == "delete" and one.outcome is Outcome.UNKNOWN:
                self._first_indeterminate_delete.setdefault(one.key, one.call)

    # ---------------------------------------------------------------- checks of the responses

    def stays_ended(self, lease: int, seen: LeaseOperations) -> None:
        """Find operations that saw a lease after it had ended."""
        end = seen.end()
        if end is None:
            return
        newest = max((one for one in seen.alive if returned(one) < end.call), key=revision_of, default=None)
        for one in seen.alive:
            if one.call <= returned(end):
                continue
            # The anomaly is named after the kind of operation that saw the lease.
            name = {"timetolive": "stale", "get": "undead"}.get(one.name, "revived")
            if end.name == "revoke" and found(end):
                sentence = f"a {one.name} found lease {lease}, although that lease had been revoked"
                self.findings.blame(name, one, sentence, end)
            elif newest is not None and 0 < revision_of(end) < revision_of(newest):
                sentence = f"a {end.name} answered at an old revision, and did not find lease {lease}"
                self.findings.blame(name, end, sentence, newest, one)
            else:
                sentence = f"a {end.name} did not find lease {lease}, but a later {one.name} did"
                self.findings.blame_either(name, sentence, end, one)

    def expires(self, lease: int, seen: LeaseOperations) -> None:
        """Find operations that saw a lease after it must have expired.

        A leader change restarts the TTL, so it counts from the last refresh or from ``quiet_from``, the end
        of the faults, whichever is later. Without ``quiet_from``, nothing can be concluded.
        """
        if self._run.quiet_from is None:
            return
        for one in seen.alive:
            deadline = max(seen.deadline(one.call), self._run.quiet_from + seen.ttl) + self._run.grace
            if one.call > deadline:
                sentence = f"a {one.name} found lease {lease}, which had to be gone by {deadline:.3f} s"
                self.findings.blame("eternal", one, sentence)

    def never_grows(self, lease: int, seen: LeaseOperations) -> None:
        """Check that the remaining TTL never exceeds the granted one, and grows only for a reason.

        Between two consecutive responses, there are two reasons. A keepalive may have come in between. Or a
        new leader restarted the TTL, which leaves at least the granted TTL, minus the time since the first
        call, minus a second for rounding.
        """
        queries = [one for one in seen.alive if one.name == "timetolive"]
        for one in queries:
            _, left, granted = output_of(one)
            if left > granted + self._run.grace:
                self.findings.blame("grows", one, f"lease {lease} of {granted} s had {left} s left")
        for one, other in pairwise(queries):
            _revision, before, _granted = output_of(one)
            _revision, left, granted = output_of(other)
            grew = returned(one) < other.call and left > before
            least_after_restart = granted - (returned(other) - one.call) - 1
            if not grew or left >= least_after_restart:
                continue
            in_between = (
                refresh.call <= returned(other) and refresh.latest >= one.call for refresh in seen.refreshes
            )
            if not any(in_between):
                text = f"lease {lease} had {before} s left and then {left} s, and nobody had renewed it"
                self.findings.blame("grows", other, text, one)

    def reads_are_not_early(self) -> None:
        """Find keys that disappeared before their lease could expire.

        This is certain only for keys that were written once and never deleted by a client.
        """
        for read in self._answered:
            if read.name != "get" or _state_read(read) is not None:
                continue
            writes = self._changing.get(read.key, [])
            if len(writes) != 1:
                continue
            [put] = writes
            if put.name != "put" or put.outcome is not Outcome.OK or returned(put) >= read.call:
                continue
            if lease_of(put) and found(put):
                what = f"a read did not find {as_display(read.key)!r}"
                self._early(lease_of(put), read, what, is_proof_wrong=True)

    def _early(self, lease: int, proof: Operation, what: str, *, is_proof_wrong: bool) -> None:
        """Report that a lease's key was deleted before the lease could have expired, unless it was revoked.

        The deletion had happened by the time ``proof`` returned. ``what`` describes it for the message. If
        that answer only dates the deletion, the wrong one is the promise of the last grant or keepalive.
        """
        seen = self.leases.get(lease)
        if seen is None or seen.refreshed_by is None:
            return
        may_have_expired = returned(proof) >= seen.not_before - self._run.slack
        if may_have_expired:
            return
        if any(one.call <= returned(proof) and self._may_end(one) for one in seen.revokes):
            return
        promise = f"a {seen.refreshed_by.name} had promised lease {lease} until {seen.not_before:.3f} s"
        sentence = f"{what} by {returned(proof):.3f} s, but {promise}"
        wrong, other = (proof, seen.refreshed_by) if is_proof_wrong else (seen.refreshed_by, proof)
        self.findings.blame("early", wrong, sentence, other)

    @staticmethod
    def _may_end(revoke: Operation) -> bool:
        return revoke.outcome is Outcome.UNKNOWN or found(revoke)

    # ---------------------------------------------------------------- checks against the change log

    def against(self, changes: Sequence[Change]) -> None:
        """Check the run against the change log."""
        attachments = Attachments(changes, self._may_be_by_client)
        for end in attachments.ends:
            self._end(end, attachments)
        for change in attachments.late:
            text = f"lease {change.lease} ended at revision {attachments.ended[change.lease]}, and"
            self.findings.add(
                "revived",
                f"{text} {as_display(change.key)!r} was attached to it at revision {change.revision}",
            )
        for lease, of_lease in attachments.of.items():
            for attachment in of_lease:
                self._attachment(lease, attachment)
        self._puts(changes)
        self._reads(changes)
        self._check_undead(attachments)

    def _check_undead(self, attachments: Attachments) -> None:
        """Find reads of a key with a lease that had ended by the read's revision."""
        for one in self._answered:
            if one.name != "get":
                continue
            lease = lease_of(one)
            if lease in attachments.ended and revision_of(one) >= attachments.ended[lease]:
                sentence = (
                    f"a get found lease {lease}, which had ended at revision {attachments.ended[lease]}"
                )
                self.findings.blame("undead", one, sentence)

    def _may_be_by_client(self, deletion: Change) -> bool:
        """Return whether a client's delete, acknowledged or indeterminate, may explain a deletion."""
        if (deletion.key, deletion.revision) in self._deleted:
            return True
        call = self._first_indeterminate_delete.get(deletion.key)
        if call is None:
            return False
        first_after_deletion = self._times.reached(deletion.revision)
        return first_after_deletion is None or call <= returned(first_after_deletion)

    def _end(self, end: LeaseEnd, attachments: Attachments) -> None:
        """Check that the end of a lease deleted all its keys in one revision, and did not come early."""
        keys = ", ".join(as_display(key) for key in end.keys)
        # Keys were left attached, or an earlier revision had already deleted some.
        if end.left or attachments.ended[end.lease] != end.revision:
            left = ", ".join(as_display(key) for key in end.left) or "the others earlier"
            text = f"revision {end.revision} deleted {keys} of lease {end.lease}, but not all: {left}"
            self.findings.add("split", text)
        # The first response with this revision or a later one shows by when the keys were deleted.
        proof = self._times.reached(end.revision)
        if proof is not None:
            self._early(end.lease, proof, f"revision {end.revision} had deleted {keys}", is_proof_wrong=False)

    def _attachment(self, lease: int, attachment: Attachment) -> None:
        """Check that a key was not attached at or after a revoke of its lease, and did not stay forever."""
        seen = self.leases.get(lease)
        if seen is None:
            return
        key = as_display(attachment.key)
        for one in seen.revokes:
            if one.outcome is not Outcome.OK or revision_of(one) == 0:  # 0: the lease was not found
                continue
            revision = revision_of(one)
            if attachment.first <= revision < attachment.until:
                text = f"lease {lease} was revoked by revision {revision}, but {key!r} still existed"
                self.findings.blame("revoke", one, text)
            elif attachment.first > revision:
                text = f"lease {lease} was revoked by revision {revision}, but {key!r} was attached to it"
                self.findings.add("revived", f"{text} at revision {attachment.first}", one)
        if attachment.until == NEVER and self._run.quiet_from is not None:
            self._outlives(lease, seen, attachment)

    def _outlives(self, lease: int, seen: LeaseOperations, attachment: Attachment) -> None:
        """Report a key that still exists at the end of the run, although its lease must have expired.

        A leader change restarts the TTL, so it counts from the last refresh or from ``quiet_from``, the end
        of the faults, whichever is later.
        """
        ended = self._ended
        deadline = max(seen.deadline(call=NEVER), (self._run.quiet_from or 0) + seen.ttl) + self._run.grace
        if ended > deadline:
            text = f"{as_display(attachment.key)!r} of lease {lease} existed at the end, at {ended:.3f} s"
            self.findings.add("eternal", f"{text}, but had to be gone by {deadline:.3f} s")

    def _puts(self, changes: Sequence[Change]) -> None:
        """Check that the change log has each acknowledged put at the revision of its response."""
        logged = {(change.revision, change.key): change for change in changes}
        for put in self._acknowledged():
            _name, key, value, lease = put.input
            change = logged.get((revision_of(put), key))
            if change is None:
                what = "there is no such change"
            elif (change.value, change.lease) != (value, lease):
                what = f"it is {as_display(change.value)!r} with lease {change.lease}"
            else:
                continue
            self.findings.blame("lost", put, f"a put was acknowledged, but in the change log {what}")

    def _reads(self, changes: Sequence[Change]) -> None:
        """Compare each read with the key's state at the revision of its response."""
        changes_of: dict[bytes, list[Change]] = {}
        for change in changes:
            changes_of.setdefault(change.key, []).append(change)
        for read in self._answered:
            if read.name != "get":
                continue
            logged = _state_at(changes_of.get(read.key, []), revision_of(read))
            if _state_read(read) != logged:
                there = "nothing"
                if logged is not None:
                    value, mod_revision, lease = logged
                    there = f"{as_display(value)!r} since revision {mod_revision}, with lease {lease}"
                self.findings.blame("wrong", read, f"a get differs from the change log, which has {there}")

    def _acknowledged(self) -> Iterator[Operation]:
        return (one for one in self._answered if one.name == "put" and found(one))


def _state_at(changes: Sequence[Change], revision: int) -> KeyState:
    """Return the state of a key at a revision, given all changes of that key."""
    count = bisect_right(changes, revision, key=lambda change: change.revision)
    if count == 0:
        return None
    last = changes[count - 1]
    return None if last.value is None else (last.value, last.revision, last.lease)


def _deleted_at(delete: Operation) -> int:
    """Return the revision at which a successful delete removed its key, or 0 if the key did not exist."""
    revision, count = output_of(delete)
    return int(revision) if count else 0

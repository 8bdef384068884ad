"""Lock checker: tokens increase, and a client that lost the lock cannot write under it.

A holder's *token* is the create revision of its lock key. These are the operations and their outputs; the
names of locks and resources are bytes:

==================================================  =======================================================
``("acquire", lock)``                               ``(revision, key, token)``, when the lock is held
``("update", lock, token, resource, seen, value)``  ``(revision, succeeded)``
``("release", lock, token)``                        ``(revision,)``
``("lost", lock, token)``                           ``()``
==================================================  =======================================================

``revision`` comes from the header of the last response. "update" is the write of a read-modify-write on the
protected resource: ``seen`` is the mod revision that the holder read (0 if absent), and ``value`` is the new
value. With fencing it is a txn that compares the lock key's create revision with the token, and ``succeeded``
is the result. Without fencing it is a plain put, which always succeeds. "lost" is not a request: it marks
when the holder learned that its lease had ended. A client believes that it holds the lock from the return of
"acquire" until it calls "release", records "lost", or sees an update fail.

Lock keys have the form ``lock/ID``, as in etcd's recipe. Only updates change a resource. An indeterminate
update is traced only if its value is unique. The anomalies:

===============  ==========================================================================================
``token``        tokens did not increase in the order of acquisition, or two holders had the same token
``fencing``      a fenced update took effect after another client got the lock, or without a lock key
``exclusion``    a client got the lock while an older lock key existed
``ghost``        a client got the lock although its key had been deleted
``lost-update``  an update overwrote one that its holder had not read
``lost``         an update was acknowledged but is not in the change log
``overlap``      two clients believed that they held the lock at the same time
===============  ==========================================================================================

With fencing, ``overlap`` is not an anomaly, because messages and processes can be delayed for any time.
Without fencing, pauses are expected to cause ``overlap`` and ``lost-update``, and the verdict is still
invalid.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import accumulate
from typing import NamedTuple

from raftkv.lab.checkers.etcd.queues import Queue, queues_of
from raftkv.lab.checkers.etcd.revision_times import revision_of
from raftkv.lab.checkers.history import NEVER, Change, Operation, Outcome, returned
from raftkv.lab.checkers.values import Shapes
from raftkv.lab.checkers.verdict import Anomaly, Findings, Verdict, output_of
from raftkv.lab.checkers.words import as_display, describe

LOCK_SHAPES: Shapes = {
    "acquire": ((bytes,), (int, bytes, int)),
    "update": ((bytes, int, bytes, int, bytes), (int, bool)),
    "release": ((bytes, int), (int,)),
    "lost": ((bytes, int), ()),
}

EXPECTED_UNFENCED = ("overlap", "lost-update")
"""Anomalies that any lock without fencing eventually shows."""


class LockRun(NamedTuple):
    """The operations on locks, whether updates were fenced, and the change log (None if it is unknown)."""

    operations: Sequence[Operation]
    fenced: bool
    changes: Sequence[Change] | None = None


NOTE = "expected under pauses of a lock without fencing"


def check_locks(run: LockRun) -> Verdict:
    """Check a run. Without a change log, only the responses are compared with each other."""
    check = _Check(run)
    queues = None if run.changes is None else queues_of(run.changes)
    for name, operations in _by_name(run.operations).items():
        acquired = [one for one in operations if one.name == "acquire" and one.outcome is Outcome.OK]
        updates = [one for one in operations if _succeeded(one)]
        check.tokens(acquired)
        if run.fenced:
            check.fencing(updates, acquired)
        else:
            check.overlap(operations, acquired)
        if queues is None:
            continue
        queue = queues.get(name, Queue(()))
        check.positions(acquired, queue)
        if run.fenced:
            check.guarded(updates, queue)
    check.updates(run.changes)
    verdict = check.findings.verdict(len(run.operations))
    expected = not run.fenced and verdict.anomalies and all(map(_is_expected, verdict.anomalies))
    return verdict._replace(reason=f"{verdict.reason}; {NOTE}") if expected else verdict


def _is_expected(anomaly: Anomaly) -> bool:
    return anomaly.name in EXPECTED_UNFENCED


def _by_name(operations: Sequence[Operation]) -> dict[bytes, list[Operation]]:
    found: dict[bytes, list[Operation]] = {}
    for one in operations:
        found.setdefault(one.key, []).append(one)
    return found


def _token(operation: Operation) -> int:
    """Return the token that an operation carries or, for an acquire, received."""
    if operation.name == "acquire":
        _revision, _key, token = output_of(operation)
    else:
        _name, _lock, token, *_rest = operation.input
    return int(token)


def _hold_ends(operations: Sequence[Operation], acquired: Sequence[Operation]) -> dict[int, float]:
    """Return, for each token, when its holder stopped believing that it held the lock."""
    ends = {_token(one): NEVER for one in acquired}
    for one in operations:
        if one.name in ("release", "lost"):
            end = one.call
        elif _refused(one):
            end = returned(one)
        else:
            continue
        ends[_token(one)] = min(end, ends.get(_token(one), NEVER))
    return ends


class Hold(NamedTuple):
    """An interval in which a client believed that it held a lock. ``end`` is infinite if it never stopped."""

    lock: bytes
    process: int
    token: int
    begin: float
    end: float


def holds_of(run: LockRun) -> list[Hold]:
    """Return all holds, ordered by their beginning."""
    found = []
    for name, operations in _by_name(run.operations).items():
        acquired = [one for one in operations if one.name == "acquire" and one.outcome is Outcome.OK]
        ends = _hold_ends(operations, acquired)
        found += [Hold(name, one.process, _token(one), returned(one), ends[_token(one)]) for one in acquired]
    return sorted(found, key=lambda hold: hold.begin)


class _Applied(NamedTuple):
    """An update, and the revision at which it took effect."""

    revision: int
    update: Operation


class _Check:
    def __init__(self, run: LockRun) -> None:
        self.findings = Findings()
        self._run = run

    def tokens(self, acquired: Sequence[Operation]) -> None:
        """Check that tokens are unique and increase in the order of acquisition."""
        latest: Operation | None = None  # of the acquires with lower tokens, the one called last
        previous: Operation | None = None
        for one in sorted(acquired, key=_token):
            if previous is not None and _token(previous) == _token(one):
                first, second = sorted((previous, one), key=returned)
                self.findings.blame("token", second, "a second holder got the same token", first)
            if latest is not None and returned(one) < latest.call:
                self.findings.blame("token", latest, "a later holder got a lower token", one)
            previous = one
            if latest is None or one.call > latest.call:
                latest = one

    def positions(self, acquired: Sequence[Operation], queue: Queue) -> None:
        """Check that each client that got the lock was at the front of the queue.

        The queue has the lock keys from the change log. Each exists from its create revision, the token,
        until revision ``until``. A "ghost" is a holder whose key did not exist.
        """
        for one in acquired:
            revision, key, token = output_of(one)
            candidate = queue.candidate(token)
            if candidate is None or candidate.key != key:
                self._ghost(one, key, "never there")
            elif candidate.until <= revision:
                self._ghost(one, key, f"gone at revision {candidate.until}")
            elif queue.front_from(token) > revision:
                sentence = f"a client got the lock at revision {revision}, while an older key was there"
                self.findings.blame("exclusion", one, sentence)

    def _ghost(self, acquire: Operation, key: bytes, state: str) -> None:
        self.findings.blame(
            "ghost", acquire, f"a client got the lock, but its key {as_display(key)!r} was {state}"
        )

    def fencing(self, updates: Sequence[Operation], acquired: Sequence[Operation]) -> None:
        """Find fenced updates that succeeded after another client got the lock."""
        # By revision: no update may follow one with a higher token.
        newest: Operation | None = None
        for update in sorted(updates, key=revision_of):
            if newest is None or _token(update) > _token(newest):
                newest = update
            elif _token(update) < _token(newest):
                sentence = "an update succeeded after one with a higher token"
                self.findings.blame("fencing", update, sentence, newest)
        # In real time: no update may be called after an acquire with a higher token has returned.
        by_return = sorted(acquired, key=returned)
        highest_so_far = list(accumulate(by_return, partial(max, key=_token)))
        for update in updates:
            count = bisect_left(by_return, update.call, key=returned)
            holder = highest_so_far[count - 1] if count else None
            if holder is not None and _token(holder) > _token(update):
                sentence = "an update succeeded after another client had got the lock"
                self.findings.blame("fencing", update, sentence, holder)

    def guarded(self, updates: Sequence[Operation], queue: Queue) -> None:
        """Find fenced updates that succeeded at a revision at which their holder's lock key did not exist.

        The key existed from its create revision, which is the token, until revision ``until``.
        """
        for one in updates:
            revision, candidate = revision_of(one), queue.candidate(_token(one))
            if candidate is None or not candidate.token < revision < candidate.until:
                sentence = f"an update succeeded at revision {revision}, when its lock key did not exist"
                self.findings.blame("fencing", one, sentence)

    def overlap(self, operations: Sequence[Operation], acquired: Sequence[Operation]) -> None:
        """Find two clients that believed that they held the lock at the same time."""
        ends = _hold_ends(operations, acquired)
        longest: Operation | None = None  # of the earlier acquires, the one whose hold ends last
        for one in sorted(acquired, key=returned):
            if longest is not None and returned(one) < ends[_token(longest)]:
                text = "the second client got the lock while the first still believed that it held it"
                self.findings.add("overlap", f"{text}\n{describe(longest)}\n{describe(one)}", longest, one)
            if longest is None or ends[_token(one)] > ends[_token(longest)]:
                longest = one

    # ---------------------------------------------------------------- the protected resource

    def updates(self, changes: Sequence[Change] | None) -> None:
        """Find acknowledged updates that the change log lacks, and those that overwrote an unread value."""
        logged = {(change.key, change.value, change.revision) for change in changes or ()}
        revisions = {(change.key, change.value): change.revision for change in changes or ()}
        updates = [
            one for one in self._run.operations if one.name == "update" and one.outcome is not Outcome.FAIL
        ]
        writers = Counter(map(_written_by, updates))
        by_resource: dict[bytes, list[_Applied]] = {}
        for one in updates:
            resource, value = _written_by(one)
            if _succeeded(one):
                revision = revision_of(one)
                if changes is not None and (resource, value, revision) not in logged:
                    sentence = "an update was acknowledged, but the change log has no such change"
                    self.findings.blame("lost", one, sentence)
            elif writers[resource, value] == 1:  # a unique value shows whether, and when, it took effect
                revision = revisions.get((resource, value), 0)
            else:
                continue
            # Revision 0 means that the change log does not show this update.
            if revision:
                by_resource.setdefault(resource, []).append(_Applied(revision, one))
        for applied in by_resource.values():
            self._overwritten(sorted(applied, key=lambda one: one.revision))

    def _overwritten(self, applied: Sequence[_Applied]) -> None:
        """Find lost updates: those that took effect between another update's read and its write.

        ``applied`` has the updates of one resource in revision order. A holder may overwrite its own
        indeterminate update, because it cannot know when that takes effect.
        """
        for number, (revision, update) in enumerate(applied):
            if update.outcome is not Outcome.OK:
                continue
            _name, _lock, token, _resource, revision_read, _value = update.input
            for position in reversed(range(number)):
                other_revision, other = applied[position]
                if other_revision <= revision_read:
                    break
                is_own_indeterminate = _token(other) == token and other.outcome is Outcome.UNKNOWN
                if not is_own_indeterminate:
                    sentence = (
                        f"the update at revision {revision} overwrote that at revision {other_revision}"
                    )
                    self.findings.blame("lost-update", update, f"{sentence} without reading it", other)
                    break


def _written_by(update: Operation) -> tuple[bytes, bytes]:
    """Return the resource that an update writes, and its new value."""
    _verb, _lock, _token, resource, _seen, value = update.input
    return resource, value


def _succeeded(operation: Operation) -> bool:
    if operation.name != "update" or operation.outcome is not Outcome.OK:
        return False
    _revision, succeeded = output_of(operation)
    return bool(succeeded)


def _refused(operation: Operation) -> bool:
    update = operation.name == "update" and operation.outcome is Outcome.OK
    return update and not _succeeded(operation)

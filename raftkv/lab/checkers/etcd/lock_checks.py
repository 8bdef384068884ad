"""The check of locks; ``lock`` has the rules."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.etcd.lock import EXPECTED_UNFENCED, LockRun
from raftkv.lab.checkers.etcd.queues import Queue, queues_of
from raftkv.lab.checkers.etcd.revision_times import NEVER, returned
from raftkv.lab.checkers.findings import Findings, output_of, describe, as_display
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.verdict import Anomaly, Verdict

NOTE = "expected under pauses of a lock without fencing"


def check_locks(run: LockRun) -> Verdict:
    """Check a run. Without a change log, only the responses are compared with each other."""
    check = _Check(run)
    queues = None if run.changes is None else queues_of(run.changes)
    for name, operations in _by_name(run.operations).items():
        acquired = [one for one in operations if one.input[0] == "acquire" and one.outcome is Outcome.OK]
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
        found.setdefault(one.input[1], []).append(one)
    return found


def _token(operation: Operation) -> int:
    """Return the token that an operation carries or, for an acquire, received."""
    return int(output_of(operation)[2] if operation.input[0] == "acquire" else operation.input[2])


class _Check:
    def __init__(self, run: LockRun) -> None:
        self.findings = Findings()
        self._run = run

    def tokens(self, acquired: Sequence[Operation]) -> None:
        """Check that tokens are unique and increase in the order of acquisition."""
        latest: Operation | None = None
        previous: Operation | None = None
        for one in sorted(acquired, key=_token):
            if previous is not None and _token(previous) == _token(one):
                self.findings.add("token", f"two holders have one token: {describe(previous)}; {describe(one)}", previous, one)
            if latest is not None and returned(one) < latest.call:
                text = f"the second acquired the lock later but has a lower token: {describe(one)}; {describe(latest)}"
                self.findings.add("token", text, one, latest)
            previous = one
            latest = one if latest is None or one.call > latest.call else latest

    def positions(self, acquired: Sequence[Operation], queue: Queue) -> None:
        """Check that each client that got the lock was at the front of the queue."""
        for one in acquired:
            revision, key, token = output_of(one)
            candidate = queue.candidate(token)
            if candidate is None or candidate.key != key or candidate.until <= revision:
                gone = "never there" if candidate is None or candidate.key != key else f"gone at {candidate.until}"
                self.findings.add(
                    "ghost", f"{as_display(key)!r} was {gone}, and its owner got the lock: {describe(one)}", one
                )
            elif queue.front_from(token) > revision:
                text = f"an older key was there until {queue.front_from(token)}: {describe(one)}"
                self.findings.add("exclusion", text, one)

    def fencing(self, updates: Sequence[Operation], acquired: Sequence[Operation]) -> None:
        """Find fenced updates that succeeded after another client got the lock."""
        newest: Operation | None = None
        for one in sorted(updates, key=lambda one: int(output_of(one)[0])):
            if newest is not None and _token(one) < _token(newest):
                self.findings.add("fencing", f"{describe(one)} came after {describe(newest)}", newest, one)
            newest = one if newest is None or _token(one) > _token(newest) else newest
        by_return = sorted(acquired, key=returned)
        highest = list(accumulate(by_return, _newer))
        for one in updates:
            before = bisect_left(by_return, one.call, key=returned)
            if before and _token(highest[before - 1]) > _token(one):
                text = f"{describe(one)} succeeded after {describe(highest[before - 1])}"
                self.findings.add("fencing", text, highest[before - 1], one)

    def guarded(self, updates: Sequence[Operation], queue: Queue) -> None:
        """Find fenced updates that succeeded without a lock key."""
        for one in updates:
            revision, candidate = output_of(one)[0], queue.candidate(_token(one))
            if candidate is None or not candidate.token < revision < candidate.until:
                self.findings.add("fencing", f"there was no lock key at {revision} for {describe(one)}", one)

    def overlap(self, operations: Sequence[Operation], acquired: Sequence[Operation]) -> None:
        """Find two clients that believed that they held the lock at the same time."""
        ends = {_token(one): NEVER for one in acquired}
        for one in operations:
            if one.input[0] in ("release", "lost") or _refused(one):
                end = returned(one) if _refused(one) else one.call
                ends[_token(one)] = min(end, ends.get(_token(one), NEVER))
        longest: Operation | None = None
        for one in sorted(acquired, key=returned):
            if longest is not None and returned(one) < ends[_token(longest)]:
                text = "the second client got the lock while the first still believed that it held it"
                text = f"{text}: {describe(longest)}; {describe(one)}"
                self.findings.add("overlap", text, longest, one)
            if longest is None or ends[_token(one)] > ends[_token(longest)]:
                longest = one

    # ---------------------------------------------------------------- the protected resource

    def updates(self, changes: Sequence[Change] | None) -> None:
        """Find updates that overwrote a value that their holder had not read."""
        facts = {(one.key, one.value): one.revision for one in changes or ()}
        resources: dict[bytes, list[tuple[int, Operation]]] = {}
        for one in self._run.operations:
            if one.input[0] != "update" or one.outcome is Outcome.FAIL:
                continue
            resource, value = one.input[3], one.input[5]
            true = facts.get((resource, value), 0)
            if _succeeded(one) and changes is not None and true != output_of(one)[0]:
                self.findings.add("lost", f"the list of changes has no such change: {describe(one)}", one)
            revision = int(output_of(one)[0]) if _succeeded(one) else true
            if revision:
                resources.setdefault(resource, []).append((revision, one))
        for made in resources.values():
            self._overwritten(sorted(made, key=lambda pair: pair[0]))

    def _overwritten(self, made: Sequence[tuple[int, Operation]]) -> None:
        """Compare each update with the updates between its read and its write.

        A holder may overwrite its own indeterminate update, because it cannot know when that takes effect.
        """
        for number, (revision, one) in enumerate(made):
            seen = int(one.input[4])
            for position in reversed(range(number)):
                earlier, other = made[position]
                if earlier <= seen:
                    break
                own = _token(other) == _token(one) and other.outcome is Outcome.UNKNOWN
                if not own and one.outcome is Outcome.OK:
                    text = f"{describe(one)} at {revision} overwrote {describe(other)} at {earlier} without reading it"
                    self.findings.add("lost-update", text, other, one)
                    break


def _succeeded(operation: Operation) -> bool:
    if operation.input[0] != "update" or operation.outcome is not Outcome.OK:
        return False
    return bool(output_of(operation)[1])


def _refused(operation: Operation) -> bool:
    update = operation.input[0] == "update" and operation.outcome is Outcome.OK
    return update and not _succeeded(operation)


def _newer(one: Operation, other: Operation) -> Operation:
    return one if _token(one) >= _token(other) else other

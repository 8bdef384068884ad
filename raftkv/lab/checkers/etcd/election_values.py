"""What the leaders of an election proclaimed, and whether that is what others read."""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.etcd.revision_times import NEVER, returned
from raftkv.lab.checkers.findings import Findings, output_of, describe, as_display
from raftkv.lab.checkers.history import Operation, Outcome


class ChangeIndex:
    """Indexes of the list of changes, shared by all elections of a run."""

    def __init__(self, changes: Sequence[Change]) -> None:
        self.by_revision_and_key = {(one.revision, one.key): one for one in changes}
        self.by_key_and_value = {(one.key, one.value): one for one in changes}
        self.by_revision_and_value = {(one.revision, one.value): one for one in changes}


_Leader = tuple[bytes, int, int, bytes]


class Values:
    """Checks that the values which clients read in one election were proclaimed by its leaders."""

    def __init__(self, operations: Sequence[Operation], facts: ChangeIndex | None, findings: Findings) -> None:
        self._findings = findings
        self._operations = operations
        self._facts = facts
        self._known = {output_of(one)[1]: one for one in operations if _succeeded(one, "campaign")}
        self._proclaims: dict[int, list[Operation]] = {}
        for one in operations:
            if one.input[0] == "proclaim" and (one.outcome is Outcome.UNKNOWN or _succeeded(one, "proclaim")):
                self._proclaims.setdefault(int(one.input[2]), []).append(one)
        self._newest_until: dict[int, list[Operation]] = {}
        """Token -> for each acknowledged proclamation, the highest in revision of those returned by then."""
        self._first_calls: dict[tuple[int, int | None, bytes], float] = {}
        """Token, revision (None if indeterminate) and value -> the first call that proclaimed it."""
        for token, proclaims in self._proclaims.items():
            proclaims.sort(key=returned)
            acknowledged = (one for one in proclaims if one.outcome is Outcome.OK)
            self._newest_until[token] = list(accumulate(acknowledged, _newer))
            for one in proclaims:
                made = token, output_of(one)[0] if one.outcome is Outcome.OK else None, _value(one)
                self._first_calls[made] = min(one.call, self._first_calls.get(made, NEVER))

    def check(self) -> None:
        """Check all reads and streams, and all acknowledged writes."""
        for one, leader in self._seen():
            if self._facts is not None:
                self._true(one, leader, self._facts)
            if leader[1] in self._known:
                self._proclaimed(one, leader)
            if one.input[0] == "leader":
                self._newest(one, leader)
        if self._facts is not None:
            self._kept(self._facts)

    def _seen(self) -> Iterator[tuple[Operation, _Leader]]:
        for one in self._operations:
            if _succeeded(one, "leader") and output_of(one)[1] is not None:
                yield one, output_of(one)[1]
            elif _succeeded(one, "observe"):
                yield from ((one, leader) for leader in output_of(one))

    def _true(self, read: Operation, leader: _Leader, facts: ChangeIndex) -> None:
        key, token, revision, value = leader
        fact = facts.by_revision_and_key.get((revision, key))
        if fact is None or fact.value != value or fact.create_revision not in (0, token):
            true = "nothing" if fact is None else f"{as_display(fact.value)!r}, created at {fact.create_revision}"
            text = f"the list of changes has {true} at {revision}: {describe(read)}"
            self._findings.add("value", text, read)

    def _proclaimed(self, read: Operation, leader: _Leader) -> None:
        """Check that the value was proclaimed: by the campaign if its revision is the key's create revision.
        """
        _, token, revision, value = leader
        campaign = self._known[token]
        if revision == token:
            proclaimed = _value(campaign) == value
        else:
            calls = (self._first_calls.get((token, one, value)) for one in (revision, None))
            proclaimed = any(call is not None and call <= returned(read) for call in calls)
        if not proclaimed:
            text = f"{as_display(value)!r} was not proclaimed by leader {token} in revision {revision}"
            self._findings.add("value", f"{text}: {describe(read)}", campaign, read)

    def _newest(self, read: Operation, leader: _Leader) -> None:
        """Check that a linearizable read is not older than a proclamation that returned before it."""
        proclaims = self._proclaims.get(leader[1], [])
        count = bisect_left(proclaims, read.call, key=returned)
        newest = self._newest_until[leader[1]][count - 1] if count else None
        if newest is not None and output_of(newest)[0] > leader[2]:
            self._findings.add("stale", f"{describe(read)} after {describe(newest)}", newest, read)

    def _kept(self, facts: ChangeIndex) -> None:
        """Find acknowledged campaigns and proclamations that the change log lacks."""
        for token, campaign in self._known.items():
            fact = facts.by_key_and_value.get((output_of(campaign)[0], _value(campaign)))
            if fact is None or fact.create_revision not in (0, token):
                self._lost(campaign)
        for one in (one for of in self._proclaims.values() for one in of if one.outcome is Outcome.OK):
            fact = facts.by_revision_and_value.get((output_of(one)[0], _value(one)))
            if fact is None:
                self._lost(one)
            elif fact.create_revision not in (0, int(one.input[2])):
                text = f"the key belonged to leader {fact.create_revision}: {describe(one)}"
                self._findings.add("deposed", text, one)

    def _lost(self, operation: Operation) -> None:
        text = f"the list of changes has no such change: {describe(operation)}"
        self._findings.add("lost", text, operation)


def _succeeded(operation: Operation, name: str) -> bool:
    """Return whether this is a successful operation called ``name`` that had its intended effect."""
    if operation.input[0] != name or operation.outcome is not Outcome.OK:
        return False
    return name != "proclaim" or bool(output_of(operation)[1])


def _newer(one: Operation, other: Operation) -> Operation:
    return one if output_of(one)[0] > output_of(other)[0] else other


def _value(operation: Operation) -> bytes:
    value: bytes = operation.input[-1]
    return value

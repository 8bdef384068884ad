"""Election checker: one leader at a time, with increasing tokens, and a replaced leader cannot proclaim.

A candidate's *token* is the create revision of its key, and candidates lead in token order. These are the
operations and their outputs; election names and values are bytes:

========================================  ===============================================
``("campaign", election, value)``         ``(key, token)``, when elected
``("proclaim", election, token, value)``  ``(revision, succeeded)``; false: "election: not leader"
``("resign", election, token)``           ``(revision,)``
``("leader", election)``                  ``(revision, leader)``; None: "election: no leader"
``("observe", election)``                 ``(leader, ...)``, as one stream delivered them
========================================  ===============================================

A ``leader`` is ``(key, token, mod_revision, value)``. ``revision`` comes from the response header, and is 0
if there is none. "leader" is a linearizable read; "observe" may repeat a leader. Keys have the form
``election/ID``, as in etcd's recipe. The anomalies:

===============  ==========================================================================================
``two-leaders``  two leaders at one revision, or one elected while an older candidate's key existed
``backwards``    an older candidate led after a newer one, or after there was no leader
``ghost``        a candidate was elected although its key was deleted before its turn
``deposed``      a replaced leader proclaimed a value
``value``        a leader had a value that it had not proclaimed at that revision
``stale``        a value was read after a newer one had been proclaimed
``wrong``        a read shows another leader than the change log has at that revision
``lost``         a campaign or proclamation was acknowledged but is not in the change log
===============  ==========================================================================================
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, pairwise
from typing import NamedTuple

from raftkv.lab.checkers.etcd.queues import Queue, queues_of
from raftkv.lab.checkers.etcd.revision_times import Answered, RevisionTimes, revision_of
from raftkv.lab.checkers.history import NEVER, Change, Operation, Outcome, returned
from raftkv.lab.checkers.values import Many, Maybe, Shapes
from raftkv.lab.checkers.verdict import Findings, Verdict, output_of
from raftkv.lab.checkers.words import as_display

LEADER = (bytes, int, int, bytes)

ELECTION_SHAPES: Shapes = {
    "campaign": ((bytes, bytes), (bytes, int)),
    "proclaim": ((bytes, int, bytes), (int, bool)),
    "resign": ((bytes, int), (int,)),
    "leader": ((bytes,), (int, Maybe(LEADER))),
    "observe": ((bytes,), Many(LEADER)),
}


class ElectionRun(NamedTuple):
    """The operations of candidates and observers, and the change log (None if it is unknown)."""

    operations: Sequence[Operation]
    changes: Sequence[Change] | None = None


def check_elections(run: ElectionRun) -> Verdict:
    """Check a run. Without a change log, only the responses are compared with each other."""
    findings = Findings()
    by_name: dict[bytes, list[Operation]] = {}
    for one in run.operations:
        by_name.setdefault(one.key, []).append(one)
    queues = None if run.changes is None else queues_of(run.changes)
    change_log = None if run.changes is None else ElectionIndex(run.changes)
    times = RevisionTimes(_with_revisions(run.operations))
    for name, operations in by_name.items():
        check = _Check(operations, findings)
        check.by_revision()
        check.by_time()
        check.deposed()
        check.observers()
        Values(operations, change_log, findings).check()
        if queues is not None:
            check.against(queues.get(name, Queue(())), times)
    return findings.verdict(len(run.operations))


def _with_revisions(operations: Sequence[Operation]) -> Iterator[Answered]:
    for one in operations:
        if one.outcome is Outcome.OK and one.name in ("proclaim", "resign", "leader"):
            yield Answered(one, revision_of(one))


class Observation(NamedTuple):
    """A campaign or read that saw the leader with ``token``, or no leader if that is 0.

    After it, no leader may have a token below ``floor``.
    """

    operation: Operation
    token: int
    floor: int


class _Check:
    """Checks for one election, based on the leaders that its campaigns and reads observed."""

    def __init__(self, operations: Sequence[Operation], findings: Findings) -> None:
        self.findings = findings
        answered = [one for one in operations if one.outcome is Outcome.OK]
        self._campaigns = [one for one in answered if one.name == "campaign"]
        self._proclaims = [one for one in answered if _succeeded(one, "proclaim")]
        self._streams = [one for one in answered if one.name == "observe"]
        reads = [one for one in answered if one.name == "leader"]
        # An observation is a won campaign or a read, with the token of the leader that it shows.
        observations = [_winner(one) for one in self._campaigns]
        observations += [_leader(one) for one in reads if _leader_read(one) is not None]
        # Index twice: ``_no_leader`` looks up the leaders seen before a read, and then adds observations.
        self._index(observations)
        observations += [self._no_leader(one) for one in reads if _leader_read(one) is None]
        self._index(observations)
        self._reads = sorted(
            (
                one
                for one in observations
                if one.operation.name == "leader" and revision_of(one.operation) != 0
            ),
            key=lambda one: revision_of(one.operation),
        )
        """The reads whose response has a revision, in revision order."""

    def _index(self, observations: Sequence[Observation]) -> None:
        self._observations = sorted(observations, key=lambda one: returned(one.operation))
        self._highest = list(accumulate(self._observations, _higher))

    def _no_leader(self, read: Operation) -> Observation:
        """Return the observation of no leader: all earlier leaders and candidates are gone."""
        before = self._before(read.call)
        last_token = 0 if before is None else before.token
        return Observation(read, token=0, floor=max(last_token, revision_of(read)) + 1)

    def by_revision(self) -> None:
        """Check that reads at one revision agree, and that no read has an older leader than one before it."""
        for one, other in pairwise(self._reads):
            if revision_of(one.operation) == revision_of(other.operation) and one.token != other.token:
                sentence = "two reads at one revision found different leaders"
                self.findings.blame_either("two-leaders", sentence, one.operation, other.operation)
        # The reads are in revision order. Compare each with the newest leader among those before it.
        highest_so_far = accumulate(self._reads, _higher)
        for before, next_read in zip(highest_so_far, self._reads[1:], strict=False):
            self._backwards(before, next_read)

    def _backwards(self, before: Observation, one: Observation) -> None:
        if one.token and one.token < before.floor:
            sentence = f"token {one.token} led, although its leadership was already over"
            self.findings.blame("backwards", one.operation, sentence, before.operation)

    def by_time(self) -> None:
        """Check that leaders do not go backwards in real time, and that no token won two campaigns."""
        for one in self._observations:
            # Of the observations that returned before this call, the one that shows the newest leader.
            before = self._before(one.operation.call)
            if before is not None:
                self._backwards(before, one)
        for campaign, other in pairwise(sorted(self._campaigns, key=_token)):
            if _token(campaign) == _token(other):
                first, second = sorted((campaign, other), key=returned)
                self.findings.blame("two-leaders", second, "a second campaign won with the same token", first)

    def _before(self, time: float) -> Observation | None:
        """Return the observation with the highest floor among those that returned before ``time``."""
        count = bisect_left(self._observations, time, key=lambda one: returned(one.operation))
        return self._highest[count - 1] if count else None

    def deposed(self) -> None:
        """Find proclamations that took effect after a newer leader was observed, in time or by revision.

        A leader's token is the create revision of its key. An observation's ``floor`` is the lowest token
        that may still lead after it.
        """
        revisions = [revision_of(read.operation) for read in self._reads]
        highest_so_far = list(accumulate(self._reads, _higher))
        for proclaim in self._proclaims:
            earlier_reads = bisect_left(revisions, revision_of(proclaim))
            by_revision = highest_so_far[earlier_reads - 1] if earlier_reads else None
            by_time = self._before(proclaim.call)
            for newer in (by_time, by_revision):
                if newer is not None and newer.floor > _token(proclaim):
                    sentence = (
                        f"a proclamation took effect after token {_token(proclaim)} had stopped leading"
                    )
                    self.findings.blame("deposed", proclaim, sentence, newer.operation)

    def observers(self) -> None:
        """Check that no observe stream goes back to an older leader or value."""
        for stream in self._streams:
            for previous, leader in pairwise(output_of(stream)):
                _key, previous_token, previous_revision, _value = previous
                key, token, revision, value = leader
                if (token, revision) < (previous_token, previous_revision):
                    text = (
                        f"leader {token} of revision {revision} ({as_display(key)} = {as_display(value)}) "
                        f"came after leader {previous_token} of revision {previous_revision} "
                        "in an observer's stream"
                    )
                    self.findings.blame("backwards", stream, text)

    # ---------------------------------------------------------------- checks against the change log

    def against(self, queue: Queue, times: RevisionTimes) -> None:
        """Check campaigns and reads against the queue of candidates.

        The queue comes from the change log. At any revision, the leader is the oldest candidate whose key
        exists. A token is the create revision of that key, and 0 stands for no leader.
        """
        for campaign in self._campaigns:
            self._elected(campaign, queue, times)
        waiting = deque(queue.candidates)
        for read in self._reads:
            revision = revision_of(read.operation)
            while waiting and waiting[0].until <= revision:  # its key had been deleted
                waiting.popleft()
            has_leader = waiting and waiting[0].token <= revision  # its key had been created
            true_token = waiting[0].token if has_leader else 0
            if read.token != true_token:
                leader = f"token {true_token}" if true_token else "nobody"
                sentence = f"a read differs from the change log, in which {leader} led at revision {revision}"
                self.findings.blame("wrong", read.operation, sentence)

    def _elected(self, campaign: Operation, queue: Queue, times: RevisionTimes) -> None:
        """Check that a candidate's key reached the front of the queue before its campaign returned.

        The campaign's response has no revision. But if an operation called after it returned still saw a
        revision before ``front``, the store had not reached ``front`` by then.
        """
        key, token = output_of(campaign)
        candidate = queue.candidate(token)
        if candidate is None or candidate.key != key:
            return  # ``Values`` reports this as ``lost``
        front = queue.front_from(token)  # the revision from which no older candidate is left
        later = times.not_reached(returned(campaign))
        if candidate.until <= front and candidate.until != NEVER:
            sentence = f"a campaign won, but its key was gone at revision {candidate.until}, before its turn"
            self.findings.blame("ghost", campaign, sentence)
        elif front == NEVER:
            sentence = "a campaign won, but the change log never deletes an older candidate's key"
            self.findings.blame("two-leaders", campaign, sentence)
        elif later is not None and later.revision < front:
            sentence = (
                f"by the change log, a campaign cannot have won before revision {front}, "
                f"but a later answer has revision {later.revision}"
            )
            self.findings.blame_either("two-leaders", sentence, campaign, later.operation)


def _winner(campaign: Operation) -> Observation:
    _key, token = output_of(campaign)
    return Observation(campaign, token, token)


def _leader(read: Operation) -> Observation:
    _revision, (_key, token, _mod_revision, _value) = output_of(read)
    return Observation(read, token, token)


def _higher(one: Observation, other: Observation) -> Observation:
    return one if one.floor >= other.floor else other


class ElectionIndex:
    """Indexes of the change log, shared by all elections of a run."""

    def __init__(self, changes: Sequence[Change]) -> None:
        self.by_revision_and_key = {(one.revision, one.key): one for one in changes}
        self.by_key_and_value = {(one.key, one.value): one for one in changes}
        self.by_revision_and_value = {(one.revision, one.value): one for one in changes}


_Leader = tuple[bytes, int, int, bytes]


class Values:
    """Checks that the values which clients read in one election were proclaimed by its leaders."""

    def __init__(
        self, operations: Sequence[Operation], change_log: ElectionIndex | None, findings: Findings
    ) -> None:
        self._findings = findings
        self._operations = operations
        self._change_log = change_log
        self._campaigns = {_token(one): one for one in operations if _succeeded(one, "campaign")}
        self._proclaims: dict[int, list[Operation]] = {}
        """Token -> the proclamations that may have taken effect, in the order of their returns."""
        for one in operations:
            if one.name == "proclaim" and (one.outcome is Outcome.UNKNOWN or _succeeded(one, "proclaim")):
                self._proclaims.setdefault(_token(one), []).append(one)
        self._newest_until: dict[int, list[Operation]] = {}
        """Token -> the running maximum, by revision, of its acknowledged ``_proclaims``."""
        self._first_calls: dict[tuple[int, int | None, bytes], float] = {}
        """Token, revision (None if indeterminate) and value -> the first call that proclaimed it."""
        for token, proclaims in self._proclaims.items():
            proclaims.sort(key=returned)
            acknowledged = (one for one in proclaims if one.outcome is Outcome.OK)
            self._newest_until[token] = list(accumulate(acknowledged, _newer))
            for one in proclaims:
                revision = revision_of(one) if one.outcome is Outcome.OK else None
                proclaimed = (token, revision, _value(one))
                self._first_calls[proclaimed] = min(one.call, self._first_calls.get(proclaimed, NEVER))

    def check(self) -> None:
        """Check all reads and streams, and all acknowledged writes."""
        for read, leader in self._leaders_seen():
            _key, token, _mod_revision, _value = leader
            if self._change_log is not None:
                self._check_logged(read, leader, self._change_log)
            if token in self._campaigns:
                self._check_proclaimed(read, leader)
            if read.name == "leader":
                self._check_not_stale(read, leader)
        if self._change_log is not None:
            self._check_not_lost(self._change_log)

    def _leaders_seen(self) -> Iterator[tuple[Operation, _Leader]]:
        """Yield each leader that a read or a stream showed, with that operation."""
        for one in self._operations:
            if _succeeded(one, "leader") and (leader := _leader_read(one)) is not None:
                yield one, leader
            elif _succeeded(one, "observe"):
                for leader in output_of(one):
                    yield one, leader

    def _check_logged(self, read: Operation, leader: _Leader, change_log: ElectionIndex) -> None:
        """Check that the change log has the leader's key and value at the leader's mod revision."""
        key, token, revision, value = leader
        change = change_log.by_revision_and_key.get((revision, key))
        if change is None:
            logged = "nothing"
        elif change.value != value or not _has_token(change, token):
            logged = f"{as_display(change.value)!r}, created at revision {change.create_revision}"
        else:
            return
        sentence = f"a leader's value differs from the change log, which at revision {revision} has {logged}"
        self._findings.blame("value", read, sentence)

    def _check_proclaimed(self, read: Operation, leader: _Leader) -> None:
        """Check that the value was proclaimed, or is the value of the leader's campaign."""
        _key, token, revision, value = leader
        campaign = self._campaigns[token]
        if revision == token:  # the key has not changed since its creation
            proclaimed = _value(campaign) == value
        else:
            # When this value was first proclaimed: with this revision in the response, or with no response.
            acknowledged = self._first_calls.get((token, revision, value))
            indeterminate = self._first_calls.get((token, None, value))
            proclaimed = any(
                call is not None and call <= returned(read) for call in (acknowledged, indeterminate)
            )
        if not proclaimed:
            text = f"{as_display(value)!r} was not proclaimed by leader {token} in revision {revision}"
            self._findings.blame("value", read, text, campaign)

    def _check_not_stale(self, read: Operation, leader: _Leader) -> None:
        """Check that a linearizable read is not older than a proclamation that returned before it."""
        _key, token, mod_revision, _value = leader
        proclaims = self._proclaims.get(token, [])
        # Of the ``count`` proclamations that returned before the read, take the highest in revision.
        count = bisect_left(proclaims, read.call, key=returned)
        newest = self._newest_until[token][count - 1] if count else None
        if newest is not None and revision_of(newest) > mod_revision:
            sentence = "a read returned an old value, although a newer one had been proclaimed"
            self._findings.blame("stale", read, sentence, newest)

    def _check_not_lost(self, change_log: ElectionIndex) -> None:
        """Find acknowledged campaigns and proclamations that the change log lacks."""
        for campaign in self._campaigns.values():
            key, token = output_of(campaign)
            change = change_log.by_key_and_value.get((key, _value(campaign)))
            if change is None or not _has_token(change, token):
                self._lost(campaign)
        for proclaim in chain.from_iterable(self._proclaims.values()):
            if proclaim.outcome is not Outcome.OK:
                continue
            change = change_log.by_revision_and_value.get((revision_of(proclaim), _value(proclaim)))
            if change is None:
                self._lost(proclaim)
            elif not _has_token(change, _token(proclaim)):
                sentence = f"a proclamation changed the key of another leader, token {change.create_revision}"
                self._findings.blame("deposed", proclaim, sentence)

    def _lost(self, operation: Operation) -> None:
        sentence = f"a {operation.name} was acknowledged, but the change log has no such change"
        self._findings.blame("lost", operation, sentence)


def _succeeded(operation: Operation, name: str) -> bool:
    """Return whether this is a successful operation called ``name`` that had its intended effect."""
    if operation.name != name or operation.outcome is not Outcome.OK:
        return False
    if name != "proclaim":
        return True
    _revision, succeeded = output_of(operation)
    return bool(succeeded)


def _has_token(change: Change, token: int) -> bool:
    """Return whether a change is to the key with this create revision. The log may have 0 for unknown."""
    return change.create_revision in (0, token)


def _token(operation: Operation) -> int:
    """Return the token that a successful campaign received, or that a proclaim carries."""
    if operation.name == "campaign":
        _key, token = output_of(operation)
    else:
        _name, _election, token, _value = operation.input
    return int(token)


def _leader_read(read: Operation) -> _Leader | None:
    leader: _Leader | None = output_of(read)[1]
    return leader


def _newer(one: Operation, other: Operation) -> Operation:
    return one if revision_of(one) > revision_of(other) else other


def _value(operation: Operation) -> bytes:
    value: bytes = operation.input[-1]
    return value

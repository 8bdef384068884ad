"""The check of elections; ``election`` has the rules."""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from raftkv.lab.checkers.etcd.election import ElectionRun
from raftkv.lab.checkers.etcd.election_values import ChangeIndex, Values
from raftkv.lab.checkers.etcd.queues import Queue, queues_of
from raftkv.lab.checkers.etcd.revision_times import NEVER, Answered, RevisionTimes, returned
from raftkv.lab.checkers.findings import Findings, output_of, describe, as_display
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.verdict import Verdict


def check_elections(run: ElectionRun) -> Verdict:
    """Check a run. Without a change log, only the responses are compared with each other."""
    findings = Findings()
    by_name: dict[bytes, list[Operation]] = {}
    for one in run.operations:
        by_name.setdefault(one.input[1], []).append(one)
    queues = None if run.changes is None else queues_of(run.changes)
    facts = None if run.changes is None else ChangeIndex(run.changes)
    times = RevisionTimes(_with_revisions(run.operations))
    for name, operations in by_name.items():
        check = _Check(operations, findings)
        check.by_revision()
        check.by_time()
        check.deposed()
        check.observers()
        Values(operations, facts, findings).check()
        if queues is not None:
            check.against(queues.get(name, Queue(())), times)
    return findings.verdict(len(run.operations))


def _with_revisions(operations: Sequence[Operation]) -> Iterator[Answered]:
    for one in operations:
        if one.outcome is Outcome.OK and one.input[0] in ("proclaim", "resign", "leader"):
            yield Answered(one, output_of(one)[0])


class Observation(NamedTuple):
    """A campaign or read after which no leader may have a token below ``floor``. ``token`` 0 is no leader."""

    operation: Operation
    token: int
    floor: int


class _Check:
    """Checks for one election, based on the leaders that its campaigns and reads observed."""

    def __init__(self, operations: Sequence[Operation], findings: Findings) -> None:
        self.findings = findings
        answered = [one for one in operations if one.outcome is Outcome.OK]
        self._campaigns = [one for one in answered if one.input[0] == "campaign"]
        self._proclaims = [one for one in answered if one.input[0] == "proclaim" and output_of(one)[1]]
        self._streams = [one for one in answered if one.input[0] == "observe"]
        reads = [one for one in answered if one.input[0] == "leader"]
        leaders = [Observation(one, output_of(one)[1], output_of(one)[1]) for one in self._campaigns]
        leaders += [_leader(one) for one in reads if output_of(one)[1] is not None]
        self._index(leaders)
        leaders += [self._no_leader(one) for one in reads if output_of(one)[1] is None]
        self._index(leaders)
        self._reads = sorted(
            (one for one in leaders if one.operation.input[0] == "leader" and output_of(one.operation)[0]),
            key=lambda one: int(output_of(one.operation)[0]),
        )

    def _index(self, observations: Sequence[Observation]) -> None:
        self._observations = sorted(observations, key=lambda one: returned(one.operation))
        self._highest = list(accumulate(self._observations, _higher))

    def _no_leader(self, read: Operation) -> Observation:
        """Return the observation of no leader, which implies that all earlier leaders and candidates are gone.
        """
        before = self._before(read.call)
        return Observation(read, 0, max(0 if before is None else before.token, output_of(read)[0]) + 1)

    def by_revision(self) -> None:
        """Check the reads in revision order."""
        for one, other in pairwise(self._reads):
            same = output_of(one.operation)[0] == output_of(other.operation)[0]
            if same and one.token != other.token:
                text = f"at one revision: {describe(one.operation)}; {describe(other.operation)}"
                self.findings.add("two-leaders", text, one.operation, other.operation)
        highest = accumulate(self._reads, _higher)
        for before, one in zip(highest, self._reads[1:], strict=False):
            self._backwards(before, one)

    def _backwards(self, before: Observation, one: Observation) -> None:
        if one.token and one.token < before.floor:
            text = f"{describe(before.operation)}; then an older one led: {describe(one.operation)}"
            self.findings.add("backwards", text, before.operation, one.operation)

    def by_time(self) -> None:
        """Check the campaigns and reads in real-time order."""
        for one in self._observations:
            before = self._before(one.operation.call)
            if before is not None:
                self._backwards(before, one)
        for campaign, other in pairwise(sorted(self._campaigns, key=lambda one: int(output_of(one)[1]))):
            if output_of(campaign)[1] == output_of(other)[1]:
                text = f"two were elected by one key: {describe(campaign)}; {describe(other)}"
                self.findings.add("two-leaders", text, campaign, other)

    def _before(self, time: float) -> Observation | None:
        """Return the observation with the highest floor among those that returned before ``time``."""
        count = bisect_left(self._observations, time, key=lambda one: returned(one.operation))
        return self._highest[count - 1] if count else None

    def deposed(self) -> None:
        """Find proclamations that took effect after a newer leader was observed."""
        revisions = [int(output_of(one.operation)[0]) for one in self._reads]
        highest = list(accumulate(self._reads, _higher))
        for one in self._proclaims:
            count = bisect_left(revisions, output_of(one)[0])
            for newer in (self._before(one.call), highest[count - 1] if count else None):
                if newer is not None and newer.floor > int(one.input[2]):
                    text = f"{describe(one)} took effect after {describe(newer.operation)}"
                    self.findings.add("deposed", text, newer.operation, one)

    def observers(self) -> None:
        """Check that no observe stream goes back to an older leader or value."""
        for stream in self._streams:
            for (_, token, revision, _), (key, later, mod, value) in pairwise(output_of(stream)):
                if (later, mod) < (token, revision):
                    text = f"leader {later} of revision {mod} ({as_display(key)} = {as_display(value)}) came after"
                    text = f"{text} leader {token} of revision {revision} in an observer's stream"
                    self.findings.add("backwards", text, stream)

    # ---------------------------------------------------------------- checks against the change log

    def against(self, queue: Queue, times: RevisionTimes) -> None:
        """Check campaigns and reads against the queue of candidates."""
        for campaign in self._campaigns:
            self._elected(campaign, queue, times)
        number = 0
        for read in self._reads:
            revision = output_of(read.operation)[0]
            while number < len(queue.candidates) and queue.candidates[number].until <= revision:
                number += 1
            front = queue.candidates[number].token if number < len(queue.candidates) else 0
            true = front if front <= revision else 0
            if read.token != true:
                text = f"{describe(read.operation)}, but the change log has {true or 'nobody'} as the leader then"
                self.findings.add("wrong", text, read.operation)

    def _elected(self, campaign: Operation, queue: Queue, times: RevisionTimes) -> None:
        candidate = queue.candidate(output_of(campaign)[1])
        if candidate is None or candidate.key != output_of(campaign)[0]:
            return  # ``Values`` reports this as ``lost``
        front = queue.front_from(candidate.token)
        later = times.not_reached(returned(campaign))
        if candidate.until <= front and candidate.until != NEVER:
            text = f"its key was gone at {candidate.until}, before it was at the front: {describe(campaign)}"
            self.findings.add("ghost", text, campaign)
        elif front == NEVER or (later is not None and later.revision < front):
            proof = () if later is None else (later.operation,)
            text = f"an older candidate's key was there until {front}: {describe(campaign)}"
            self.findings.add("two-leaders", text, campaign, *proof)


def _leader(read: Operation) -> Observation:
    token = output_of(read)[1][1]
    return Observation(read, token, token)


def _higher(one: Observation, other: Observation) -> Observation:
    return one if one.floor >= other.floor else other

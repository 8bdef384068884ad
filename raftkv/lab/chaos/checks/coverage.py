"""Coverage of a run, and the thresholds below which it is inconclusive.

========================  ==========================================================================
``acknowledged``          at least ``--min-ops`` operations were acknowledged; their rate does not matter
``unknown``               under 20 % of the operations that may have had an effect are indeterminate
``fault share``           a fault is active for at least 60 % of the time
``kinds``                 each chosen kind of fault was covered at least once: it had an effect, and at least
                          ``--min-ops`` operations were acknowledged during it and in the 10 s after it
``leader changes``        at least 3, where a fault that deposes leaders was chosen
``whole cluster``         at least one kill of all nodes, where such a kind was chosen
========================  ==========================================================================

These are for runs of a minute or more. A shorter run needs proportionally fewer leader changes and kinds,
rounded down: in 30 s, one leader change and half of the kinds. Below 30 s, it needs no kill of all nodes. The
other thresholds are never scaled. With ``--time``, the kinds are in proportion to the time that the opening
sequence has left.
"""

import re
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise
from math import inf
from pathlib import Path
from typing import Any, NamedTuple, Self

from raftkv.lab.chaos.interface import FaultRecord
from raftkv.lab.chaos.record import ClientOperation, Facts, Sample

MIN_OPS = 10
"""The default of ``--min-ops``."""

RECOVERY_SECONDS = 10.0
"""Seconds after the end of a fault in which an acknowledged operation counts for that fault."""

MAX_UNKNOWN_SHARE = 0.2
MIN_FAULT_SHARE = 0.6
MIN_LEADER_CHANGES = 3
FULL_RUN_SECONDS = 60.0
KILL_ALL_FROM_SECONDS = 30.0

DEPOSING_GROUPS = frozenset({"kill", "pause", "partition", "torn", "transfer"})
"""Fault groups that cause leader changes."""

BETWEEN_NODES = frozenset({"partition", "links"})
"""Fault groups that act only on the messages between nodes."""

KILLS_ALL = "kill-all"
"""The fault kind that kills all nodes together."""

UNAVAILABLE_SECONDS = 1.0
"""Seconds without an acknowledged operation that count as a window of unavailability."""


_ELECTED = re.compile(rb"became leader (?:in|at) term (\d+)")
"""The line that raftkv and etcd log when a node wins an election."""


class Thresholds(NamedTuple):
    """The options that set a run's coverage thresholds: fault kinds with groups, time, and ``--min-ops``.

    ``recovery`` is False for a run that was recorded by a version whose clients stopped with the last fault.
    The last faults of such a run had no chance to be covered, so they only need to have had an effect.
    ``leaders`` is False if leader changes are not required: the system hides its roles, or elects no leader.
    ``spaced`` means that the user chose the time between faults, so one covered fault is enough.
    ``sequence_seconds`` is the part of the time in which the kinds could not be injected.
    """

    kinds: tuple[tuple[str, str], ...]
    seconds: float
    min_ops: int = MIN_OPS
    recovery: bool = True
    leaders: bool = True
    spaced: bool = False
    sequence_seconds: float = 0.0

    @classmethod
    def of(cls, facts: Facts, min_ops: int | None = None) -> Self:
        """Return the thresholds for a run's facts. ``min_ops`` overrides the run's own."""
        idle = idle_groups(facts)
        return cls(
            tuple((str(name), str(group)) for name, group in facts.get("kinds", ()) if group not in idle),
            float(facts.get("stopped", facts["time"])),
            min_ops or int(facts.get("min_ops", MIN_OPS)),
            # Older recordings lack this fact. Their clients stopped with the last fault.
            recovery="min_ops" in facts,
            leaders=speaks_etcd(facts),  # the terms of other systems are not known
            spaced=bool(facts.get("interval")),  # --nemesis-interval was given
            sequence_seconds=float(facts.get("sequence_seconds", 0.0)),
        )

    @property
    def kinds_needed(self) -> int:
        """How many of the chosen kinds of fault the run has to cover."""
        share = 0.0 if self.spaced else max(0.0, self.seconds - self.sequence_seconds) / FULL_RUN_SECONDS
        return min(len(self.kinds), int(len(self.kinds) * share) or 1)

    def missing_kinds(self, covered_kinds: Collection[str]) -> list[str]:
        """Return the chosen kinds that are not covered, or nothing if enough are."""
        missing = sorted(kind for kind, _ in self.kinds if kind not in covered_kinds)
        return missing if len(self.kinds) - len(missing) < self.kinds_needed else []


def idle_groups(facts: Facts) -> list[str]:
    """Return the chosen fault groups that could have no effect, because no node sent a message to another.

    A run need not cover them. The count of messages is known only with ``--node``.
    """
    if facts.get("nodes") != 1 and facts.get("messages", {}).get("between_nodes") != 0:
        return []
    named = {word.strip() for word in facts.get("faults", "").split(",")}
    return sorted(BETWEEN_NODES & named.union(group for _, group in facts.get("kinds", ())))


def speaks_etcd(facts: Facts) -> bool:
    """Return whether the system was raftkv or etcd, whose terms and change log the harness can read."""
    return "node" not in facts and "custom" not in facts


class FaultCoverage(NamedTuple):
    """Operations acknowledged while one fault was active and in the ``RECOVERY_SECONDS`` after it."""

    kind: str
    begun: float
    during: int
    after: int
    covered: bool


class Statistics(NamedTuple):
    """Statistics of the workload phase. Times are in seconds, and shares are fractions between 0 and 1."""

    seconds: float
    operations: int
    acknowledged: int
    failed: int
    unknown: int
    per_second: float
    unknown_share: float
    fault_share: float
    fired: dict[str, int]
    leader_changes: int
    whole_cluster_kills: int
    unavailable: list[tuple[float, float]]
    coverage: list[FaultCoverage]

    def as_object(self) -> dict[str, Any]:
        """Return the statistics as a JSON object."""
        rounded = {name: round(value, 4) for name, value in self._asdict().items() if type(value) is float}
        return {**self._asdict(), **rounded, "coverage": [one._asdict() for one in self.coverage]}


def measure(
    operations: Sequence[ClientOperation],
    samples: Sequence[Sample],
    faults: Sequence[FaultRecord],
    thresholds: Thresholds,
    logs: Iterable[Path] = (),
) -> Statistics:
    """Compute the statistics for the workload phase, which starts at time 0."""
    seconds = thresholds.seconds
    in_phase = [operation for operation in operations if operation.call < seconds]
    outcomes = Counter(operation.outcome for operation in in_phase)
    not_failed = outcomes["ok"] + outcomes["unknown"]
    effective = [fault for fault in faults if fault.effects and not fault.error]
    return Statistics(
        seconds=seconds,
        operations=len(in_phase),
        acknowledged=outcomes["ok"],
        failed=outcomes["fail"],
        unknown=outcomes["unknown"],
        per_second=outcomes["ok"] / seconds,
        unknown_share=outcomes["unknown"] / not_failed if not_failed else 1.0,
        fault_share=covered([(fault.begun, fault.ended) for fault in faults], seconds) / seconds,
        fired=dict(Counter(fault.kind for fault in effective)),
        leader_changes=leader_changes(samples, logs),
        whole_cluster_kills=sum(fault.kind == KILLS_ALL for fault in effective),
        unavailable=unavailable(in_phase, seconds),
        coverage=fault_coverage(_acknowledgement_times(operations), faults, thresholds),
    )


def fault_coverage(
    times: Sequence[float], faults: Iterable[FaultRecord], thresholds: Thresholds
) -> list[FaultCoverage]:
    """Return the coverage of each fault, from the sorted times at which operations were acknowledged.

    Operations during and after a fault are added up, because some faults leave no quorum while they last.
    """
    # In an old recording the clients stopped with the last fault, so its last faults need no operations.
    exempt_after = inf if thresholds.recovery else thresholds.seconds - RECOVERY_SECONDS
    coverage = []
    for fault in faults:
        until_end = bisect_right(times, fault.ended)
        during = until_end - bisect_left(times, fault.begun)
        after = bisect_right(times, fault.ended + RECOVERY_SECONDS) - until_end
        has_enough = during + after >= thresholds.min_ops or fault.ended > exempt_after
        is_covered = has_enough and bool(fault.effects) and not fault.error
        coverage.append(FaultCoverage(fault.kind, fault.begun, during, after, is_covered))
    return coverage


def _acknowledgement_times(operations: Iterable[ClientOperation]) -> list[float]:
    return sorted(one.returned for one in operations if one.outcome == "ok" and one.returned is not None)


def covered(intervals: Iterable[tuple[float, float]], seconds: float) -> float:
    """Return how many seconds of [0, seconds] lie within at least one interval."""
    total, until = 0.0, 0.0  # time up to ``until`` is already counted
    for begun, ended in sorted(intervals):
        begin, end = max(begun, until), min(ended, seconds)
        if end > begin:
            total += end - begin
            until = end
    return total


def leader_changes(samples: Iterable[Sample], logs: Iterable[Path] = ()) -> int:
    """Return the number of terms that had a leader, less one. A term has at most one (thesis §3.4).

    The nodes' logs name every such term, however short it was. Without logs, the result is how far the term
    rose until a leader was last known, which also counts elections that nobody won.
    """
    if elected := {term for log in logs for term in _elected_terms(log)}:
        return len(elected) - 1
    first_term, last_led_term = 0, 0
    for sample in samples:
        if not first_term:
            first_term = max((node.term for node in sample.nodes), default=0)
        for node in sample.nodes:
            if node.leader or node.role == "leader":
                last_led_term = max(last_led_term, node.term)
    return max(0, last_led_term - first_term)


def _elected_terms(log: Path) -> set[int]:
    try:
        with log.open("rb") as lines:
            return {int(found[1]) for line in lines if (found := _ELECTED.search(line))}
    except FileNotFoundError:  # the node was never started
        return set()


def unavailable(operations: Sequence[ClientOperation], seconds: float) -> list[tuple[float, float]]:
    """Return the intervals of a second or more in which no operation was acknowledged."""
    moments = _acknowledgement_times(operations)
    edges = [0.0, *(moment for moment in moments if 0 <= moment <= seconds), seconds]
    pairs = pairwise(edges)
    return [(round(begin, 3), round(end, 3)) for begin, end in pairs if end - begin >= UNAVAILABLE_SECONDS]


def shortcomings(statistics: Statistics, thresholds: Thresholds) -> list[str]:
    """Return the reasons why a run with these statistics is inconclusive, or [] if it is not."""
    reasons = []
    if statistics.acknowledged < thresholds.min_ops:
        reasons.append(
            f"{statistics.acknowledged} acknowledged operations in {statistics.seconds:g} s; "
            f"at least {thresholds.min_ops} needed (--min-ops); raise --time"
        )
    if statistics.operations and statistics.unknown_share >= MAX_UNKNOWN_SHARE:
        if thresholds.kinds:
            advice = "choose fewer --faults, or refuse what cannot be served"
        else:
            advice = "no fault was injected, so the system or the machine is too slow: lower --clients"
        reasons.append(
            f"{statistics.unknown_share:.0%} of the operations are indeterminate; "
            f"must be under {MAX_UNKNOWN_SHARE:.0%}; {advice}"
        )
    if thresholds.kinds:
        reasons += _fault_shortcomings(statistics, thresholds)
    return reasons


def _fault_shortcomings(statistics: Statistics, thresholds: Thresholds) -> list[str]:
    """Return the thresholds on faults that a run has missed, each as a reason with advice."""
    if thresholds.spaced:
        return _uncovered_kinds(statistics, thresholds)
    reasons = []
    if statistics.fault_share < MIN_FAULT_SHARE:
        reasons.append(
            f"a fault was active for {statistics.fault_share:.0%} of the time; "
            f"at least {MIN_FAULT_SHARE:.0%} needed; add --faults, or space them with --nemesis-interval"
        )
    reasons += _uncovered_kinds(statistics, thresholds)
    share_of_full_run = min(1.0, thresholds.seconds / FULL_RUN_SECONDS)
    changes = int(MIN_LEADER_CHANGES * share_of_full_run)
    deposes = any(group in DEPOSING_GROUPS for _, group in thresholds.kinds)
    if deposes and thresholds.leaders and statistics.leader_changes < changes:
        reasons.append(f"{statistics.leader_changes} leader changes; at least {changes} needed; raise --time")
    kills_all = any(kind == KILLS_ALL for kind, _ in thresholds.kinds)
    if kills_all and thresholds.seconds >= KILL_ALL_FROM_SECONDS and not statistics.whole_cluster_kills:
        reasons.append("the whole cluster was never killed at once; raise --time")
    return reasons


def _uncovered_kinds(statistics: Statistics, thresholds: Thresholds) -> list[str]:
    """Return the reason why too few kinds of fault were covered, or nothing.

    A fault is covered if it had an effect, and enough operations were acknowledged during and after it.
    """
    missing = thresholds.missing_kinds({one.kind for one in statistics.coverage if one.covered})
    if not missing:
        return []
    count, needed = len(thresholds.kinds) - len(missing), thresholds.kinds_needed
    parts = [f"{count} of {len(thresholds.kinds)} kinds of fault were covered; at least {needed} needed"]
    tried = {one.kind for one in statistics.coverage}
    if absent := [kind for kind in missing if kind not in tried]:
        parts.append(f"never injected (raise --time): {', '.join(absent)}")
    if futile := [kind for kind in missing if kind in tried and not statistics.fired.get(kind)]:
        advice = "leave their group out of --faults if the system has no such traffic"
        parts.append(f"without effect ({advice}): {', '.join(futile)}")
    if idle := [kind for kind in missing if statistics.fired.get(kind)]:
        parts.append(
            f"fewer than {thresholds.min_ops} operations (--min-ops) during and after: {', '.join(idle)}"
        )
    return ["; ".join(parts)]

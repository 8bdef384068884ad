"""The end of a run's workload, which follows from the coverage that its verdict requires."""

from collections import Counter
from collections.abc import Sequence

from raftkv.lab.chaos.checks.coverage import RECOVERY_SECONDS, Thresholds, fault_coverage
from raftkv.lab.chaos.record import Record

OVERTIME_SECONDS = 90.0
"""Seconds for which a run without ``--time`` may go on to cover the remaining kinds of fault."""

OVERTIME_ATTEMPTS = 3
"""Attempts at each kind in overtime. Some kinds can have no effect on some systems."""

DEAD_SECONDS = 30.0
"""Seconds without an acknowledged operation that end the overtime, since a fault needs some to be covered."""


class Ending:
    """Decides when the workload ends. The record's faults and the ``acknowledged`` times keep growing."""

    def __init__(
        self,
        record: Record,
        acknowledged: Sequence[float],
        *,
        overtime: bool,
        dead_seconds: float = DEAD_SECONDS,
    ) -> None:
        self.record = record
        self.acknowledged = acknowledged
        self._thresholds = Thresholds.of(record.facts)
        self.deadline = self._thresholds.seconds + (OVERTIME_SECONDS if overtime else 0.0)  # of all faults
        self._attempts = Counter[str]()
        self._dead_seconds = dead_seconds

    def is_reached(self, now: float) -> bool:
        """Return whether the time is up, and neither more operations nor more faults can add coverage."""
        return now >= self._thresholds.seconds and not self._awaiting_operations(now) and not self._due(now)

    def next_kinds(self, now: float) -> list[str]:
        """Return the kinds of fault to inject in overtime, and count that as an attempt at each."""
        kinds = self._due(now)
        self._attempts.update(kinds)
        return kinds

    def is_serving(self, now: float) -> bool:
        """Return whether the system has acknowledged an operation recently enough to get overtime."""
        last_success = self.acknowledged[-1] if self.acknowledged else 0.0
        return now - last_success < self._dead_seconds

    def _covered(self) -> set[str]:
        coverage = fault_coverage(self.acknowledged, self.record.faults, self._thresholds)
        return {one.kind for one in coverage if one.covered}

    def _awaiting_operations(self, now: float) -> set[str]:
        """Return the kinds that are not covered, but will be if enough operations are acknowledged soon."""
        recent = {
            one.kind for one in self.record.faults if one.effects and now < one.ended + RECOVERY_SECONDS
        }
        return recent - self._covered()

    def _due(self, now: float) -> list[str]:
        """Return the kinds that the verdict would miss, and that may still be injected."""
        if not self._thresholds.seconds <= now < self.deadline or not self.is_serving(now):
            return []
        missing = self._thresholds.missing_kinds(self._covered() | self._awaiting_operations(now))
        return [kind for kind in missing if self._attempts[kind] < OVERTIME_ATTEMPTS]

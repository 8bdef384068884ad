"""The end of a run's workload, which follows from the coverage that its verdict requires."""

from collections import Counter
from collections.abc import Sequence

from raftkv.lab.chaos.checks.coverage import RECOVERY_SECONDS, Thresholds, fault_coverage
from raftkv.lab.chaos.interface import FaultRecord

OVERTIME_SECONDS = 60.0
"""Seconds for which a run without ``--time`` may go on to cover the remaining kinds of fault."""

OVERTIME_ATTEMPTS = 2
"""Attempts at each kind in overtime. Some kinds can have no effect on some systems."""


class Ending:
    """Decides when the workload ends. ``faults`` and the times in ``acknowledged`` keep growing."""

    def __init__(
        self,
        thresholds: Thresholds,
        faults: Sequence[FaultRecord],
        acknowledged: Sequence[float],
        *,
        overtime: bool,
    ) -> None:
        self.deadline = thresholds.seconds + (OVERTIME_SECONDS if overtime else 0.0)  # of all faults
        self._thresholds = thresholds
        self._faults = faults
        self._acknowledged = acknowledged
        self._attempts = Counter[str]()

    def is_reached(self, now: float) -> bool:
        """Return whether the time is up, and neither more operations nor more faults can add coverage."""
        return now >= self._thresholds.seconds and not self._awaiting_operations(now) and not self._due(now)

    def next_kind(self, now: float) -> str | None:
        """Return a kind of fault to inject in overtime, and count that as an attempt."""
        kind = min(self._due(now), key=lambda kind: self._attempts[kind], default=None)
        if kind is not None:
            self._attempts[kind] += 1
        return kind

    def _covered(self) -> set[str]:
        coverage = fault_coverage(self._acknowledged, self._faults, self._thresholds)
        return {one.kind for one in coverage if one.covered}

    def _awaiting_operations(self, now: float) -> set[str]:
        """Return the kinds that are not covered, but will be if enough operations are acknowledged soon."""
        recent = {one.kind for one in self._faults if one.effects and now < one.ended + RECOVERY_SECONDS}
        return recent - self._covered()

    def _due(self, now: float) -> list[str]:
        """Return the kinds that the verdict would miss, and that may still be injected."""
        if not self._thresholds.seconds <= now < self.deadline:
            return []
        missing = self._thresholds.missing_kinds(self._covered() | self._awaiting_operations(now))
        return [kind for kind in missing if self._attempts[kind] < OVERTIME_ATTEMPTS]

"""Real runs that end on a count of operations, so that no verdict depends on the machine's speed."""

from raftkv.lab.chaos.ending import Ending
from tests.waiting import TIMEOUT_SECONDS

OPERATIONS = 21
"""The least that a counted run acknowledges. That is enough for each of a workload's histories."""


def end_runs_on_a_count(monkeypatch):
    """Lengthen the runs of this test until they have acknowledged ``OPERATIONS`` and their ``--min-ops``."""

    class CountedEnding(Ending):
        def is_reached(self, now):
            facts = self.record.facts
            if len(self.acknowledged) < max(OPERATIONS, facts["min_ops"]) and now < TIMEOUT_SECONDS:
                return False
            facts["time"] = max(facts["time"], now)  # the statistics cover only that time
            return super().is_reached(now)

    monkeypatch.setattr("raftkv.lab.chaos.run.Ending", CountedEnding)

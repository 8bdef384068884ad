"""Real runs that end on a count of operations, so that no verdict depends on the machine's speed."""

from raftkv.lab.chaos.run import Run
from tests.waiting import TIMEOUT_SECONDS

OPERATIONS = 21
"""The least that a counted run acknowledges. That is enough for each of a workload's histories."""


def end_runs_on_a_count(monkeypatch):
    """Lengthen the runs of this test until they have acknowledged ``OPERATIONS`` and their ``--min-ops``."""
    keeps_going = Run._keeps_going

    def keeps_going_until_counted(run, faults):
        facts, now = run.record.facts, run._system.clock()
        is_short = len(run._clients.traffic.acknowledged) < max(OPERATIONS, facts["min_ops"])
        if is_short and now < TIMEOUT_SECONDS:
            facts["time"] = max(facts["time"], now + 0.1)  # the statistics cover only that time
        return keeps_going(run, faults)

    monkeypatch.setattr(Run, "_keeps_going", keeps_going_until_counted)

"""Runs a student's core in three real processes under faults, and checks that the history is linearizable."""

import asyncio
import shutil
from pathlib import Path
from tempfile import mkdtemp

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.claims import Claim
from raftkv.classroom.exercise import Effort
from raftkv.lab.chaos.from_options import execute
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.run import Progress
from raftkv.lab.checkers.verdict import Validity

RUN_SECONDS = 60.0
"""Duration of the client workload."""

CLIENTS = 6
"""Number of clients. A few are enough, because the run tests ordering and not throughput."""

MIN_OPERATIONS = 20
"""Number of operations that must succeed. With fewer, the run proves nothing and fails."""


def check_live(answer: Answer, effort: Effort, claim: Claim) -> Card | None:
    """Run a real cluster on the answer's core, and report any failure under ``claim``.

    Unlike the other checks, this one is not deterministic.
    """
    directory = Path(mkdtemp(prefix="raftkv-learn-"))
    options = RunOptions(
        system="raftkv",
        nodes=3,
        workload="register",
        faults="kill,pause,partition",
        seconds=RUN_SECONDS,
        seed=effort.seed,
        out=directory / "run",
        clients=CLIENTS,
        core=f"{answer.path}:MyRaft",
        skips_simulator=True,  # the exercise has schedules of its own
    )

    def on_progress(state: Progress) -> None:
        effort.show_progress(f"three real processes under faults: {state.time:.0f} of {RUN_SECONDS:.0f} s")

    record = asyncio.run(execute(options, on_progress))
    if (
        record.verdict in (RunVerdict.PASSED, RunVerdict.INCONCLUSIVE)
        and _successes(record) >= MIN_OPERATIONS
    ):
        shutil.rmtree(directory)
        return None
    return Card(claim, _wrong(record), answer.path.name, origin=f"full report: {options.out / 'report.html'}")


def _successes(record: Record) -> int:
    return sum(operation.outcome == "ok" for operation in record.operations)


def _wrong(record: Record) -> str:
    """Say why a run failed: the first invalid finding, an error, or too few successful operations."""
    found = [one for one in record.findings if one.verdict.validity is Validity.INVALID]
    if found:
        return f"{found[0].model}: {found[0].verdict.reason}"
    return (
        record.error
        or f"only {_successes(record)} operations succeeded; at least {MIN_OPERATIONS} are required."
    )

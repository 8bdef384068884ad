"""A sequence of runs: every workload under every fault group."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.chaos.from_options import execute
from raftkv.lab.chaos.nemesis.catalogue import kinds_for
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.wording import check_title
from raftkv.lab.chaos.run import Progress
from raftkv.lab.chaos.systems.etcd.build import make_system
from raftkv.lab.workloads import NAMES
from raftkv.lab.workloads.lock import UNFENCED

HEADER = ("WORKLOAD", "FAULTS", "VERDICT", "OPS/S", "UNKNOWN", "FAULTS FIRED", "LEADERS", "FOUND")

WORST_FIRST = (RunVerdict.FAILED, RunVerdict.ERROR, RunVerdict.INCONCLUSIVE, RunVerdict.PASSED)


class Cell(NamedTuple):
    """One combination of a workload and a fault group."""

    workload: str
    faults: str


class CellResult(NamedTuple):
    """The options and record of one run."""

    options: RunOptions
    record: Record


def cells(workloads: str, faults: str, system: str) -> list[Cell]:
    """Return the combinations of comma-separated ``workloads`` and ``faults``. Raises ``ConfigError``.

    The workloads ``all`` exclude the unfenced lock, which is known to fail under pauses. The faults ``each``
    are every group that the system supports, and then all of them together.
    """
    names = [name for name in NAMES if name != UNFENCED] if workloads == "all" else workloads.split(",")
    unknown = [name for name in names if name not in NAMES]
    if unknown:
        raise ConfigError(f"unknown workload {unknown[0]!r}; choose from: {', '.join(NAMES)}")
    endpoints = ["http://127.0.0.1:2379"]  # never contacted: only the capabilities matter
    tested = make_system(system, 3, Path(), endpoints=endpoints)
    groups = faults.split(",")
    if faults == "each":
        groups = [*dict.fromkeys(kind.group for kind in kinds_for("all", tested)), "all"]
    for group in groups:
        kinds_for(group, tested)  # raises if the group is unknown or unsupported
    return [Cell(name, group) for name in names for group in groups]


async def run_all(
    runs: Iterable[RunOptions], on_progress: Callable[[Progress], None], done: Callable[[CellResult], None]
) -> list[CellResult]:
    """Execute the runs in sequence, calling ``done`` after each."""
    results = []
    for options in runs:
        result = CellResult(options, await execute(options, on_progress))
        results.append(result)
        done(result)
        await asyncio.sleep(0)
    return results


def worst(verdicts: Iterable[RunVerdict]) -> RunVerdict:
    """Return the worst verdict. No runs at all are inconclusive."""
    found = set(verdicts)
    return next((verdict for verdict in WORST_FIRST if verdict in found), RunVerdict.INCONCLUSIVE)


def rows(results: Sequence[CellResult]) -> list[tuple[str, ...]]:
    """Return the rows of the table."""
    return [_row(one) for one in results]


def _row(result: CellResult) -> tuple[str, ...]:
    """Return a run's cells, in the order of ``HEADER``."""
    record, figures = result.record, result.record.figures
    unmet_checks = [check_title(finding.model) for finding in record.findings if finding.verdict.reason]
    why = ", ".join(unmet_checks) or record.error or "; ".join(record.reasons)
    return (
        result.options.workload,
        result.options.faults,
        record.verdict.label,
        f"{figures['per_second']:.0f}",
        f"{figures['unknown_share']:.1%}",
        str(sum(figures["fired"].values())),
        str(figures["leader_changes"]),
        why.partition("\n")[0][:100],
    )


def as_markdown(results: Sequence[CellResult]) -> str:
    """Return the table in Markdown."""
    lines = [HEADER, tuple("---" for _ in HEADER), *rows(results)]
    return "".join(f"| {' | '.join(cell.replace('|', '/') for cell in line)} |\n" for line in lines)

"""Long campaign: ``python -m tests.tools.campaigns [--seeds N] [--minutes M] [--jobs N]``.

Continues from the last seed that docs/lab/results.md records for the current sources, until the page has
``--seeds`` runs or the time is up. The page is updated after every 200 seeds. A failed run is listed there
and does not stop the campaign, but makes the exit code 1.
"""

import argparse
import os
import re
import sys
import time
from pathlib import Path
from typing import NamedTuple

from raftkv.lab.sim.search.campaign import Job, Totals, local_executor, run_seed, run_seeds
from raftkv.lab.sim.search.tiers import Tier
from tests.sources import digest

PAGE = Path(__file__).parents[2] / "docs" / "lab" / "results.md"
FIRST = 10_000_000
"""The first seed. No other campaign on the page used seeds from this range."""

BATCH_SEEDS = 200
_TABLE = re.compile(r"(\n## Simulator\n.*?\n\|[-|]+\|\n)((?:\|[^\n]*\n)*)", re.S)


class Row(NamedTuple):
    """The results of the seeds from ``FIRST`` onwards for one version of the sources, with CPU ``hours``."""

    sources: str
    runs: int = 0
    operations: int = 0
    hours: float = 0.0
    failed: str = "none"

    def after(self, totals: Totals) -> "Row":
        """Return the row with more results added."""
        failed = [f"{seed}: {check}" for seed, check in sorted(totals.failed.items())]
        before = [] if self.failed == "none" else [self.failed]
        return Row(
            self.sources,
            self.runs + totals.seeds,
            self.operations + totals.completed,
            self.hours + totals.cpu_seconds / 3600,
            ", ".join([*before, *failed]) or "none",
        )

    def __str__(self) -> str:
        """Format the row as a table line."""
        numbers = f"{self.runs:,} | {self.operations:,} | {self.hours:.2f}"
        return f"| `{self.sources}` | {numbers} | {self.failed} |\n"


def rows_of(page: str) -> list[Row]:
    """Parse the rows of the page's table."""
    table = _TABLE.search(page)
    assert table is not None, f"{PAGE.name} has no results table"
    rows = []
    for line in table[2].splitlines():
        sources, runs, operations, hours, failed = (cell.strip("` ") for cell in line.split("|")[1:-1])
        rows.append(
            Row(sources, int(runs.replace(",", "")), int(operations.replace(",", "")), float(hours), failed)
        )
    return rows


def with_row(row: Row, page: str) -> str:
    """Return the page with this row, replacing any row for the same sources."""
    rows = {one.sources: one for one in (*rows_of(page), row)}
    return _TABLE.sub(lambda table: table[1] + "".join(map(str, rows.values())), page)


def sources_of_a_run() -> str:
    """Run a seed of each tier, and return a digest of all raftkv modules that they loaded."""
    for tier in Tier:
        run_seed(Job(tier.value), 0)
    modules = [module for name, module in sys.modules.items() if name.partition(".")[0] == "raftkv"]
    return digest({str(module.__file__) for module in modules})


def main(argv: list[str]) -> int:
    """Run seeds, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.tools.campaigns", description=__doc__)
    parser.add_argument("--seeds", type=int, default=20_000, metavar="N", help="in all (default: 20000)")
    parser.add_argument("--minutes", type=float, default=60.0, metavar="M", help="at most (default: 60)")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count(), metavar="N", help="seeds to run in parallel"
    )
    arguments = parser.parse_args(argv)
    end = time.monotonic() + 60 * arguments.minutes
    sources = sources_of_a_run()
    row = next(
        (row for row in rows_of(PAGE.read_text(encoding="utf-8")) if row.sources == sources), Row(sources)
    )
    with local_executor(arguments.jobs) as executor:
        while row.runs < arguments.seeds and time.monotonic() < end:
            first = FIRST + row.runs
            seeds = range(first, first + min(BATCH_SEEDS, arguments.seeds - row.runs))
            totals = Totals()
            for result in run_seeds(Job(), iter(seeds), executor, arguments.jobs + 1, keep_going=True):
                totals.add(result)
            row = row.after(totals)
            PAGE.write_text(with_row(row, PAGE.read_text(encoding="utf-8")), encoding="utf-8")
            sys.stdout.write(str(row))
            sys.stdout.flush()
    return row.failed != "none"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

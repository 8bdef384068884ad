"""Prints tables of the WAL's behaviour under crashes and bit flips.

    python -m tests.server.storage.crash_table [--seeds 20]

For the first table, a run that uses every WAL operation is crashed at each I/O call, with every kind of
power-loss outcome. ``--seeds`` is the number of samples of each random outcome. For the other two, one bit in
each byte of a small WAL is flipped, before and after its first segments are released. The program fails if
any case loses acknowledged data or recovers data that was never written.
"""

import argparse
import asyncio
import sys
from collections import Counter
from collections.abc import Iterable, Iterator

from raftkv.lab.sim.world.disk import READ_CALLS, WRITE_CALLS, PowerLoss
from tests.server.storage.crashes import Table, check_power_losses, crash_points
from tests.server.storage.damage import RELEASED_STEPS, STEPS, check_everywhere, flip

OUTCOMES = {
    PowerLoss.NOTHING: "nothing",
    PowerLoss.ALL: "all",
    PowerLoss.PREFIX: "prefix",
    PowerLoss.TORN: "torn",
    PowerLoss.SECTORS: "subset",
}
FINDINGS = ("as acknowledged", "one step more", "no log yet", "with a torn tail")
RESULTS = ("refused", "cut", "harmless")


def crash_rows(table: Table) -> Iterator[str]:
    """Yield a row for each kind of I/O call."""
    yield _crash_row("I/O call", "points", OUTCOMES.values(), FINDINGS)
    for kind in WRITE_CALLS + READ_CALLS:
        cases = [table.cases[kind, outcome] for outcome in OUTCOMES]
        yield _crash_row(kind, table.points[kind], cases, [table.findings[kind, name] for name in FINDINGS])
    cases = [sum(table.cases[kind, outcome] for kind in table.points) for outcome in OUTCOMES]
    findings = [sum(table.findings[kind, name] for kind in table.points) for name in FINDINGS]
    yield _crash_row("all", table.points.total(), cases, findings)


def _crash_row(kind: str, points: object, cases: Iterable[object], findings: Iterable[object]) -> str:
    left = "".join(f"{case:>9}" for case in cases)
    return f"{kind:16}{points:>7}{left} |" + "".join(f"{count:>17}" for count in findings)


def flip_rows(title: str, found: Counter[tuple[str, str]]) -> Iterator[str]:
    """Yield a row for each part of the log."""
    yield f"\n{title:24}" + "".join(f"{name:>10}" for name in RESULTS)
    for region in sorted({region for region, _ in found}):
        yield f"{region:24}" + "".join(f"{found[region, name]:10}" for name in RESULTS)


async def main(seeds: int) -> None:
    """Run all cases and print the tables."""
    rows = [*crash_rows(await check_power_losses(crash_points(), seeds))]
    rows += flip_rows("flips in a whole log", await check_everywhere(flip, 1, STEPS))
    rows += flip_rows("flips after a release", await check_everywhere(flip, 1, RELEASED_STEPS))
    sys.stdout.write("\n".join(rows) + "\n")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Crash points and flipped bits of the log, as tables.")
    parser.add_argument("--seeds", type=int, default=3, help="samples of each random outcome")
    asyncio.run(main(parser.parse_args().seeds))

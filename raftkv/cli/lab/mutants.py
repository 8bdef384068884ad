"""``raftkv sim mutants``: inject known bugs one at a time and check that the simulator finds them."""

import argparse
import json
import sys
from pathlib import Path

from raftkv.cli.exits import Exit
from raftkv.cli.progress import Progress
from raftkv.errors import ConfigError
from raftkv.lab.mutants import report, search
from raftkv.lab.mutants.catalogue import CATALOGUE, HELD_OUT, mutant_named
from raftkv.lab.sim.search.campaign import local_executor


def run(arguments: argparse.Namespace, seconds: float, shrink_seconds: float) -> int:
    """Search for mutants, or report earlier searches. The exit code is 1 if a mutant was not found.

    Each mutant gets at most ``seconds``. The failure that its first search finds is shrunk for
    ``shrink_seconds``.
    """
    if arguments.read is not None:
        return _write_table(arguments)
    if arguments.again is not None:
        return _renew_seeds(arguments, seconds)
    if arguments.table is not None:
        raise ConfigError("--table needs --read FILE, with the saved output of `sim mutants --json`")
    names = _names(arguments)
    bases = search.BASE_SEEDS[: arguments.searches]
    missed = 0
    with local_executor(arguments.jobs) as executor, Progress(sys.stderr, len(names), None) as bar:
        results = search.run(
            names,
            executor,
            bases=bases,
            most=arguments.most,
            seconds=seconds,
            shrink_seconds=shrink_seconds,
        )
        for number, one in enumerate(results, start=1):
            missed += not one.is_found
            bar.clear()
            print(json.dumps(report.as_object(one)) if arguments.json else report.line(one), flush=True)
            bar.show(number, one.mutant)
    if not arguments.json:
        print(f"{len(names) - missed} of {len(names)} mutants found")
    return Exit.FAILED if missed else Exit.OK


def _renew_seeds(arguments: argparse.Namespace, seconds: float) -> int:
    """Replace a page's seeds that no longer expose their mutants. The page is saved after each mutant."""
    page = Path(arguments.again)
    seeds = report.seeds_on(page.read_text(encoding="utf-8"))
    missed = 0
    for name in _names(arguments) if arguments.only else seeds:
        if name not in seeds:
            raise ConfigError(f"{page} has no seed for {name}; search for one with --only {name}")
        most = arguments.most or 2 * mutant_named(name).difficulty.value
        found = search.search(search.Search(name, seeds[name], most, seconds))
        missed += not found.check
        print(f"{name:4} {seeds[name]} {report.describe_replay(found)}", flush=True)
        page.write_text(report.with_seed(found, page.read_text(encoding="utf-8")), encoding="utf-8")
    return Exit.FAILED if missed else Exit.OK


def _names(arguments: argparse.Namespace) -> list[str]:
    if arguments.only:
        return [mutant_named(name).id for name in arguments.only.split(",")]
    return [mutant.id for mutant in (HELD_OUT if arguments.blind else CATALOGUE)]


def _write_table(arguments: argparse.Namespace) -> int:
    kept = Path(arguments.read).read_text(encoding="utf-8")
    results = report.from_lines(kept.splitlines())
    if arguments.table is None:
        for one in results.values():
            print(report.line(one))
    else:
        table = Path(arguments.table)
        before = table.read_text(encoding="utf-8") if table.exists() else ""
        table.write_text(report.page(results, before), encoding="utf-8")
    return Exit.OK

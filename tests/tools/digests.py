"""Prints the digests of a range of seeds, to compare runs between processes or commits.

``python -m tests.tools.digests 0..1000`` prints one line per seed.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import Heal, Scenario
from raftkv.lab.sim.search.campaign import Job, run_seed
from raftkv.lab.sim.search.tiers import Tier

ROOT = Path(__file__).parents[2]

START = (
    f"import runpy, sys; sys.path.append({str(ROOT)!r}); "
    "runpy.run_module('tests.tools.digests', run_name='__main__')"
)
"""Runs this module in a subprocess. A user's files in the checkout come last."""


SHORT_SECONDS = 4.0
"""The time in seconds at which a shortened run heals."""


def scenario_of(seed: int, *, short: bool) -> Scenario:
    """Return a seed's scenario, optionally shortened to ``SHORT_SECONDS``."""
    scenario = Job().scenario(seed)
    if not short or scenario.heal is None:
        return scenario
    return replace(
        scenario,
        faults=tuple(fault for fault in scenario.faults if fault.at < SHORT_SECONDS),
        operations=tuple(one for one in scenario.operations if one.at < SHORT_SECONDS),
        heal=Heal(SHORT_SECONDS, scenario.heal.core),
    )


def digest_of(seed: int, *, short: bool = True) -> str:
    """Run a seed of the default campaign and return a line with its digest and verdict."""
    is_core_only = Job().plan(seed).tier is Tier.CORE
    result = run_seed(Job(), seed) if is_core_only else run_scenario(scenario_of(seed, short=short))
    return f"{seed} {result.digest} {result.check or 'passed'}"


def digests_elsewhere(seeds: range, hash_seed: int, *, short: bool = True) -> list[str]:
    """Run the seeds in a subprocess and return its lines."""
    command = [sys.executable, "-P", "-c", START, f"{seeds.start}..{seeds.stop}"]
    environment = {**os.environ, "PYTHONHASHSEED": str(hash_seed)}
    done = subprocess.run(
        [*command, *(["--short"] * short)],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        raise RuntimeError(f"the subprocess failed:\n{done.stderr[-3000:]}")
    return done.stdout.splitlines()


def compare(seeds: range, *, short: bool = True) -> list[str]:
    """Return the differences between two processes, each with its own hash seed."""
    with ThreadPoolExecutor(2) as workers:
        first, second = workers.map(partial(digests_elsewhere, seeds, short=short), (1, 2))
    assert len(first) == len(seeds), f"{len(first)} lines for {len(seeds)} seeds"
    return differences(first, second)


def differences(some: Sequence[str], others: Sequence[str]) -> list[str]:
    """Describe the lines that differ between two lists."""
    assert len(some) == len(others), f"{len(some)} seeds and {len(others)}"
    return [f"{one}, and then {other}" for one, other in zip(some, others, strict=True) if one != other]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run as a command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", help="A..B, without B")
    parser.add_argument("--short", action="store_true", help=f"heal after {SHORT_SECONDS} s")
    options = parser.parse_args(arguments)
    begin, end = map(int, options.seeds.split(".."))
    for seed in range(begin, end):
        sys.stdout.write(digest_of(seed, short=options.short) + "\n")
        sys.stdout.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())

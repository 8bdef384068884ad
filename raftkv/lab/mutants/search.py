"""Mutation search: counts how many seeds the simulator needs to catch a mutant, and records the check."""

import time
from collections.abc import Iterator
from concurrent.futures import Executor, wait
from dataclasses import dataclass, replace
from functools import partial
from statistics import median
from typing import NamedTuple

from raftkv.lab.mutants.catalogue import mutant_named
from raftkv.lab.mutants.mutant import installed
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import Scenario, format_scenario
from raftkv.lab.sim.search.generate import generate_scenario, profile_named
from raftkv.lab.sim.search.shrink import Limits, shrink

BASE_SEEDS = (0, 1_000_000, 2_000_000, 3_000_000, 4_000_000)
"""The first seed of each independent search for a mutant."""


MAX_SHRINK_RUNS = 5000

NODES = (3, 3, 3, 5)
"""Cluster sizes, indexed by the seed modulo 4."""


class Search(NamedTuple):
    """The parameters of one search: the mutant, the first seed, and limits on seeds and time.

    ``seconds`` is CPU time, so that it means the same on a busy machine. ``shrink`` is the time in seconds
    for shrinking the failure, or 0 to skip that.
    """

    mutant: str
    first: int
    most: int
    seconds: float
    shrink: float = 0.0


@dataclass(slots=True)
class SearchResult:
    """The result of one search, which began at seed ``first``. The field names are JSON keys.

    ``seeds`` is the number of seeds run. ``check`` is the check that failed, or "". ``lines`` is the length
    of the shrunk scenario, or 0 if it was not shrunk. ``shrink_seconds`` is not included in ``seconds``.
    """

    mutant: str
    first: int
    seeds: int
    seconds: float
    seed: int = 0
    check: str = ""
    detail: str = ""
    lines: int = 0
    shrink_seconds: float = 0.0

    @property
    def is_expected_check(self) -> bool:
        """Whether the failed check is one that is expected to catch this mutant."""
        return mutant_named(self.mutant).expects_check(self.check)


def search(params: Search) -> SearchResult:
    """Install the mutant and run seeds until a check fails. Can run in a worker process."""
    mutant = mutant_named(params.mutant)
    begun = time.process_time()
    profile = profile_named(mutant.profile)
    done = 0
    with installed(mutant):
        while done < params.most and (done == 0 or time.process_time() - begun < params.seconds):
            seed = params.first + done
            scenario = generate_scenario(seed, profile, NODES[seed % len(NODES)])
            result = run_scenario(scenario)
            done += 1
            if not result.passed:
                spent = time.process_time() - begun
                found = SearchResult(
                    mutant.id, params.first, done, spent, result.seed, result.check, result.detail
                )
                return _shrunk(found, scenario, params.shrink) if params.shrink else found
    return SearchResult(mutant.id, params.first, done, time.process_time() - begun)


def _shrunk(found: SearchResult, scenario: Scenario, seconds: float) -> SearchResult:
    begun = time.process_time()
    limits = Limits(runs=MAX_SHRINK_RUNS, seconds=seconds)
    shrunk = shrink(scenario, limits=limits, early=partial(run_scenario, safety_only=True))
    lines = len(format_scenario(shrunk.scenario).splitlines())
    return replace(found, lines=lines, shrink_seconds=time.process_time() - begun)


@dataclass(slots=True)
class MutantResults:
    """The results of all searches for one mutant."""

    mutant: str
    found: list[SearchResult]

    @property
    def is_found(self) -> bool:
        """Whether most searches caught the mutant."""
        return sum(bool(one.check) for one in self.found) * 2 > len(self.found)

    @property
    def median_seeds(self) -> float:
        """The median number of seeds until the first failure.

        An unsuccessful search counts as longer than any other. If at least half were unsuccessful, this is
        the median number of seeds that those ran.
        """
        took = sorted(one.seeds for one in self.found if one.check)
        if not self.is_found:
            return median(one.seeds for one in self.found if not one.check)
        middle = len(self.found) // 2
        return median(took[middle - 1 : middle + 1]) if len(self.found) % 2 == 0 else took[middle]

    @property
    def seconds(self) -> float:
        """The total CPU time of all searches, in seconds."""
        return sum(one.seconds for one in self.found)

    @property
    def shrunk(self) -> list[SearchResult]:
        """The searches whose failing scenario was shrunk."""
        return [one for one in self.found if one.lines]

    @property
    def checks(self) -> dict[str, int]:
        """The number of searches in which each check failed first."""
        names = [one.check for one in self.found if one.check]
        return {name: names.count(name) for name in sorted(set(names))}

    @property
    def is_expected_check(self) -> bool:
        """Whether every failed check is one that is expected to catch this mutant."""
        return all(one.is_expected_check for one in self.found if one.check)

    @property
    def is_within_budget(self) -> bool:
        """Whether the mutant was caught within the seed budget of its difficulty."""
        return self.is_found and self.median_seeds <= mutant_named(self.mutant).difficulty.value


def run(
    names: list[str],
    executor: Executor,
    *,
    bases: tuple[int, ...] = BASE_SEEDS,
    most: int | None = None,
    seconds: float = 600.0,
    shrink_seconds: float = 0.0,
) -> Iterator[MutantResults]:
    """Search for each named mutant in turn, for at most ``seconds`` of CPU time each.

    ``most`` limits the seeds per search; the default is twice the mutant's seed budget. ``shrink_seconds`` is
    the time for shrinking the failure of the first search, or 0 to skip that.
    """
    for name in names:
        limit = most if most is not None else 2 * mutant_named(name).difficulty.value
        share = seconds / len(bases)
        searches = [Search(name, base, limit, share, shrink_seconds * (base == bases[0])) for base in bases]
        futures = [executor.submit(search, params) for params in searches]
        wait(futures)
        yield MutantResults(name, [future.result() for future in futures])

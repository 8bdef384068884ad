"""Mutation search: runs the default campaign against a mutant, from seed 0, until a check fails."""

import time
from collections import deque
from collections.abc import Generator, Iterable
from concurrent.futures import Executor, Future
from dataclasses import dataclass
from functools import partial
from itertools import count, islice
from typing import NamedTuple

from raftkv.lab.mutants.catalogue import mutant_named
from raftkv.lab.mutants.mutant import installed
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import format_scenario
from raftkv.lab.sim.search.aims import Seeds
from raftkv.lab.sim.search.campaign import InlineExecutor, Job, Totals, run_seeds
from raftkv.lab.sim.search.core_tier import run_batch, shrink_schedule
from raftkv.lab.sim.search.shrink import Limits, shrink
from raftkv.lab.sim.search.tiers import Tier
from raftkv.platform import signals
from raftkv.raft import make_core

BUDGET_SECONDS = 60.0
"""The CPU seconds within which the default campaign should find a mutant."""

MAX_SHRINK_RUNS = 5000


class MutantSearch(NamedTuple):
    """The parameters of one search.

    No seed starts after ``seconds`` of CPU time, or after ``max_seeds`` seeds. ``shrink_seconds`` is the time
    for shrinking the failure, or 0 to skip that. ``known_seed`` is tried first: if it still finds the mutant,
    that is the result, and nothing is shrunk.
    """

    mutant: str
    seconds: float = BUDGET_SECONDS
    max_seeds: int | None = None
    shrink_seconds: float = 0.0
    known_seed: int | None = None


@dataclass(slots=True)
class SearchResult:
    """The result of one search, which began at seed ``first``. The field names are JSON keys.

    ``seeds`` is the number of seeds run, and ``seconds`` their CPU time. ``check`` is the check that failed,
    or "". ``lines`` is the length of the shrunk script, or 0 if it was not shrunk.
    """

    mutant: str
    first: int = 0
    seeds: int = 0
    seconds: float = 0.0
    seed: int = 0
    check: str = ""
    detail: str = ""
    lines: int = 0
    shrink_seconds: float = 0.0
    tier: str = ""

    @property
    def is_expected_check(self) -> bool:
        """Whether the failed check is one that is expected to catch this mutant."""
        return mutant_named(self.mutant).expects_check(self.check)


def search(params: MutantSearch) -> SearchResult:
    """Install the mutant and run the default campaign until a check fails. Can run in a worker process."""
    with installed(mutant_named(params.mutant)):
        if params.known_seed is not None:
            found = _first_failure(params, first=params.known_seed, max_seeds=1)
            if found.check:
                return found
        found = _first_failure(params, first=0, max_seeds=params.max_seeds)
        begun = time.process_time()
        if found.check and params.shrink_seconds:
            found.lines = _lines_after_shrinking(found.seed, Limits(MAX_SHRINK_RUNS, params.shrink_seconds))
            found.shrink_seconds = time.process_time() - begun
    return found


def _first_failure(params: MutantSearch, first: int, max_seeds: int | None) -> SearchResult:
    """Run seeds from ``first`` until one fails, or the time or ``max_seeds`` is used up."""
    found, begun = SearchResult(params.mutant, first), time.process_time()
    totals = Totals()
    # As in a campaign, ``Seeds`` mixes in seeds that aim at the cases which ``totals`` shows to be rare.
    seeds = islice(Seeds(count(first), totals.hits), max_seeds)
    for result in run_seeds(Job(), seeds, InlineExecutor(), 1):  # one at a time, up to the first failure
        totals.add(result)
        found.seeds += 1
        found.seconds = time.process_time() - begun
        if not result.passed:
            found.seed, found.check, found.detail = result.seed, result.check, result.detail
            found.tier = Job().plan(result.seed).tier.value
        elif found.seconds >= params.seconds:
            break
    return found


def _lines_after_shrinking(seed: int, limits: Limits) -> int:
    """Shrink a seed's failure, and return the number of lines in the resulting script."""
    if Job().plan(seed).tier is Tier.CORE:  # this seed runs bare cores, and not whole members
        result, commands = run_batch(seed)
        return len(shrink_schedule(commands, result, make_core, limits).commands)
    shrunk = shrink(Job().scenario(seed), limits=limits, early=partial(run_scenario, safety_only=True))
    return len(format_scenario(shrunk.scenario).splitlines())


def run(searches: Iterable[MutantSearch], executor: Executor, in_flight: int) -> Generator[SearchResult]:
    """Yield the results of the searches in order, with at most ``in_flight`` of them submitted."""
    pending: deque[Future[SearchResult]] = deque()
    try:
        for params in searches:
            pending.append(executor.submit(search, params))
            if len(pending) >= in_flight:
                yield signals.result(pending.popleft())
        while pending:
            yield signals.result(pending.popleft())
    finally:
        for future in pending:
            future.cancel()

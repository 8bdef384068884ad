"""Shrinks a failing scenario to a short one that fails the same check.

Faults and operations are removed by delta debugging (``raftkv.lab.ddmin``). Sources of noise go first: events
after the failure, network jitter and disk latency. Each random draw couples the events to one another;
without those draws, removing one request leaves the timing of the others unchanged. When a large part cannot
be removed, the candidate is also tried with other seeds, since the sequence of events matters and the seed
does not.

The result depends only on the scenario and the core, unless ``Limits.seconds`` ends the search.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.ddmin import ddmin
from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.api.text import simpler_requests
from raftkv.lab.sim.faults.driver import KINDS, members_in
from raftkv.lab.sim.faults.triggers import TRIGGER_OPTIONS, strangers_in
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.scenario import (
    DEFAULT_DISK_SPEED,
    OFF,
    RELIABLE,
    SAFETY_END,
    Fault,
    Heal,
    Operation,
    Scenario,
    format_scenario,
)
from raftkv.lab.workloads.mixed import MixedWorkload

Run = Callable[[Scenario], Result]
"""A function that runs a scenario, usually ``run_scenario`` with the core under test."""

RETRY_SEEDS = 3
"""The number of other seeds to try when a candidate passes with its own."""

SAMPLING_RETRY_SEEDS = 7
"""The number of other seeds to try for a small sample of the operations, which runs quickly."""

SAMPLING_STEPS = (32, 16, 8, 4, 2)
"""Sampling steps: keep every nth operation, sparsest first."""

LARGE_PART = 8
"""Removing at least this many faults or operations is worth trying with other seeds."""

SNAPSHOT_COUNTS = (1, 3, 10)
"""Small values of ``snapshot-count`` to try, so that fewer requests trigger a snapshot."""

DIGITS = (0, 1, 2)
"""Decimal places to try when rounding times, fewest first."""

GAPS_SECONDS = (0.5, 1.0, 2.0)
"""Lengths in seconds to try for a gap between events. Half of the gap is tried last."""


LAST_SECONDS = (1.0, 2.0, 4.0, 8.0, 12.0)
"""Lengths in seconds of the period before the failure to try on its own, shortest first."""

BEGIN_SECONDS = 1.0
"""The time in seconds at which that period is made to start; a leader exists by then."""


class Limits(NamedTuple):
    """The search stops after this many runs or wall-clock seconds."""

    runs: int = 600
    seconds: float = 300.0


LIMITS = Limits()


@dataclass(slots=True)
class Shrunk:
    """A shrunk scenario and the result of running it.

    ``runs`` and ``seconds`` are the cost of the search. ``complete`` is False if a limit stopped it.
    """

    scenario: Scenario
    result: Result
    runs: int
    seconds: float
    complete: bool


class NothingToShrink(ConfigError):
    """The scenario does not fail."""


class LimitReached(Exception):
    """The search has used up its runs or its time."""


def shrink(
    scenario: Scenario,
    run: Run = run_scenario,
    limits: Limits = LIMITS,
    progress: Callable[[int, int], None] = lambda runs, lines: None,
    early: Run | None = None,
) -> Shrunk:
    """Return a shorter scenario that fails the same check under ``run``.

    ``early`` runs only the safety phase; it is much faster, and is used if the failure precedes healing.
    ``progress`` is called before each run with the number of runs and of lines so far. Raises
    NothingToShrink.
    """
    result = run(scenario)
    if result.passed:
        raise NothingToShrink(f"seed {scenario.seed} passes: there is nothing to shrink")
    first_run = early if early is not None and result.early else run
    search = _Search(scenario, result, first_run, limits, progress)
    complete = True
    try:
        search.run_passes()
        search.rerun_with(run)  # more may go if the check also fails after an earlier healing
    except LimitReached:
        complete = False
    return Shrunk(search.best, search.result, search.runs, search.spent, complete)


def script_of(shrunk: Shrunk, origin: str) -> str:
    """Return a shrunk scenario's text, with comments on its failure and its ``origin``."""
    first, _, rest = format_scenario(shrunk.scenario).partition("\n")
    detail = " ".join(shrunk.result.detail.split())
    return f"{first}\n# {shrunk.result.check}: {detail:.300}\n# from {origin}\n{rest}"


class _Search:
    """The shortest failing scenario so far, and the passes that try to shorten it."""

    def __init__(
        self,
        scenario: Scenario,
        result: Result,
        run: Run,
        limits: Limits,
        progress: Callable[[int, int], None],
    ) -> None:
        self.best = scenario
        self.result = result
        self.runs = 1
        self._run = run
        self._limits = limits
        self._progress = progress
        self._begun = time.perf_counter()
        # The text of each candidate that has been run.
        self._tried: set[str] = set()

    @property
    def spent(self) -> float:
        """Wall-clock seconds since the search began."""
        return time.perf_counter() - self._begun

    def run_passes(self) -> None:
        """Run all passes until none makes progress. Raises LimitReached."""
        self._end_sooner()
        self._begin_later()
        self._reset_settings()
        while True:
            before = format_scenario(self.best)
            self._remove_faults()
            self._remove_operations()
            self._use_fewer_nodes()
            self._reset_settings()
            self._end_sooner()
            if format_scenario(self.best) == before:
                break
        self._use_fewer_keys()
        self._use_fewer_fields()
        self._close_gaps()
        self._round_times()
        self._remove_faults()
        self._remove_operations()
        self._end_sooner()

    def rerun_with(self, run: Run) -> None:
        """Repeat all passes with ``run``, unless that is the function already in use. Raises LimitReached."""
        if run is not self._run:
            self._run = run
            self._tried.clear()
            self.run_passes()

    def _try(self, candidate: Scenario, seeds: int = 0) -> bool:
        """Keep a candidate as the best if it fails the same check, and return whether it did.

        If it does not with its own seed, up to ``seeds`` further seeds are tried.
        """
        if candidate == self.best:
            return False
        for offset in range(seeds + 1):
            if self._fails(replace(candidate, seed=candidate.seed + offset)):
                return True
        return False

    def _first_of(self, candidates: Iterable[Scenario]) -> bool:
        """Accept the first candidate that fails the same check."""
        return any(self._try(candidate) for candidate in candidates)

    def _fails(self, candidate: Scenario) -> bool:
        """Run a candidate, and make it the best if it fails the same check. Raises LimitReached."""
        text = format_scenario(candidate)
        if text in self._tried:
            return False
        if any(strangers_in(candidate)) and not any(strangers_in(self.best)):
            return False  # it names a member that is no longer added, so its file could not be read back
        if self.runs >= self._limits.runs or self.spent > self._limits.seconds:
            raise LimitReached
        self._progress(self.runs, len(format_scenario(self.best).splitlines()))
        self.runs += 1
        self._tried.add(text)
        try:
            result = self._run(candidate)
        except ConfigError:
            return False  # e.g. a fault whose member has been removed
        if result.check != self.result.check:
            return False
        self.best, self.result = candidate, result
        return True

    # ---------------------------------------------------------------- start, end and settings

    def _end_sooner(self) -> None:
        """Heal at the failure, or else soon after the last event, and remove the later events.

        Then simplify the healing: heal all members, or at least stop those that are not healed.
        """
        best = self.best
        heal = best.heal or Heal(SAFETY_END, best.members)
        last_event = max(times_of(best), default=0.0)
        # The healing times to try. The first at which the scenario still fails is kept.
        ends = [self.result.failed_at, *(last_event + seconds for seconds in (0.1, 1.0, 2.0, 5.0))]
        for end in map(rounded_up, ends):
            if end >= heal.at:
                continue
            faults = tuple(fault for fault in best.faults if fault.at < end)
            operations = tuple(operation for operation in best.operations if operation.at < end)
            candidate = replace(best, faults=faults, operations=operations, heal=heal._replace(at=end))
            if self._try(candidate):
                break
        heal = self.best.heal or heal
        all_healed = heal._replace(core=self.best.members, others=OFF)
        others_stopped = heal._replace(others=OFF)
        self._first_of(replace(self.best, heal=simpler) for simpler in (all_healed, others_stopped))

    def _begin_later(self) -> None:
        """Keep only the last seconds before the failure, where its cause usually is."""
        best = self.best
        end = rounded_up(self.result.failed_at) + 0.1
        if best.heal is not None:
            end = min(end, best.heal.at)  # a failure after healing has its cause before it
        for seconds in LAST_SECONDS:
            if seconds < end and self._try(last_seconds(best, end, seconds, BEGIN_SECONDS), RETRY_SEEDS):
                self._end_sooner()
                return

    def _reset_settings(self) -> None:
        """Reset the network, the disk latency and the options to their defaults."""
        best = self.best
        self._try(replace(best, network=RELIABLE, disk=DEFAULT_DISK_SPEED, options={}), RETRY_SEEDS)
        self._try(replace(self.best, beyond_repair=False))
        self._try(replace(self.best, network=RELIABLE), RETRY_SEEDS)
        network = self.best.network
        self._try(replace(self.best, network=replace(network, reordering=False)))
        self._try(replace(self.best, network=replace(network, loss=0.0, duplication=0.0)))
        self._try(replace(self.best, disk=DEFAULT_DISK_SPEED), RETRY_SEEDS)
        self._remove_options()

    def _remove_options(self) -> None:
        """Remove options. If ``snapshot-count`` is needed, lower it instead."""
        if len(self.best.options) > LARGE_PART:  # a seed may have dozens of small limits
            self._minimize(
                tuple(self.best.options.items()), lambda kept: replace(self.best, options=dict(kept))
            )
        for name in sorted(self.best.options):
            options = {other: value for other, value in self.best.options.items() if other != name}
            is_removed = self._try(replace(self.best, options=options), RETRY_SEEDS)
            if name == "snapshot-count" and not is_removed:
                counts = [str(count) for count in SNAPSHOT_COUNTS if count < int(self.best.options[name])]
                self._first_of(replace(self.best, options={**options, name: count}) for count in counts)

    # ---------------------------------------------------------------- faults and operations

    def _remove_faults(self) -> None:
        """Remove whole kinds of fault, then single faults, and then simplify each one that is left."""
        for kind in sorted({fault.kind for fault in self.best.faults}):
            kept = tuple(fault for fault in self.best.faults if fault.kind != kind)
            self._try(replace(self.best, faults=kept), RETRY_SEEDS)
        self._minimize(self.best.faults, lambda kept: replace(self.best, faults=kept))
        for number in range(len(self.best.faults)):
            self._remove_links(number)
            self._simplify_fault(number)

    def _simplify_fault(self, number: int) -> None:
        """Replace the fault at position ``number`` with a simpler one, for as long as one fails too."""
        has_shrunk = True
        while has_shrunk:
            simpler = simpler_faults(self.best.faults[number])
            has_shrunk = self._first_of(with_fault(self.best, number, fault) for fault in simpler)

    def _remove_links(self, number: int) -> None:
        """If the fault at position ``number`` is a ``cut``, try to remove each of its links. One stays."""
        position = 0
        while True:
            fault = self.best.faults[number]
            if fault.kind != "cut" or len(fault.words) < 2 or position >= len(fault.words):
                return
            words = fault.words[:position] + fault.words[position + 1 :]
            if not self._try(with_fault(self.best, number, fault._replace(words=words))):
                position += 1  # this link is needed; after a removal, the next one takes its position

    def _remove_operations(self) -> None:
        """Remove operations in ever smaller parts: all, all but a sample, a client's, and single ones."""
        self._try(replace(self.best, operations=()), RETRY_SEEDS)
        self._sample_operations()
        for client in sorted({operation.client for operation in self.best.operations}):
            kept = tuple(operation for operation in self.best.operations if operation.client != client)
            self._try(replace(self.best, operations=kept), RETRY_SEEDS)
        self._minimize(self.best.operations, lambda kept: replace(self.best, operations=kept))

    def _sample_operations(self) -> None:
        """Keep every nth operation: a failure often needs some load, but no particular request."""
        for step in SAMPLING_STEPS:
            for first in (0, 1):
                kept = self.best.operations[first::step]
                if len(kept) < LARGE_PART // 2:  # too few to be a load
                    continue
                if self._try(replace(self.best, operations=kept), SAMPLING_RETRY_SEEDS):
                    return

    def _minimize[T](self, items: tuple[T, ...], with_items: Callable[[tuple[T, ...]], Scenario]) -> None:
        """Remove as many of the items as possible by delta debugging."""

        def attempt(kept: tuple[T, ...], removed: int) -> tuple[T, ...] | None:
            """Return ``kept`` if the scenario still fails with only these items, or else None."""
            other_seeds = RETRY_SEEDS if removed >= LARGE_PART else 0
            return kept if self._try(with_items(kept), other_seeds) else None

        ddmin(items, attempt)

    # ---------------------------------------------------------------- nodes and keys

    def _use_fewer_nodes(self) -> None:
        for nodes in range(1, self.best.nodes):
            if self._try(with_nodes(self.best, nodes), RETRY_SEEDS):
                return

    def _use_fewer_keys(self) -> None:
        """Merge each key into the first one, and rename the values to v1, v2 and so on."""
        keys = sorted(self._arguments_starting_with("k"))
        for key in keys[1:]:
            self._try(with_names(self.best, {key: keys[0]}))
        values = self._arguments_starting_with("c")  # a generated value starts with its client's name
        short_names = {value: f"v{number}" for number, value in enumerate(values, start=1)}
        self._try(with_names(self.best, short_names))

    def _arguments_starting_with(self, prefix: str) -> list[str]:
        """Return the distinct arguments of the operations that have a prefix, in order of appearance."""
        arguments = (word for operation in self.best.operations for word in operation.words[1:])
        return list(dict.fromkeys(word for word in arguments if word.startswith(prefix)))

    def _use_fewer_fields(self) -> None:
        """Remove fields from each request of an API workload, for as long as the scenario still fails."""
        if self.best.workload not in API_WORKLOADS:
            return
        for number in range(len(self.best.operations)):
            has_shrunk = True
            while has_shrunk:
                operation = self.best.operations[number]
                simpler = (operation._replace(words=words) for words in simpler_requests(operation.words))
                has_shrunk = self._first_of(with_operation(self.best, number, other) for other in simpler)

    # ---------------------------------------------------------------- times

    def _close_gaps(self) -> None:
        """Shorten the gap before each event, by moving it and all later events earlier."""
        position = 0
        while position < len(times := times_of(self.best)):
            previous = times[position - 1] if position else 0.0
            gap = times[position] - previous
            for shorter_gap in (*GAPS_SECONDS, round(gap / 2, 1)):
                if shorter_gap < gap and self._try(sooner(self.best, times[position], gap - shorter_gap)):
                    break
            position += 1

    def _round_times(self) -> None:
        """Round times and durations to as few digits as possible: all together, or else one by one."""
        if self._first_of(rounded(self.best, digits) for digits in DIGITS):
            return
        for number in range(len(self.best.faults)):
            fault = self.best.faults[number]
            self._first_of(with_fault(self.best, number, _rounded_fault(fault, digits)) for digits in DIGITS)
        for number in range(len(self.best.operations)):
            operation = self.best.operations[number]
            variants = [operation._replace(at=round(operation.at, digits)) for digits in DIGITS]
            self._first_of(with_operation(self.best, number, variant) for variant in variants)


# ---------------------------------------------------------------- edits; each returns a new scenario


def with_fault(scenario: Scenario, number: int, fault: Fault) -> Scenario:
    """Replace the fault at position ``number``."""
    faults = scenario.faults
    return in_order(replace(scenario, faults=(*faults[:number], fault, *faults[number + 1 :])))


def simpler_faults(fault: Fault) -> Iterator[Fault]:
    """Yield the simpler variants of a fault.

    A trigger (``when``) loses one of its options. A fault that waits for a disk call strikes the first
    matching call instead of a later one.
    """
    words = fault.words
    if fault.kind == "when":
        for position, word in enumerate(words):
            if word in TRIGGER_OPTIONS:  # drop it, and the value that follows it
                yield fault._replace(words=words[:position] + words[position + 2 :])
    elif KINDS[fault.kind].waits:
        member, call, files, skipped, *rest = words
        if skipped != "0":
            yield fault._replace(words=(member, call, files, "0", *rest))


def with_operation(scenario: Scenario, number: int, operation: Operation) -> Scenario:
    """Replace the operation at position ``number``."""
    operations = scenario.operations
    changed = (*operations[:number], operation, *operations[number + 1 :])
    return in_order(replace(scenario, operations=changed))


def in_order(scenario: Scenario) -> Scenario:
    """Sort faults and operations by time, as in the text form."""
    return replace(
        scenario,
        faults=tuple(sorted(scenario.faults, key=lambda fault: fault.at)),
        operations=tuple(sorted(scenario.operations, key=lambda operation: operation.at)),
    )


def with_nodes(scenario: Scenario, nodes: int) -> Scenario:
    """Reduce the initial cluster to ``nodes`` members.

    Faults and links of the dropped members are removed, and their clients use n1.
    """
    gone = {f"n{number}" for number in range(nodes + 1, scenario.nodes + 1)}
    faults = []
    for fault in scenario.faults:
        words = tuple(word for word in fault.words if gone.isdisjoint(members_in([word])))
        is_unaffected = words == fault.words
        is_cut_with_links_left = fault.kind == "cut" and bool(words)
        if is_unaffected or is_cut_with_links_left:
            faults.append(fault._replace(words=words))
    operations = tuple(
        operation._replace(via="n1") if operation.via in gone else operation
        for operation in scenario.operations
    )
    heal = scenario.heal
    if heal is not None:
        healed = tuple(name for name in heal.core if name not in gone)
        heal = heal._replace(core=healed or ("n1",))
    return replace(scenario, nodes=nodes, faults=tuple(faults), operations=operations, heal=heal)


def with_names(scenario: Scenario, names: Mapping[str, str]) -> Scenario:
    """Rename keys and values in all operations, and repair the requests in which two keys become one."""
    prefix_length = 1 if scenario.workload == MixedWorkload.name else 0  # the name of a workload comes first

    def renamed(operation: Operation) -> Operation:
        prefix = operation.words[:prefix_length]
        verb, *arguments = operation.words[prefix_length:]
        words = (verb, *(names.get(word, word) for word in arguments))
        match words:
            case ("scan" | "list", *_):
                words = tuple(dict.fromkeys(words))  # drop repeated keys
            case ("move", source, target, value, *_) if source == target:
                words = ("cas", source, value)  # a move needs two different keys
        return operation._replace(words=prefix + words)

    return replace(scenario, operations=tuple(map(renamed, scenario.operations)))


def times_of(scenario: Scenario) -> list[float]:
    """Return the distinct times of all faults and operations, in order."""
    events: list[Fault | Operation] = [*scenario.faults, *scenario.operations]
    return sorted({event.at for event in events})


def sooner(scenario: Scenario, begin: float, seconds: float) -> Scenario:
    """Move all events from ``begin`` onwards, including the healing, ``seconds`` earlier."""

    def moved(at: float) -> float:
        return round(at - seconds, 3) if at >= begin else at

    heal = scenario.heal
    return replace(
        scenario,
        faults=tuple(fault._replace(at=moved(fault.at)) for fault in scenario.faults),
        operations=tuple(operation._replace(at=moved(operation.at)) for operation in scenario.operations),
        heal=heal._replace(at=moved(heal.at)) if heal is not None else None,
    )


def last_seconds(scenario: Scenario, end: float, seconds: float, begin: float) -> Scenario:
    """Keep only the events in the ``seconds`` before ``end``, shifted to start at ``begin``.

    A fault that started earlier and is still active, or may still be waiting, starts at ``begin``. The
    healing is shifted too.
    """
    start = end - seconds

    def moved(at: float) -> float:
        return round(at - start + begin, 3)

    faults = []
    for fault in scenario.faults:
        if start <= fault.at < end:
            faults.append(fault._replace(at=moved(fault.at)))
        elif fault.at < start and KINDS[fault.kind].waits:
            faults.append(fault._replace(at=begin))
        elif fault.at < start < fault.at + fault.seconds:
            remaining = round(fault.at + fault.seconds - start, 3)
            faults.append(fault._replace(at=begin, seconds=max(remaining, 0.001)))
    kept = (operation for operation in scenario.operations if start <= operation.at < end)
    operations = tuple(operation._replace(at=moved(operation.at)) for operation in kept)
    heal = scenario.heal
    moved_heal = heal._replace(at=moved(heal.at)) if heal is not None else None
    return in_order(replace(scenario, faults=tuple(faults), operations=operations, heal=moved_heal))


def rounded(scenario: Scenario, digits: int) -> Scenario:
    """Round all times and durations to ``digits`` decimal places."""
    heal = scenario.heal
    return in_order(
        replace(
            scenario,
            faults=tuple(_rounded_fault(fault, digits) for fault in scenario.faults),
            operations=tuple(
                operation._replace(at=round(operation.at, digits)) for operation in scenario.operations
            ),
            heal=heal._replace(at=rounded_up(heal.at)) if heal is not None else None,
        )
    )


def _rounded_fault(fault: Fault, digits: int) -> Fault:
    shortest: float = 10.0**-digits
    seconds = max(round(fault.seconds, digits), shortest) if fault.seconds else 0.0
    return fault._replace(at=round(fault.at, digits), seconds=seconds)


def rounded_up(at: float) -> float:
    """Round a time up to a tenth of a second."""
    return int(at * 10 + 0.999) / 10

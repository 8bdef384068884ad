"""Runs a student's invariants and scenarios on buggy cores, and on correct cores other than raftkv's."""

from collections.abc import Callable, Sequence
from pathlib import Path

from raftkv.classroom.card import Card
from raftkv.classroom.exercises.ex13_tester.boxed import SECTION
from raftkv.classroom.exercises.ex13_tester.bugs import BUGS
from raftkv.classroom.exercises.ex13_tester.hidden import chosen
from raftkv.classroom.exercises.ex13_tester.trial import (
    KILLS,
    Scenario,
    accusation,
    fails,
    watched_by,
    without_expectations,
)
from raftkv.classroom.script import play
from raftkv.lab.invariants.rules import Rule
from raftkv.lab.mutants.mutant import Mutant, installed

IsFound = Callable[[Mutant], bool]


def survivors(rules: Sequence[Rule], scenarios: Sequence[Scenario], path: Path, seed: int) -> Card | None:
    """Return a report of a false alarm or of surviving bugs, or None. ``seed`` selects hidden tests."""

    def is_found(bug: Mutant) -> bool:
        with installed(bug):
            return any(fails(rules, scenario, path) for scenario in scenarios)

    hidden, place = chosen(seed), scenarios[-1].place
    return (
        accused(rules, scenarios, path, hidden.cores)
        or known_survivors(is_found, place)
        or hidden_survivors(is_found, hidden.bugs, place)
    )


def accused(
    rules: Sequence[Rule], scenarios: Sequence[Scenario], path: Path, cores: Sequence[Mutant]
) -> Card | None:
    """Return a report if an invariant raises a false alarm on one of the correct ``cores``."""
    for core in cores:
        for one in scenarios:
            with installed(core):
                failure = play(watched_by(rules), without_expectations(one), path)
                if failure is not None and (failure.claim.section == SECTION or failure.place):
                    origin = f"found by your scenario {one.title!r} with another correct core: {core.text}"
                    return accusation(failure, rules, path, origin, one.place)
    return None


def known_survivors(is_found: IsFound, place: str) -> Card | None:
    """Return a report that lists the surviving published bugs of the first group that has any."""
    living = [(kind, bug) for kind, bugs in BUGS.items() for bug in bugs if not is_found(bug)]
    if not living:
        return None
    first, count = living[0][0], sum(map(len, BUGS.values()))
    shown = [bug for kind, bug in living if kind == first]
    more = f"; and {len(living) - len(shown)} in other groups" if len(living) > len(shown) else ""
    return Card(KILLS[first], _told(count, count - len(living), shown) + f"{more}.", place)


def hidden_survivors(is_found: IsFound, bugs: Sequence[Mutant], place: str) -> Card | None:
    """Return a report that lists the surviving hidden bugs, if more than half survive."""
    living = [bug for bug in bugs if not is_found(bug)]
    if 2 * len(living) <= len(bugs):
        return None
    return Card(KILLS["finds_others"], _told(len(bugs), len(bugs) - len(living), living) + ".", place)


def _told(count: int, found: int, living: Sequence[Mutant]) -> str:
    names = "; ".join(f"{bug.id} {bug.text}" for bug in living)
    return f"you detected {found} of {count} bugs. Not detected: {names}"

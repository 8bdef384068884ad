"""What rules and scenarios make of cores with a bug, and of sound ones that are not raftkv's own."""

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
    """Return which sound core is accused, or which bugs live. The seed chooses what is not known before."""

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
    """Return what rules say against other sound cores."""
    for core in cores:
        for one in scenarios:
            with installed(core):
                failure = play(watched_by(rules), without_expectations(one), path)
                if failure is not None and (failure.claim.section == SECTION or failure.place):
                    origin = f"found by your scenario {one.title!r} with another sound core: {core.text}"
                    return accusation(failure, rules, path, origin, one.place)
    return None


def known_survivors(is_found: IsFound, place: str) -> Card | None:
    """Return which of the bugs live that everybody knows, and of what kind the first of them is."""
    living = [(kind, bug) for kind, bugs in BUGS.items() for bug in bugs if not is_found(bug)]
    if not living:
        return None
    first, count = living[0][0], sum(map(len, BUGS.values()))
    shown = [bug for kind, bug in living if kind == first]
    more = f"; and {len(living) - len(shown)} of other kinds" if len(living) > len(shown) else ""
    return Card(KILLS[first], _told(count, count - len(living), shown) + f"{more}.", place)


def hidden_survivors(is_found: IsFound, bugs: Sequence[Mutant], place: str) -> Card | None:
    """Return which of other bugs live, if these are more than half."""
    living = [bug for bug in bugs if not is_found(bug)]
    if 2 * len(living) <= len(bugs):
        return None
    return Card(KILLS["finds_others"], _told(len(bugs), len(bugs) - len(living), living) + ".", place)


def _told(count: int, found: int, living: Sequence[Mutant]) -> str:
    names = "; ".join(f"{bug.id} {bug.text}" for bug in living)
    return f"you found {found} of {count} bugs. These live: {names}"

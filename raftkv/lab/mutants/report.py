"""Reports of mutation searches: JSON lines that can be accumulated, and ``docs/reports/mutants.md``."""

import json
from collections.abc import Iterable
from dataclasses import asdict
from typing import Any, NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.mutants.catalogue import BY_ID, HELD_OUT
from raftkv.lab.mutants.search import BUDGET_SECONDS, SearchResult

_INTRODUCTION = """\
# Mutants: how quickly the default campaign finds a deliberate bug

A mutant is raftkv with one bug patched in. The mutants are model-written, and most imitate a kind of bug that
has occurred in a public project. They are in `raftkv/lab/mutants/`, outside the store. B1 to B20 were written
without looking at the simulator's checks, and V1 to V5 in a review of the simulator. The simulator has since
been improved with all of them in view, so this table does not predict how it does on unknown bugs.

For each mutant, `raftkv sim mutants` runs the [default campaign](../lab/simulator.md#a-campaign), as plain
`raftkv sim run` does, from seed 0 until a check fails or 60 CPU seconds are spent. ">" marks a search that
found nothing. A search that took N seeds failed at seed N - 1: `raftkv sim replay SEED --mutant ID` repeats
it, as long as the code is unchanged.

`raftkv sim mutants --jobs auto --table docs/reports/mutants.md` rewrites this page. With `--only`, the other
rows are kept.
"""

_HARNESS = """
## Mutants of the test harness

These bugs are in the checkers or the simulator, not in the store. The listed tests inject and detect them.

| id | bug | test |
|---|---|---|
"""


class HarnessRow(NamedTuple):
    """A mutant of the test harness, and the tests that catch it, as ``FILE::FUNCTION``."""

    id: str
    text: str
    tests: tuple[str, ...]


HARNESS = (
    HarnessRow(
        "H1",
        "the checker ignores operations without a response",
        (
            "tests/lab/checkers/test_mutants.py::"
            "test_a_checker_that_does_not_know_unknown_outcomes_fails_its_claim",
            "tests/lab/checkers/test_mutants.py::test_recorded_histories_find_it_too",
        ),
    ),
    HarnessRow(
        "H2",
        "a timeout is treated as a failure",
        (
            "tests/lab/checkers/test_mutants.py::"
            "test_a_checker_that_does_not_know_unknown_outcomes_fails_its_claim",
            "tests/lab/checkers/test_mutants.py::test_recorded_histories_find_it_too",
        ),
    ),
    HarnessRow(
        "H3",
        "a fault kind is never injected",
        (
            "tests/lab/mutants/test_harness.py::test_fault_kind_that_is_never_generated_is_detected",
            "tests/lab/mutants/test_harness.py::test_generated_fault_that_is_never_injected_is_detected",
        ),
    ),
    HarnessRow(
        "H4",
        "a run depends on more than its seed",
        ("tests/lab/sim/test_determinism.py::test_nondeterminism_changes_the_digest",),
    ),
)


def as_object(found: SearchResult) -> dict[str, Any]:
    """Return a search's result as a JSON object, which ``from_lines`` reads back.

    ``of_its_row`` says whether the failed check was an expected one; it is null if no check failed.
    """
    return {
        "mutant": found.mutant,
        "seeds": found.seeds,
        "seconds": round(found.seconds, 1),
        "found": bool(found.check),
        "tier": found.tier or None,
        "checks": {found.check: 1} if found.check else {},
        "of_its_row": found.is_expected_check if found.check else None,
        "goal_reached": _row(found).is_within_budget,
        "lines": found.lines or None,
        "searches": [asdict(found)],
    }


def from_lines(lines: Iterable[str]) -> list[SearchResult]:
    """Parse JSON lines into the last result of each mutant's search from seed 0. Raises ConfigError."""
    by_mutant: dict[str, SearchResult] = {}
    for number, line in enumerate(lines, start=1):
        try:
            searches = [SearchResult(**one) for one in json.loads(line).get("searches", [])]
        except (ValueError, TypeError, AttributeError) as error:
            raise ConfigError(f"line {number} is not a result of `sim mutants --json`: {error}") from error
        by_mutant |= {found.mutant: found for found in searches if found.first == 0}
    return list(by_mutant.values())


def line(found: SearchResult) -> str:
    """Return a one-line summary of a search."""
    outcome = f"{found.tier:5} seed {found.seed}: {found.check}" if found.check else "nothing failed"
    shrunk = f"; {found.lines} lines after {found.shrink_seconds:.0f} s" if found.lines else ""
    return f"{found.mutant:4} {found.seeds:5} seeds {found.seconds:6.1f} s  {outcome}{shrunk}"


def page(results: Iterable[SearchResult], before: str = "") -> str:
    """Render ``docs/reports/mutants.md``. Mutants without new results keep their row from ``before``."""
    rows = _rows_on(before) | {found.mutant: _row(found) for found in results}
    lines = [_INTRODUCTION, _score(rows), "", "| id | bug | CPU seconds | seeds | tier | check that failed |"]
    lines.append("|---|---|---:|---:|---|---|")
    for mutant in BY_ID.values():
        text = f"{mutant.text}. {mutant.remark}" if mutant.remark else mutant.text
        lines.append(f"| {' | '.join([mutant.id, text, *rows.get(mutant.id, _NOT_SEARCHED)])} |")
    return "\n".join(lines) + "\n" + _HARNESS + "".join(map(_harness_line, HARNESS))


class _Row(NamedTuple):
    """The result cells of one mutant's table row."""

    seconds: str
    seeds: str
    tier: str
    check: str

    @property
    def is_within_budget(self) -> bool:
        return bool(self.check) and float(self.seconds) <= BUDGET_SECONDS


_NOT_SEARCHED = _Row("not searched yet", "", "", "")


def _row(found: SearchResult) -> _Row:
    more = "" if found.check else "> "
    return _Row(f"{more}{found.seconds:.1f}", f"{more}{found.seeds}", found.tier, found.check)


def _rows_on(text: str) -> dict[str, _Row]:
    """Parse the result rows of a page, by mutant id."""
    found = {}
    for line in text.splitlines():
        name, *cells = [cell.strip() for cell in line.strip("|").split("|")]
        if name in BY_ID and len(cells) == 1 + len(_NOT_SEARCHED):
            found[name] = _Row(*cells[1:])
    return {name: row for name, row in found.items() if row != _NOT_SEARCHED}


def _score(rows: dict[str, _Row]) -> str:
    held_out = [rows[mutant.id] for mutant in HELD_OUT if mutant.id in rows]
    found, found_held_out = (sum(row.is_within_budget for row in some) for some in (rows.values(), held_out))
    return (
        f"**Found within {BUDGET_SECONDS:g} CPU seconds: {found} of {len(rows)} searched**, including "
        f"{found_held_out} of {len(held_out)} among B1 to B20."
    )


def _harness_line(row: HarnessRow) -> str:
    tests = ", ".join(f"`{test.replace('::', ': ')}`" for test in row.tests)
    return f"| {row.id} | {row.text} | {tests} |\n"

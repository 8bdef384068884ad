"""Reports of mutation searches: JSON lines that can be accumulated, and ``docs/reports/mutants.md``."""

import json
from collections.abc import Iterable
from dataclasses import asdict
from statistics import median
from typing import Any, NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.mutants.catalogue import BY_ID, CATALOGUE, HELD_OUT, REVIEW
from raftkv.lab.mutants.mutant import Difficulty, Mutant
from raftkv.lab.mutants.search import MutantResults, SearchResult

_CLASS = {Difficulty.EASY: "E", Difficulty.MEDIUM: "M", Difficulty.HARD: "H"}

_INTRODUCTION = """\
# Mutants: how quickly the simulator finds a deliberate bug

A mutant is raftkv with one bug patched in. The mutants are model-written, and most imitate a kind of bug that
has occurred in a public project. They are in `raftkv/lab/mutants/`, outside the store.

`raftkv sim mutants` runs several searches for each mutant, from different first seeds, with the faults of the
default campaign, until a check fails. It uses `--profile kv`, except `lease-reads` for R5 and R7, `watch` for
the T mutants and S6, `lease` for S6b and Z1 to Z4, and `lock` for Z5.

| column | meaning |
|---|---|
| class | The seed budget: 20 seeds for E (easy), 500 for M (medium), 5,000 for H (hard). |
| seeds | Median number of seeds until a check failed. After ">": the seeds run without a failure. |
| searches | How many searches caught the mutant. One that did not counts as the longest in the median. |
| seconds | CPU time of all searches together. |
| check that failed | The first check to fail. Invariants run at every step, so they usually come first. |
| expected check | Whether each of those checks is one that the mutant lists as expected. |
| seed | A seed that exposes the mutant. There can be one even if most searches found none. |
| script, lines | Length of the first failing scenario after shrinking; hundreds if shrinking timed out. |
| to shrink, s | CPU time of the shrinking. |

To reproduce a row, run `raftkv sim replay SEED --profile kv --mutant ID` with the mutant's profile. Add
`--nodes 5` if the seed modulo 4 is 3.

To update this page, run `raftkv sim mutants --json >> FILE` and then
`raftkv sim mutants --read FILE --table docs/reports/mutants.md`. Rows that were not searched again are kept,
so they may predate changes to raftkv, which can change what a seed does.
`raftkv sim mutants --again docs/reports/mutants.md` replays every seed, and replaces any that no longer
exposes its mutant with the next one that does.
"""

_HELD_OUT = """
## Held-out mutants

A model wrote these twenty from common bugs in such systems, without looking at the simulator's checks. They
were searched for in the same way.
"""

_REVIEW = """
## Mutants from a model-written review

A model that reviewed the simulator wrote these. Each exposed a gap that the simulator now covers: sizes that
no run reached, a disk model that was too forgiving, or a response that no client requested.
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


def as_object(results: MutantResults) -> dict[str, Any]:
    """Return a mutant's results as a JSON object, which ``from_lines`` reads back.

    ``of_its_row`` says whether the failed checks were the expected ones; it is null if no check failed.
    """
    return {
        "mutant": results.mutant,
        "seeds": results.median_seeds,
        "seconds": round(results.seconds, 1),
        "found": results.is_found,
        "checks": results.checks,
        "of_its_row": results.is_expected_check if results.checks else None,
        "goal_reached": results.is_within_budget,
        "lines": median(one.lines for one in results.shrunk) if results.shrunk else None,
        "searches": [asdict(one) for one in results.found],
    }


def from_lines(lines: Iterable[str]) -> dict[str, MutantResults]:
    """Parse JSON lines into results by mutant, merging lines about the same mutant. Raises ConfigError."""
    by_mutant: dict[str, MutantResults] = {}
    for number, line in enumerate(lines, start=1):
        try:
            searches = [SearchResult(**one) for one in json.loads(line).get("searches", [])]
        except (ValueError, TypeError, AttributeError) as error:
            raise ConfigError(f"line {number} is not a result of `sim mutants --json`: {error}") from error
        for found in searches:
            results = by_mutant.setdefault(found.mutant, MutantResults(found.mutant, []))
            results.found = [one for one in results.found if one.first != found.first] + [found]
    return by_mutant


def line(results: MutantResults) -> str:
    """Return a one-line summary of a mutant's results."""
    checks = ", ".join(results.checks) or "nothing failed"
    right = "" if results.is_expected_check else " (not an expected check)"
    shrunk = "".join(f"; {one.lines} lines after {one.shrink_seconds:.0f} s" for one in results.shrunk)
    return f"{results.mutant:4} {_seeds(results):>6} seeds {results.seconds:8.1f} s  {checks}{right}{shrunk}"


def describe_replay(found: SearchResult) -> str:
    """Describe whether a recorded seed still exposes its mutant, or which seed replaces it."""
    if not found.check:
        return f"no longer exposes the mutant, nor do the next {found.seeds - 1} seeds"
    return f"still fails: {found.check}" if found.seeds == 1 else f"replaced by {found.seed}: {found.check}"


def page(by_mutant: dict[str, MutantResults], before: str = "") -> str:
    """Render ``docs/reports/mutants.md``. Mutants without new results keep their row from ``before``."""
    return _page({**_rows_on(before), **{name: _row(results) for name, results in by_mutant.items()}})


def seeds_on(text: str) -> dict[str, int]:
    """Return the seed in each row of a page, by mutant id."""
    return {name: int(row.seed) for name, row in _rows_on(text).items() if row.seed}


def with_seed(found: SearchResult, before: str) -> str:
    """Return the page with a mutant's seed replaced, or cleared if the search found none."""
    rows = _rows_on(before)
    row = rows[found.mutant]
    checks = sorted({*row.checks.split(_SEPARATOR), found.check} - {""})
    row = row._replace(seed=str(found.seed) if found.check else "", checks=_SEPARATOR.join(checks))
    return _page({**rows, found.mutant: _rejudged(BY_ID[found.mutant], row)})


def _page(rows: dict[str, "_Row"]) -> str:
    parts = [_INTRODUCTION, *_table(CATALOGUE, rows), "", *_by_class(CATALOGUE, rows), _HELD_OUT]
    parts += [*_table(HELD_OUT, rows), "", *_by_class(HELD_OUT, rows), _REVIEW, *_table(REVIEW, rows)]
    return "\n".join(parts) + "\n" + _HARNESS + "".join(map(_harness_line, HARNESS))


class _Row(NamedTuple):
    """The result cells of one mutant's table row."""

    seeds: str
    searches: str
    seconds: str
    checks: str
    right: str
    seed: str
    lines: str
    shrink_seconds: str

    @property
    def is_found(self) -> bool:
        return not self.seeds.startswith(_MORE)

    @property
    def median_seeds(self) -> float:
        return float(self.seeds.removeprefix(_MORE))


_MORE = "> "
"""Prefix of the seed count when most searches did not catch the mutant."""

_SEPARATOR = ", "
"""Separator between the checks in a cell."""

_YES, _NO = "yes", "no"

_NOT_SEARCHED = _Row("not searched yet", *[""] * 7)


def _rows_on(text: str) -> dict[str, _Row]:
    """Parse the result rows of a page, by mutant id."""
    found = {}
    for line in text.splitlines():
        name, *cells = [cell.strip() for cell in line.strip("|").split("|")]
        if name in BY_ID and len(cells) == 2 + len(_NOT_SEARCHED):
            found[name] = _rejudged(BY_ID[name], _Row(*cells[2:]))
    return {name: row for name, row in found.items() if row != _NOT_SEARCHED}


def _rejudged(mutant: Mutant, row: _Row) -> _Row:
    """Recompute a row's "expected check" cell from the current catalogue."""
    if not row.checks:
        return row
    right = all(map(mutant.expects_check, row.checks.split(_SEPARATOR)))
    return row._replace(right=_YES if right else _NO)


def _harness_line(row: HarnessRow) -> str:
    tests = ", ".join(f"`{test.replace('::', ': ')}`" for test in row.tests)
    return f"| {row.id} | {row.text} | {tests} |\n"


def _by_class(mutants: Iterable[Mutant], rows: dict[str, _Row]) -> list[str]:
    """Return the lines of a table that summarizes the rows by difficulty."""
    lines = ["| class | mutants | caught | within budget | median seeds | median script lines |"]
    lines.append("|---" * 6 + "|")
    known = [(mutant.difficulty, rows[mutant.id]) for mutant in mutants if mutant.id in rows]
    for difficulty, name in _CLASS.items():
        ours = [row for one, row in known if one is difficulty]
        if not ours:
            continue
        scripts = [float(row.lines) for row in ours if row.lines]
        cells = (
            name,
            len(ours),
            sum(row.is_found for row in ours),
            sum(row.is_found and row.median_seeds <= difficulty.value for row in ours),
            f"{median(row.median_seeds for row in ours):g}",
            f"{median(scripts):g}" if scripts else "",
        )
        lines.append("| " + " | ".join(map(str, cells)) + " |")
    return lines


def _table(mutants: Iterable[Mutant], rows: dict[str, _Row]) -> list[str]:
    columns = (
        "id | bug | class | seeds | searches | seconds | check that failed | expected check | seed | "
        "script, lines | to shrink, s"
    )
    lines = [f"| {columns} |", "|---" * len(columns.split("|")) + "|"]
    for mutant in mutants:
        text = f"{mutant.text}. {mutant.remark}" if mutant.remark else mutant.text
        cells = [mutant.id, text, _CLASS[mutant.difficulty], *rows.get(mutant.id, _NOT_SEARCHED)]
        lines.append("| " + " | ".join(cells) + " |")
    return lines


def _row(results: MutantResults) -> _Row:
    failed = [one for one in results.found if one.check]
    return _Row(
        _seeds(results),
        f"{len(failed)} of {len(results.found)}",
        f"{results.seconds:.0f}",
        _SEPARATOR.join(results.checks),
        (_YES if results.is_expected_check else _NO) if failed else "",
        str(failed[0].seed) if failed else "",
        f"{median(one.lines for one in results.shrunk):g}" if results.shrunk else "",
        f"{median(one.shrink_seconds for one in results.shrunk):.0f}" if results.shrunk else "",
    )


def _seeds(results: MutantResults) -> str:
    return f"{'' if results.is_found else _MORE}{results.median_seeds:g}"

"""What hunts came to: as JSON lines that can be kept and added to, and as the page ``docs/mutants.md``."""

import json
from collections.abc import Iterable
from dataclasses import asdict
from statistics import median
from typing import Any, NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.mutants.catalogue import BLIND, BY_ID, CATALOGUE, REVIEW
from raftkv.lab.mutants.mutant import Hardness, Mutant
from raftkv.lab.mutants.search import Found, Hunt

_CLASS = {Hardness.EASY: "E", Hardness.MEDIUM: "M", Hardness.HARD: "H"}

_INTRODUCTION = """\
# Mutants: how soon the simulator finds a bug that is put in

A mutant is the program with one bug in it, most of them with a history in a public project. It lives in
`raftkv/lab/mutants/`, outside the program, as a patch of one rule or function. `raftkv sim mutants` looks for
each with the faults of the default campaign, from several base seeds, until a check fails. Clients are about
keys and revisions (`--profile kv`), for the rows T, Z and S6 about watches, leases or locks; for those
about lease reads that option is on. `raftkv sim mutants --json >> FILE` hunts, and
`raftkv sim mutants --read FILE --table docs/mutants.md` writes this page.

*Seeds* is the median of the seeds that the searches took. A search without a failure counts as longer than
any; where most ended so, ">" stands before what they ran. The goals are 20 seeds for class E, 500 for M and
5,000 for H. *Of its row* says whether every check that failed first is one of the kind the row asks for; a
rule of Raft is checked at every step, so it often speaks before harm is done. To see one again:
`raftkv sim replay SEED --profile kv --mutant ID`, with the seed of the table (`lease-reads` for R5 and R7,
`watch`, `lease` or `lock` for T, Z, S6 and S6b). Every fourth seed has five members: add `--nodes 5` where
the seed divided by four leaves three. A later change of the program moves what a seed draws or when, so
`raftkv sim mutants --again docs/mutants.md` tries all seeds again, and puts the next one that shows the bug
in the place of one that does not. Some rows have a seed though most searches found none in their time.

*Seconds* are those of the processor for all searches together. What the first search found was shrunk to a
script by itself: its lines, and the seconds that took. Hundreds of lines are left where the time for that was
up. But for its seed a row stays until its bug is hunted again.
"""

_BLIND = """
## Written blind

Twenty more were written from what goes wrong in such programs, without a look at which checks there are, and
hunted in the same way; "seconds" says for how long.
"""

_REVIEW = """
## From a review

A model that reviewed the simulator tried these, and they were not found then: sizes that a run never
reached, a disk that was too kind, an answer that no client asked for. What was missing is drawn and checked
now.
"""


_HARNESS = """
## Of the harness itself

These are put into the checks and the simulator, not into the program; tests put them in and see them.

| id | bug | test |
|---|---|---|
"""


class HarnessRow(NamedTuple):
    """A bug of the harness itself, and the tests that see it: ``FILE::FUNCTION``."""

    id: str
    text: str
    tests: tuple[str, ...]


HARNESS = (
    HarnessRow(
        "H1",
        "the checker leaves out operations without an answer",
        (
            "tests/lab/checkers/test_mutants.py::"
            "test_a_checker_that_does_not_know_unknown_outcomes_fails_its_claim",
            "tests/lab/checkers/test_mutants.py::test_recorded_histories_find_it_too",
        ),
    ),
    HarnessRow(
        "H2",
        "a time-out is taken for a failure",
        (
            "tests/lab/checkers/test_mutants.py::"
            "test_a_checker_that_does_not_know_unknown_outcomes_fails_its_claim",
            "tests/lab/checkers/test_mutants.py::test_recorded_histories_find_it_too",
        ),
    ),
    HarnessRow(
        "H3",
        "a kind of fault never happens",
        (
            "tests/lab/sim/test_harness_mutants.py::test_a_kind_of_fault_that_is_never_drawn_is_told",
            "tests/lab/sim/test_harness_mutants.py::test_a_fault_that_is_drawn_and_never_fired_is_told",
        ),
    ),
    HarnessRow(
        "H4",
        "a run depends on more than its seed",
        ("tests/lab/sim/test_determinism.py::test_a_run_that_depends_on_more_than_its_seed_is_told",),
    ),
)


def as_object(hunt: Hunt) -> dict[str, Any]:
    """Return a hunt as a JSON object; ``from_lines`` reads it back. Where no check failed none has a row."""
    return {
        "mutant": hunt.mutant,
        "seeds": hunt.median_seeds,
        "seconds": round(hunt.seconds, 1),
        "found": hunt.is_found,
        "checks": hunt.checks,
        "of_its_row": hunt.is_right if hunt.checks else None,
        "goal_reached": hunt.reaches_goal,
        "lines": median(one.lines for one in hunt.shrunk) if hunt.shrunk else None,
        "searches": [asdict(one) for one in hunt.found],
    }


def from_lines(lines: Iterable[str]) -> dict[str, Hunt]:
    """Return the hunts in JSON lines by mutant; several of one mutant are one hunt. Raises ConfigError."""
    hunts: dict[str, Hunt] = {}
    for number, line in enumerate(lines, start=1):
        try:
            searches = [Found(**one) for one in json.loads(line).get("searches", [])]
        except (ValueError, TypeError, AttributeError) as error:
            raise ConfigError(f"line {number} is no result of a hunt: {error}") from error
        for found in searches:
            hunt = hunts.setdefault(found.mutant, Hunt(found.mutant, []))
            hunt.found = [one for one in hunt.found if one.first != found.first] + [found]
    return hunts


def line(hunt: Hunt) -> str:
    """Return what a hunt came to, for people."""
    checks = ", ".join(hunt.checks) or "nothing failed"
    right = "" if hunt.is_right else " (not of its row)"
    shrunk = "".join(f"; {one.lines} lines after {one.shrink_seconds:.0f} s" for one in hunt.shrunk)
    return f"{hunt.mutant:4} {_seeds(hunt):>6} seeds {hunt.seconds:8.1f} s  {checks}{right}{shrunk}"


def became_of(found: Found) -> str:
    """Return, for people, whether the seed that a search began with shows the bug, or which one does."""
    if not found.check:
        return f"shows nothing any more, nor do the next {found.seeds - 1}"
    return f"shows it: {found.check}" if found.seeds == 1 else f"gave way to {found.seed}: {found.check}"


def page(hunts: dict[str, Hunt], before: str = "") -> str:
    """Return ``docs/mutants.md``; what was not hunted keeps its row of the page as it was ``before``."""
    return _page({**_rows_on(before), **{name: _row(hunt) for name, hunt in hunts.items()}})


def seeds_on(text: str) -> dict[str, int]:
    """Return the seed that each row of a page has, by mutant."""
    return {name: int(row.seed) for name, row in _rows_on(text).items() if row.seed}


def with_seed(found: Found, before: str) -> str:
    """Return a page on which the row of a mutant has another seed, or none where nothing was found."""
    rows = _rows_on(before)
    row = rows[found.mutant]
    checks = sorted({*row.checks.split(_AND), found.check} - {""})
    row = row._replace(seed=str(found.seed) if found.check else "", checks=_AND.join(checks))
    return _page({**rows, found.mutant: _judged_anew(BY_ID[found.mutant], row)})


def _page(rows: dict[str, "_Row"]) -> str:
    parts = [_INTRODUCTION, *_table(CATALOGUE, rows), "", *_by_class(CATALOGUE, rows), _BLIND]
    parts += [*_table(BLIND, rows), "", *_by_class(BLIND, rows), _REVIEW, *_table(REVIEW, rows)]
    return "\n".join(parts) + "\n" + _HARNESS + "".join(map(_harness_line, HARNESS))


class _Row(NamedTuple):
    """What came of the hunt for one bug, as it stands in a table."""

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
"""Before the seeds of a hunt that found nothing in them."""

_AND = ", "
"""Between the checks of a row."""

_YES, _NO = "yes", "no"

_NOT_HUNTED = _Row("not hunted yet", *[""] * 7)


def _rows_on(text: str) -> dict[str, _Row]:
    """Return the rows of hunts on a page, by mutant."""
    found = {}
    for line in text.splitlines():
        name, *cells = [cell.strip() for cell in line.strip("|").split("|")]
        if name in BY_ID and len(cells) == 2 + len(_NOT_HUNTED):
            found[name] = _judged_anew(BY_ID[name], _Row(*cells[2:]))
    return {name: row for name, row in found.items() if row != _NOT_HUNTED}


def _judged_anew(mutant: Mutant, row: _Row) -> _Row:
    """Return a row whose "of its row" is that of the catalogue as it is now."""
    if not row.checks:
        return row
    right = all(map(mutant.is_rightly_caught_by, row.checks.split(_AND)))
    return row._replace(right=_YES if right else _NO)


def _harness_line(row: HarnessRow) -> str:
    tests = ", ".join(f"`{test.replace('::', ': ')}`" for test in row.tests)
    return f"| {row.id} | {row.text} | {tests} |\n"


def _by_class(mutants: Iterable[Mutant], rows: dict[str, _Row]) -> list[str]:
    """Return a table of what the rows of each class came to."""
    lines = ["| class | rows | found | goal reached | seeds, median of the rows | script, lines, median |"]
    lines.append("|---" * 6 + "|")
    known = [(mutant.hardness, rows[mutant.id]) for mutant in mutants if mutant.id in rows]
    for hardness, name in _CLASS.items():
        ours = [row for one, row in known if one is hardness]
        if not ours:
            continue
        scripts = [float(row.lines) for row in ours if row.lines]
        cells = (
            name,
            len(ours),
            sum(row.is_found for row in ours),
            sum(row.is_found and row.median_seeds <= hardness.value for row in ours),
            f"{median(row.median_seeds for row in ours):g}",
            f"{median(scripts):g}" if scripts else "",
        )
        lines.append("| " + " | ".join(map(str, cells)) + " |")
    return lines


def _table(mutants: Iterable[Mutant], rows: dict[str, _Row]) -> list[str]:
    columns = (
        "id | bug | class | seeds | searches | seconds | check that failed | of its row | seed | "
        "script, lines | to shrink, s"
    )
    lines = [f"| {columns} |", "|---" * len(columns.split("|")) + "|"]
    for mutant in mutants:
        text = f"{mutant.text}. {mutant.remark}" if mutant.remark else mutant.text
        cells = [mutant.id, text, _CLASS[mutant.hardness], *rows.get(mutant.id, _NOT_HUNTED)]
        lines.append("| " + " | ".join(cells) + " |")
    return lines


def _row(hunt: Hunt) -> _Row:
    failed = [one for one in hunt.found if one.check]
    return _Row(
        _seeds(hunt),
        f"{len(failed)} of {len(hunt.found)}",
        f"{hunt.seconds:.0f}",
        _AND.join(hunt.checks),
        (_YES if hunt.is_right else _NO) if failed else "",
        str(failed[0].seed) if failed else "",
        f"{median(one.lines for one in hunt.shrunk):g}" if hunt.shrunk else "",
        f"{median(one.shrink_seconds for one in hunt.shrunk):.0f}" if hunt.shrunk else "",
    )


def _seeds(hunt: Hunt) -> str:
    return f"{'' if hunt.is_found else _MORE}{hunt.median_seeds:g}"

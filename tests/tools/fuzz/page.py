"""Generates ``docs/reports/fuzzing.md`` from the results and findings of campaigns."""

import re
import tomllib
from pathlib import Path
from typing import NamedTuple

from tests.tools.fuzz.catalogue import TARGETS

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs/reports/fuzzing.md"
FINDINGS = Path(__file__).parent / "findings.toml"

HEAD = """\
# Fuzzing

Written by `python -m tests.tools.fuzz all --write`; what was found is listed in `tests/tools/fuzz/findings.toml`.

Whatever raftkv decodes and others wrote is fuzzed: inputs are changed, and those kept that reach code that
none reached before. A decoder has to return a value or raise the error that it declares, whatever it is
given; a value has to survive being encoded and decoded again; no input may take more than 0.1 s and 0.2 ms a
byte, nor 48 MiB. Checksums are switched off where they would keep inputs out.

- `python -m tests.tools.fuzz TARGET --inputs 1000000` fuzzes one decoder, `all` every one of them. It needs
  atheris: `pip install --group fuzz`.
- With `--corpus FOLDER` a run goes on from the inputs that the one before kept there, and
  `all --inputs 1000000 --fill --write` adds what the table lacks of a million.
- An input that fails is kept in `tests/tools/fuzz/regressions`. The default tests try all of these again, and some
  random ones.

Runs add up as long as the sources of a decoder stay the same; the last column has a digest of them. What was
tried with others is in the column in front of it, and counts for nothing else.

| decoder | reads | inputs | CPU seconds | branches | MiB | earlier inputs | sources |
|---|---|---|---|---|---|---|---|
"""

_ROW = re.compile(
    r"^\| `([\w-]+)` \| [^|]* \| ([\d,]+) \| ([\d,.]+) \| ([\d,]+) \| (\d+) \| ([\d,]+) \| `(\w+)` \|$",
    re.MULTILINE,
)


class Result(NamedTuple):
    """The result of fuzzing one decoder: the ``inputs`` tried, and the branches that they ``covered``.

    ``sources`` is a digest of the decoder's source files, and ``seconds`` is CPU time. ``finding`` is the
    path of a failing input and ``why`` its error; both are "" if nothing failed.
    """

    target: str
    sources: str
    inputs: int
    seconds: float
    covered: int
    peak_mib: int
    finding: str = ""
    why: str = ""


def counted(target: str, sources: str) -> int:
    """Return how many inputs the page has for these sources."""
    row = rows_of(PAGE.read_text(encoding="utf-8")).get(target)
    return row.inputs if row is not None and row.sources == sources else 0


class Row(NamedTuple):
    """A table row: the totals for the current sources, and the inputs tried on earlier versions."""

    target: str
    inputs: int
    seconds: float
    covered: int
    peak_mib: int
    earlier: int
    sources: str

    def after(self, result: Result) -> "Row":
        """Return the row with a result added: inputs and time are summed, the rest are maxima."""
        if result.sources != self.sources:
            fresh = Row(self.target, 0, 0.0, 0, 0, self.earlier + self.inputs, result.sources)
            return fresh.after(result)
        return self._replace(
            inputs=self.inputs + result.inputs,
            seconds=self.seconds + result.seconds,
            covered=max(self.covered, result.covered),
            peak_mib=max(self.peak_mib, result.peak_mib),
        )


def write_page(result: Result) -> None:
    """Add a result to the page."""
    rows = rows_of(PAGE.read_text(encoding="utf-8")) if PAGE.exists() else {}
    before = rows.get(result.target, Row(result.target, 0, 0.0, 0, 0, 0, result.sources))
    rows[result.target] = before.after(result)
    PAGE.write_text(page(rows), encoding="utf-8")


def rows_of(text: str) -> dict[str, Row]:
    """Return the lines of the table by the names of their decoders."""
    rows = {}
    for found in _ROW.finditer(text):
        target, inputs, seconds, covered, peak_mib, earlier, sources = (
            cell.replace(",", "") for cell in found.groups()
        )
        rows[target] = Row(
            target, int(inputs), float(seconds), int(covered), int(peak_mib), int(earlier), sources
        )
    return rows


def page(rows: dict[str, Row]) -> str:
    """Return the whole page."""
    table = "".join(
        f"| `{name}` | {target.what} | {row.inputs:,} | {row.seconds:,.1f} | {row.covered:,} "
        f"| {row.peak_mib} | {row.earlier:,} | `{row.sources}` |\n"
        for name, target in TARGETS.items()
        if (row := rows.get(name)) is not None
    )
    inputs = sum(row.inputs for row in rows.values())
    seconds = sum(row.seconds for row in rows.values())
    earlier = sum(row.earlier for row in rows.values())
    table += f"| all | | {inputs:,} | {seconds:,.1f} | | | {earlier:,} | |\n"
    return f"{HEAD}{table}\n## What it found\n\n{findings()}"


def findings() -> str:
    """Return the list of findings and their fixes."""
    found = tomllib.loads(FINDINGS.read_text(encoding="utf-8"))["finding"]
    return "".join(f"- `{one['target']}`: {one['was']} {one['now']}\n" for one in found)

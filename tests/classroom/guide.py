"""Regenerates the tables of mistakes in the lesson plans: ``python -m tests.classroom.guide --write``.

Each row links to a wrong answer in the tests. Its failure report and its sources are regenerated.
"""

import re
import sys
from pathlib import Path

from raftkv.classroom.answer import load
from raftkv.classroom.card import Card
from raftkv.classroom.exercise import Effort, lessons
from tests.classroom.sources import sources_of

HERE = Path(__file__).parent

PAGE = HERE.parents[1] / "docs" / "course" / "lessons.md"

ROW = re.compile(
    r"^(\| \[[^]]+\]\(\.\./\.\./tests/classroom/wrong/((\d\d)/\w+\.py)\)) \|.*\| ([^|]+ \|)$", re.M
)
"""Matches a row: the mistake with its link, the report and sources, and a question for the student."""


def summarize(card: Card) -> str:
    """Summarize a failure report: the property and the function."""
    place = f" in `{card.method}`" if card.method not in ("", card.claim.name) else ""
    return f"`{card.claim.name}`{place}"


def is_current(file: Path, card: Card) -> bool:
    """Return whether the rows of a wrong answer, if it has any, quote its report and its sources."""
    rows = [
        row[0] for row in ROW.finditer(PAGE.read_text(encoding="utf-8")) if HERE / "wrong" / row[2] == file
    ]
    return all(f" | {summarize(card)} | {', '.join(map(str, sources_of(file)))} | " in row for row in rows)


def filled(text: str) -> str:
    """Return a section of the guide with the current failure reports filled in."""

    def fill(row: re.Match[str]) -> str:
        begin, file, number, ask = row.groups()
        card = lessons()[int(number)].exercise.check(load(HERE / "wrong" / file), Effort(explain=False))
        assert card is not None, f"{file} passes"
        known = ", ".join(map(str, sources_of(HERE / "wrong" / file)))
        assert known, f"{file} has no entry in sources.py"
        return f"{begin} | {summarize(card)} | {known} | {ask}"

    return ROW.sub(fill, text)


if __name__ == "__main__":
    page = filled(PAGE.read_text(encoding="utf-8"))
    if sys.argv[1:] == ["--write"]:
        PAGE.write_text(page, encoding="utf-8")
    else:
        sys.stdout.write(page)

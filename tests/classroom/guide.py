"""Regenerates the tables of mistakes in the lesson plans: ``python -m tests.classroom.guide --write``.

Each row links to a wrong answer in the tests. Its failure report and its sources are regenerated.
"""

import re
import sys

from raftkv.classroom.card import Card
from tests.classroom.sources import sources_of
from tests.classroom.test_exercises import HERE, check

PAGE = HERE.parents[1] / "docs" / "course" / "lessons.md"

ROW = re.compile(
    r"^(\| \[[^]]+\]\(\.\./\.\./tests/classroom/wrong/((\d\d)/\w+\.py)\)) \|.*\| ([^|]+ \|)$", re.M
)
"""Matches a row: the mistake with its link, the report and sources, and a question for the student."""


def summarize(card: Card) -> str:
    """Summarize a failure report: the property, the function and the detail."""
    _, _, function = card.place.partition(" ")
    place = f" in `{function}`" if function not in ("", card.claim.name) else ""
    detail, more, _ = card.detail.partition("\n")  # pytest explains assertions in further lines
    return f"`{card.claim.name}`{place}: {detail}{'.' if more else ''}".replace("|", r"\|")


def filled(text: str) -> str:
    """Return a section of the guide with the current failure reports filled in."""

    def fill(row: re.Match[str]) -> str:
        begin, file, number, ask = row.groups()
        card = check(int(number), HERE / "wrong" / file)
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

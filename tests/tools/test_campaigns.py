"""The results table in docs/lab/results.md."""

from raftkv.lab.sim.search.campaign import TierTotals, Totals
from tests.tools.campaigns import PAGE, Row, rows_of, with_row


def spent(seconds):
    return {"light": TierTotals(cpu_seconds=seconds)}


def test_runs_of_the_same_sources_add_up() -> None:
    page = PAGE.read_text(encoding="utf-8")
    before = rows_of(page)
    first = Row("0123456789").after(Totals(seeds=200, completed=270_000, tiers=spent(360.0)))
    second = first.after(Totals(seeds=100, completed=130_000, tiers=spent(180.0), failed={7: "answers"}))
    third = second.after(Totals(seeds=1, failed={9: "rules"}))
    assert str(first) == "| `0123456789` | 200 | 270,000 | 0.10 | none |\n"
    assert str(third) == "| `0123456789` | 301 | 400,000 | 0.15 | 7: answers, 9: rules |\n"
    page = with_row(third, with_row(first, page))
    assert [*map(str, rows_of(page))] == [*map(str, before), str(third)]
    assert page.count("## Chaos harness") == 1

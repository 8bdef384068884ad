"""The generated fuzzing report."""

from pathlib import Path

import pytest

from tests.tools.fuzz import page
from tests.tools.fuzz.catalogue import REGRESSIONS
from tests.tools.fuzz.page import PAGE, Result, Row, rows_of, write_page


def test_runs_add_up_until_the_sources_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page, "PAGE", tmp_path / "page.md")
    for result in (
        Result("json", "0a", 1_000, 30.0, 70, 90),
        Result("wal", "0a", 5, 6.0, 7, 8),
        Result("json", "0a", 500, 30.0, 60, 95),
        Result("wal", "0b", 4_000, 12.0, 6, 7),
        Result("wal", "0c", 3, 6.0, 6, 7),
    ):
        write_page(result)
    rows = rows_of((tmp_path / "page.md").read_text(encoding="utf-8"))
    assert rows == {
        "json": Row("json", 1_500, 60.0, 70, 95, "0a"),
        "wal": Row("wal", 3, 6.0, 6, 7, "0c"),
    }


def test_page_is_up_to_date() -> None:
    text = PAGE.read_text(encoding="utf-8")
    assert text == page.page(rows_of(text)), "python -m tests.tools.fuzz TARGET --write"


def test_every_regression_directory_belongs_to_a_target() -> None:
    assert {path.name for path in REGRESSIONS.iterdir()} <= set(page.TARGETS)

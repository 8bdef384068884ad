"""Formatting of sizes, durations and tables."""

import pytest

from raftkv.cli.output import format_duration, format_size, print_table


@pytest.mark.parametrize(
    ("count", "text"),
    [
        (0, "0 B"),
        (999, "999 B"),
        (1000, "1.0 kB"),
        (20480, "20 kB"),
        (1_500_000_000, "1.5 GB"),
        (10**17, "100000 TB"),
    ],
)
def test_format_size(count: int, text: str) -> None:
    assert format_size(count) == text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (None, "-"),
        (0.0, "0s"),
        (59.9, "59s"),
        (60, "1m00s"),
        (252, "4m12s"),
        (7500, "2h05m"),
        (273600, "3d04h"),
    ],
)
def test_format_duration(seconds: float | None, text: str) -> None:
    assert format_duration(seconds) == text


def test_table_aligns_columns_and_marks_missing_values(capsys: pytest.CaptureFixture[str]) -> None:
    print_table(("A", "LONGER"), [("first", None), ("x", 0)])
    assert capsys.readouterr().out == "A      LONGER\nfirst  -\nx      0\n"

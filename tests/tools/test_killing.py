"""A short run of ``python -m tests.tools.killing``."""

import sys
from pathlib import Path

import pytest

from tests.e2e.verdict import shown
from tests.tools.killing import run

RESTARTS = 8


@pytest.mark.e2e
def test_kills_do_not_lose_duplicate_or_reorder_writes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    summaries: list[str] = []
    found = run(tmp_path, RESTARTS, seed=7, report=summaries.append)
    with capsys.disabled():
        sys.stdout.write(f"\n{summaries[0]}\n")
    assert found == [], shown(found)

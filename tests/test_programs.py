"""Tests that need a missing system program are skipped and counted, and fail the run in CI."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs import PACKAGES

ROOT = Path(__file__).parents[1]


@pytest.mark.parametrize(("ci", "exit_code"), [("", 0), ("true", 1)])
def test_missing_program_skips_its_test_and_fails_only_in_ci(tmp_path, ci, exit_code):
    test = tmp_path / "test_browser.py"
    test.write_text("from tests.programs import require\ndef test_page(): require('chromium')\n")
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--rootdir", tmp_path, test],
        cwd=ROOT,
        env=os.environ | {"PATH": str(tmp_path), "CI": ci},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == exit_code, result.stdout + result.stderr
    assert "1 skipped for a missing program; on Debian: sudo apt install chromium" in result.stdout


def test_ci_installs_every_package():
    script = (ROOT / ".ci" / "run").read_text(encoding="utf-8")
    assert set(re.findall(r"^need (\S+)", script, re.MULTILINE)) == set(PACKAGES)

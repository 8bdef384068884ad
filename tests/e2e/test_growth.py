"""Smoke test for bench/growth.py, at sizes too small to measure anything."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.differential.reference import ETCD
from tests.e2e.processes import environment

pytestmark = pytest.mark.slow

GROWTH = Path(__file__).parents[2] / "bench" / "growth.py"
KEYS = 300


@pytest.mark.parametrize(("named", "problem"), [("", "found no etcd"), ("./ectd", "is ./ectd, which is not")])
def test_without_an_etcd_the_benchmark_says_how_to_get_one(named: str, problem: str, tmp_path: Path) -> None:
    """The old etcd that the tests install beside this Python does not count."""
    done = subprocess.run(
        [sys.executable, str(GROWTH), "--folder", str(tmp_path)],
        env=environment() | {"RAFTKV_TEST_ETCD": named, "PATH": str(Path(sys.executable).parent)},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 1
    assert problem in done.stderr and "github.com/etcd-io/etcd/releases" in done.stderr


@pytest.mark.long
@pytest.mark.e2e
def test_the_benchmark_measures_both_systems_and_leaves_nothing_behind(tmp_path: Path) -> None:
    figures, directory = tmp_path / "figures.json", tmp_path / "disk"
    directory.mkdir()
    sizes = ["--quick", "--keys", str(KEYS), "--parts", "restart,join", "--folder", str(directory)]
    done = subprocess.run(
        [sys.executable, str(GROWTH), *sizes, "--json", str(figures)],
        env=environment() | {"RAFTKV_TEST_ETCD": ETCD[0]},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    result = json.loads(figures.read_text(encoding="utf-8"))
    for system in ("raftkv", "etcd"):
        assert 0 < result["restart"][system]["restart_seconds"] < 60
        assert 1 < result["restart"][system]["restarted_mb"] < 1000
    assert result["join"]["failed"] == 0
    assert f"{KEYS:,} keys of 256 bytes" in done.stdout
    assert "- caught up after " in done.stdout
    assert list(directory.iterdir()) == []

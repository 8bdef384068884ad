"""The documented PostgreSQL example, against the real server. As root, the example runs it as nobody."""

import pytest

from tests.lab.chaos.systems.runs import ENOUGH, EXAMPLES, raftkv, recorded, run
from tests.programs import require

pytestmark = pytest.mark.e2e

SYSTEM = f"{EXAMPLES / 'postgresql.py'}:PostgreSQL"

LEVELS = [
    ("read committed", "read-committed", "snapshot-isolation"),
    ("repeatable read", "snapshot-isolation", "serializable"),
    ("serializable", "serializable", None),
]


@pytest.mark.parametrize("workload", ["append", pytest.param("rw-register", marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "level",
    [
        pytest.param(one, id=one[0], marks=[] if one[0] == "repeatable read" else pytest.mark.long)
        for one in LEVELS
    ],
)
def test_each_level_passes_its_claim_and_fails_the_next(level, workload, tmp_path, monkeypatch):
    require("postgresql")
    isolation, claim, stronger = level
    monkeypatch.setenv("ISOLATION", isolation)
    words = ["--workload", workload, "--nodes", 1, "--clients", 12, "--consistency", claim]
    done = run(tmp_path, SYSTEM, *words, *ENOUGH, faults="client-links", time="1s")
    found = recorded(tmp_path)
    assert not found["error"]
    assert {one["verdict"] for one in found["findings"]} == {"valid"}, done.stdout
    if stronger:
        history = tmp_path / "out" / f"history-{found['findings'][0]['model']}.jsonl"
        checked = raftkv(tmp_path, "history", "check", "--consistency", stronger, history)
        assert (checked.returncode, f"not {stronger}" in checked.stdout) == (1, True), checked.stdout


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
def test_it_passes_under_all_faults(nodes, tmp_path):
    """Without --time, the run goes on until it has covered every kind, also if restarts are slow."""
    require("postgresql")
    done = raftkv(tmp_path, "chaos", "run", "--system", SYSTEM, "--workload", "append", "--nodes", nodes)
    assert done.returncode == 0, done.stdout + done.stderr

"""Smoke tests for rpc.py, start.py and clients.py in bench/, without h2load and other clients."""

import json
import subprocess
import sys

import pytest

from tests.checkout import ROOT
from tests.differential.reference import ETCD
from tests.e2e.processes import environment

pytestmark = [pytest.mark.long, pytest.mark.e2e]


def output_of(script, *options, folder):
    done = subprocess.run(
        [sys.executable, ROOT / "bench" / script, "--rounds", "1", "--folder", folder, *options],
        env=environment() | {"RAFTKV_TEST_ETCD": ETCD[0]},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert not [path for path in folder.iterdir() if path.is_dir()]
    return done.stdout


def test_the_selected_workloads_are_measured_on_both_systems(tmp_path):
    names = ["backup", "list of 500, read once", "key, in pages of 500", "keepalive, 64", "new watch"]
    names += ["event, 200 half-overlapping ranges"]
    figures, only = tmp_path / "figures.json", [f"--only=^{name}$" for name in names]
    table = output_of("rpc.py", "--seconds", "1", "--json", figures, *only, folder=tmp_path)
    measured = json.loads(figures.read_text(encoding="utf-8"))
    assert list(measured) == names
    for name, loads in measured.items():
        assert f"| {name} |" in table
        assert all(min(loads[system][0].values()) > 0 for system in ("etcd", "raftkv"))


def test_both_clients_run_each_row_beside_a_baseline(tmp_path):
    table = output_of("clients.py", "--baseline", ROOT, folder=tmp_path)
    assert table.count("| Client |") == table.count("| BlockingClient |") == 9


def test_a_member_and_the_commands_are_started_beside_a_baseline(tmp_path):
    table = output_of("start.py", "--baseline", ROOT, folder=tmp_path)
    assert "until the first write" in table and "`snapshot save backup`" in table

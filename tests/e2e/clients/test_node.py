"""The unmodified Node client etcd3 passes the scenarios of etcd3.js on etcd and on raftkv."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.programs import require

pytestmark = pytest.mark.e2e

SCRIPT = Path(__file__).parent / "etcd3.js"
PACKAGE = "etcd3@1.1.2"
SCENARIOS = ("keys", "transactions", "leases", "locks", "elections", "watches", "cluster")
SECONDS = 60


@pytest.fixture(scope="session")
def modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the package and return its node_modules directory."""
    npm = require("npm")
    directory = tmp_path_factory.mktemp("node")
    command = [npm, "install", "--no-audit", "--no-fund", "--prefix", str(directory), PACKAGE]
    made = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=300, check=False)
    assert made.returncode == 0, made.stderr
    return directory / "node_modules"


@pytest.fixture(scope="module")
def errors(urls: list[str], modules: Path) -> dict[str, str | None]:
    """The error of each scenario, or None. All run in one process, because loading etcd3 is slow."""
    done = subprocess.run(
        ["node", str(SCRIPT), "node/", *urls],
        env=os.environ | {"NODE_PATH": str(modules)},
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return dict(json.loads(line) for line in done.stdout.splitlines())


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_etcd3_scenario_passes(scenario: str, errors: dict[str, str | None]) -> None:
    assert errors[scenario] is None, errors[scenario]


def test_every_scenario_is_listed(errors: dict[str, str | None]) -> None:
    assert sorted(errors) == sorted(SCENARIOS)

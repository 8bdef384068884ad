"""The third-party Rust client etcd_client behaves the same on etcd and on raftkv.

It has no wheel for Python 3.15, so its checks run in a process of Python 3.14. That needs a package index.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs import require

pytestmark = pytest.mark.e2e

LIBRARY = "etcd-client-py==0.6.1"
CHECKS = Path(__file__).with_name("rust_client.py")


@pytest.fixture(scope="module")
def python():
    return require("python3.14")


@pytest.fixture(scope="module")
def library(python, tmp_path_factory):
    """The directory in which the library is installed."""
    directory = tmp_path_factory.mktemp("etcd-client-py")
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--python-version=3.14", "--only-binary=:all:"]
    subprocess.run([*pip, "--target", directory, LIBRARY], check=True)
    return directory


@pytest.mark.parametrize(
    "check",
    [
        "keys_are_written_read_and_deleted",
        "transaction_runs_its_success_or_failure_branch",
        "a_lock_is_held_by_one_at_a_time",
        "watch_receives_the_changes_under_its_prefix",
    ],
)
def test_the_rust_client(python, library, urls, name, check):
    command = [python, "-P", CHECKS, check, name, *urls]
    environment = os.environ | {"PYTHONPATH": str(library)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr

"""The store runs without the lab and the course, and each part's tests can be selected."""

import fnmatch
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.lab.cluster import free_ports
from tests.cli.command import Command, must, ports_text
from tests.levels import TESTS
from tests.parts import TEST_PREFIXES, Part, part_of_source
from tests.source import PACKAGE


def left_out(directory, names):
    """Return the files of the other parts, and the bytecode that another process is writing right now."""
    others = [name for name in names if part_of_source(Path(directory, name)) is not Part.STORE]
    return others + fnmatch.filter(names, "*.pyc.*")


@pytest.fixture
def store(tmp_path, monkeypatch):
    """The command, from a copy of the package that has only the store. Members use that copy too."""
    copy = shutil.copytree(PACKAGE, tmp_path / "site" / "raftkv", ignore=left_out)
    monkeypatch.setenv("PYTHONPATH", str(copy.parent))
    command = Command(tmp_path)
    yield command
    command.end()


@pytest.mark.e2e
@pytest.mark.smoke
def test_the_store_runs_without_the_lab_and_the_course(store):
    assert "No module named 'raftkv.cli.lab'" in store("sim", "run", "--help").stderr
    assert "No module named 'raftkv.cli.course'" in store("learn", "--help").stderr
    assert "partition" in must(store, "--help")
    subprocess.run([sys.executable, "-P", "-c", "from raftkv.testing import *"], check=True)

    must(store, "up", "--chaos", "--ports", ports_text(free_ports(6)))
    must(store, "put", "greeting", "hello")
    assert "hello" in must(store, "history", "greeting")
    must(store, "partition", "1|2,3")
    assert must(store, "get", "greeting") == "greeting\nhello\n"
    must(store, "down")
    assert store.pids() == {"n1": None, "n2": None, "n3": None}


def test_every_prefix_names_a_test_file():
    names = [path.relative_to(TESTS).as_posix() for path in TESTS.rglob("test_*.py")]
    prefixes = [prefix for prefixes in TEST_PREFIXES.values() for prefix in prefixes]
    assert [prefix for prefix in prefixes if not any(name.startswith(prefix) for name in names)] == []

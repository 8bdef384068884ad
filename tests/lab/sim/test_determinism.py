"""Determinism: a seed gives the same run in every process and under every installed Python.

By default two processes compare a few shortened runs; ``--long`` uses 1,000 complete ones and every Python.
"""

import random
import sys
from pathlib import Path

import pytest

from raftkv.lab.sim.world.network import SimNetwork
from tests.lab.sim.pythons import (
    BrokenPython,
    Python,
    installed,
    installed_pythons,
    this_python,
    versions,
    with_packages,
)
from tests.tools.digests import compare, differences, digest_of, digests_elsewhere

pytestmark = pytest.mark.slow

PART = 100
"""The seeds of one test. All 1,000 would take so long that ``cluster.sh`` reports the test as hung."""

LATER_PARTS = [pytest.param(first, marks=pytest.mark.long) for first in range(PART, 1000, PART)]


@pytest.mark.xdist_group("determinism")  # each part already uses all cores
@pytest.mark.parametrize("first", [0, *LATER_PARTS])
def test_digests_are_equal_across_processes_and_python_versions(
    first: int, long: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each process has its own hash seed."""
    seeds, short = (range(first, first + PART), False) if long else (range(3), True)
    pythons = [this_python(), this_python(), *(installed_pythons(tmp_path) if long else ())]
    found = compare(seeds, pythons, short=short)
    with capsys.disabled():
        kind = "shortened" if short else "whole"
        sys.stdout.write(f"\ndigests of {len(seeds)} {kind} seeds, Python {versions(pythons)}: ")
        sys.stdout.write(f"{len(found)} differ\n")
    assert found == []


def test_different_seeds_give_different_digests() -> None:
    assert digest_of(1).split()[1] != digest_of(2).split()[1]


@pytest.mark.long
def test_digests_are_equal_with_pure_python_msgpack(monkeypatch: pytest.MonkeyPatch) -> None:
    """Platforms without the C extension use that fallback."""
    here = [digest_of(seed) for seed in range(3)]
    monkeypatch.setenv("MSGPACK_PUREPYTHON", "1")
    assert digests_elsewhere(this_python(), range(3), 1) == here


def test_nondeterminism_changes_the_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    """Randomness that does not come from the seed shows in the digest, although all checks pass."""
    honest = SimNetwork._transmit

    def carry(self: SimNetwork, *arguments: object) -> None:
        if random.random() < 0.01:
            honest(self, *arguments)  # type: ignore[arg-type]
        honest(self, *arguments)  # type: ignore[arg-type]

    monkeypatch.setattr(SimNetwork, "_transmit", carry)
    one, other = digest_of(3), digest_of(3)
    assert one.endswith("passed") and other.endswith("passed")
    assert differences([one], [other]) != []


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory that is alone on PATH, apart from /bin."""
    directory = tmp_path / "bin"
    directory.mkdir()
    monkeypatch.setenv("PATH", f"{directory}:/bin")
    return directory


def put_program(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def test_a_python_that_is_not_installed_is_left_out(place: Path) -> None:
    assert installed("3.99") is None


def test_a_python_on_the_path_is_found(place: Path) -> None:
    put_program(place / "python3.99", "echo 3.99.4")
    found = installed("3.99")
    assert found is not None
    assert (found.version, found.executable) == ("3.99.4", str(place / "python3.99"))


def test_python_that_does_not_start_is_reported(place: Path) -> None:
    put_program(place / "python3.99", "echo no library; exit 4")
    with pytest.raises(BrokenPython, match=r"(?s)python3\.99 .*exit code 4.*no library"):
        installed("3.99")


def test_version_manager_shim_is_not_an_interpreter(
    tmp_path: Path, place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A shim exists for every version, and fails if that version is not selected."""
    put_program(tmp_path / "shims" / "python3.99", "exit 127")
    monkeypatch.setenv("PATH", f"{tmp_path / 'shims'}:{place}:/bin")
    assert installed("3.99") is None
    put_program(place / "pyenv", f"echo {tmp_path}")
    for release in ("3.99.9", "3.99.10", "3.99.11rc1", "3.98.20"):
        put_program(tmp_path / "versions" / release / "bin" / "python3.99", f"echo {release}")
    found = installed("3.99")
    assert found is not None and found.version == "3.99.10"


def test_failed_dependency_installation_is_reported(tmp_path: Path, place: Path) -> None:
    put_program(place / "python3.99", "echo 3.99.4")
    python = installed("3.99")
    assert python is not None
    put_program(place / "python3.99", "echo no pip can run here; exit 1")
    with pytest.raises(BrokenPython, match=r"(?s)Python 3\.99\.4 is installed .*pip did not install msgpack"):
        with_packages(python, tmp_path / "packages")


def test_a_digest_that_differs_names_the_python_and_the_seed(place: Path) -> None:
    put_program(place / "other", "echo 0 0123456789abcdef passed")
    other = Python("3.99.4", str(place / "other"))
    (one,) = compare(range(1), [this_python(), other])
    assert one.startswith("Python 3.99.4: 0 ") and one.endswith(", and then 0 0123456789abcdef passed")


def test_failing_subprocess_is_reported(place: Path) -> None:
    put_program(place / "other", "echo broken >&2; exit 3")
    with pytest.raises(RuntimeError, match=r"(?s)Python 3\.99\.4 .*broken"):
        compare(range(1), [this_python(), Python("3.99.4", str(place / "other"))])

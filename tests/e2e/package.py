"""Builds the package, and runs programs on it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import raftkv
from tests.cli.command import ROOT

NAME = f"raftkv-{raftkv.__version__}"

TOP_LEVEL_FILES = (
    *("CHANGELOG.md", "CONTRIBUTING.md", "LICENSE", "MANIFEST.in", "README.md", "SECURITY.md"),
    *(".python-version", "cluster.sh", "constraints.txt", "mkdocs.yml", "pyproject.toml", "requirements.txt"),
)
"""The project's own files at the root of a checkout, where its user keeps files too."""


class Built(NamedTuple):
    """The output of ``python -m build``."""

    wheel: Path
    source: Path


def run(*words: str | Path, **more: Any) -> str:
    """Run a program isolated from this checkout, and return its output."""
    environ = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "RAFTKV"))}
    done = subprocess.run(
        [str(word) for word in words],
        env=environ | more.pop("env", {}),
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
        **more,
    )
    assert done.returncode == 0, f"{words}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory, long: bool) -> Built:
    """Both distributions. The wheel is built from the sdist, which shows that the sdist is complete.

    Without ``--long``, the thousand files of tests and benchmarks are left out.
    """
    directory = tmp_path_factory.mktemp("package")
    unwanted = shutil.ignore_patterns(".*", "__pycache__")
    for name in ("raftkv", "docs", *(("tests", "bench") if long else ())):
        shutil.copytree(ROOT / name, directory / "checkout" / name, ignore=unwanted)
    for name in TOP_LEVEL_FILES:
        shutil.copy(ROOT / name, directory / "checkout")
    run(
        sys.executable,
        "-m",
        "build",
        "--no-isolation",
        "--outdir",
        directory / "dist",
        directory / "checkout",
    )
    return Built(directory / "dist" / f"{NAME}-py3-none-any.whl", directory / "dist" / f"{NAME}.tar.gz")

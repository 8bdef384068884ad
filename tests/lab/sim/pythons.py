"""Finds the other supported Python versions on this machine and prepares them to run the simulator.

Interpreters are looked up as ``python3.X`` on PATH and among pyenv's versions. A version that is not
installed is left out. One that is installed but broken raises ``BrokenPython``, so that no comparison is
skipped silently.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from importlib.metadata import version
from pathlib import Path
from typing import NamedTuple

SUPPORTED = ("3.11", "3.12", "3.13", "3.14", "3.15")
NEEDED = ("msgpack",)
"""The simulator's only third-party dependencies."""

STARTUP_SECONDS = 60
INSTALL_SECONDS = 300


class BrokenPython(Exception):
    """An interpreter is installed but cannot be used."""


class Python(NamedTuple):
    """An interpreter, and the directory with its dependencies (None if it already has them)."""

    version: str
    executable: str
    packages: Path | None = None

    def environment(self) -> dict[str, str]:
        """Return the environment in which to run this interpreter."""
        return {**os.environ, **({"PYTHONPATH": str(self.packages)} if self.packages else {})}


def this_python() -> Python:
    """Return the current interpreter."""
    return Python(".".join(map(str, sys.version_info[:3])), sys.executable)


def installed_pythons(directory: Path) -> list[Python]:
    """Return one interpreter per other supported version, with dependencies installed under ``directory``."""
    return [with_packages(python, directory / python.version) for python in other_pythons()]


def other_pythons() -> list[Python]:
    """Return one installed interpreter per supported version, except the current version."""
    own = ".".join(map(str, sys.version_info[:2]))
    found = [installed(minor) for minor in SUPPORTED if minor != own]
    return [python for python in found if python is not None]


def versions(pythons: Iterable[Python]) -> str:
    """Format the versions as a comma-separated list."""
    return ", ".join(python.version for python in pythons)


def installed(minor: str) -> Python | None:
    """Return the first working interpreter of a version such as ``3.12``, or None if none is installed."""
    broken: list[str] = []
    for path in [*on_path(f"python{minor}"), *of_pyenv(minor)]:
        program = "import sys; print('.'.join(map(str, sys.version_info[:3])))"
        done = run([str(path), "-c", program], STARTUP_SECONDS)
        found = done.stdout.strip()
        if done.returncode == 0 and found.startswith(minor + "."):
            return Python(found, str(path))
        # A version manager creates shims for all its versions, including inactive ones.
        if path.parent.name != "shims":
            broken.append(f"{path} exists but does not work as Python {minor}: {describe_exit(done)}")
    if broken:
        raise BrokenPython("\n".join(broken))
    return None


def on_path(name: str) -> list[Path]:
    """Return every executable with this name, in PATH order."""
    directories = [Path(directory) for directory in os.environ.get("PATH", "").split(os.pathsep) if directory]
    return [directory / name for directory in directories if os.access(directory / name, os.X_OK)]


def of_pyenv(minor: str) -> list[Path]:
    """Return pyenv's releases of a version, newest first."""
    if shutil.which("pyenv") is None:
        return []
    done = run(["pyenv", "root"], STARTUP_SECONDS)
    if done.returncode != 0:
        raise BrokenPython(f"'pyenv root' failed: {describe_exit(done)}")
    release = re.compile(re.escape(minor) + r"\.(\d+)")
    directories = Path(done.stdout.strip(), "versions").glob(f"{minor}.*")
    releases = sorted(
        (int(fit[1]), directory) for directory in directories if (fit := release.fullmatch(directory.name))
    )
    return [directory / "bin" / f"python{minor}" for _, directory in reversed(releases)]


def with_packages(python: Python, directory: Path) -> Python:
    """Install the simulator's dependencies for an interpreter into a new directory, in the same versions.

    This uses the current interpreter's pip, because many system Pythons have neither pip nor venv.
    """
    wanted = [f"{name}=={version(name)}" for name in NEEDED]
    pip = [sys.executable, "-m", "pip", "--python", python.executable, "install", "--target", str(directory)]
    options = ["--quiet", "--no-input", "--disable-pip-version-check", "--no-deps"]
    done = run([*pip, *options, *wanted], INSTALL_SECONDS, PIP_REQUIRE_VIRTUALENV="0", PIP_USER="0")
    if done.returncode != 0:
        raise BrokenPython(
            f"Python {python.version} is installed ({python.executable}) but can't be compared:"
            f" pip did not install {' '.join(wanted)} for it: {describe_exit(done)}"
        )
    return python._replace(packages=directory)


def run(command: list[str], seconds: float, **settings: str) -> subprocess.CompletedProcess[str]:
    """Run a command. If it cannot start or times out, the return code is -1."""
    environment = {**os.environ, **settings}
    try:
        return subprocess.run(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return subprocess.CompletedProcess(command, -1, "", str(error))


def describe_exit(done: subprocess.CompletedProcess[str]) -> str:
    """Return a command's exit code and the end of its output."""
    return f"exit code {done.returncode}\n{(done.stdout + done.stderr).strip()[-1500:]}"

"""The levels of a test run, and the tests that each one selects.

Each level includes the one before it. A test's directory and markers decide; ``pyproject.toml`` explains the
markers. A level does not even import the files that it leaves out, because their libraries may be missing.
So a new file needs an entry here only if it imports a library that the default level does not install.
"""

from enum import Enum
from pathlib import Path

TESTS = Path(__file__).parent


class Level(Enum):
    """How much a run covers. The value is the option of pytest; without one, it runs ``ALL``."""

    QUICK = "--quick"
    DEFAULT = "--default"
    ALL = "--all"
    LONG = "--long"


QUICK = ("raft", "server/node", "server/runtime", "server/service", "server/state", "server/storage")
"""The directories of the quick level."""

STORE = ("raft", "server", "client", "schema", "tls")
"""The directories in which the default level also runs the tests marked ``slow``."""

RELEASE = ("release",)
"""The directories in which the default level also runs the tests marked ``e2e``."""

DEFAULT = (*STORE, *RELEASE, "classroom", "cli", "docs", "lab", "test_text.py", "viewer")
"""The directories and files of the default level."""

NOT_DEFAULT = (
    # These need a library or a program that the default level does not install.
    "classroom/test_site.py",
    "cli/test_etcdctl.py",
    "cli/test_sbom.py",
    "docs/test_hooks.py",
    "server/api/test_compatibility.py",
    # These do not fit into five minutes: each test runs a simulation, a cluster or a grader.
    "classroom/exercises/test_ex14_twists.py",
    "classroom/exercises/test_ex14_whole_core.py",
    "classroom/grading",
    "classroom/project",
    "classroom/test_exercises.py",
    "lab/chaos/systems",
    "lab/chaos/test_run.py",
    "lab/cluster",
    "lab/faults",
    "lab/sim/faults",
    "lab/sim/report",
    "lab/sim/search",
    "lab/sim/test_api_workloads.py",
    "lab/sim/test_cli_sim.py",
    "lab/sim/test_determinism.py",
    "lab/sim/test_requests.py",
    "lab/sim/test_workloads.py",
    "lab/workloads/test_lies.py",
    "lab/workloads/test_workloads.py",
)
"""The parts of ``DEFAULT`` that are left to ``--all``."""


def level_of(config):
    """Return the level that pytest's options ask for."""
    return next((level for level in Level if config.getoption(level.value)), Level.ALL)


def is_in(path, names):
    """Return whether a path is one of these files, or lies in one of these directories."""
    return any(path.is_relative_to(TESTS / name) for name in names)


def leads_to(path, names):
    """Return whether a path is a directory above one of these files or directories."""
    return any((TESTS / name).is_relative_to(path) for name in names)


def collects(level, path):
    """Return whether a level looks for tests in a file or directory."""
    if level is Level.QUICK:
        return is_in(path, QUICK) or leads_to(path, QUICK)
    if level is Level.DEFAULT:
        return (is_in(path, DEFAULT) or leads_to(path, DEFAULT)) and not is_in(path, NOT_DEFAULT)
    return True


def runs(level, path, markers):
    """Return whether a level runs a test that it has collected. ``markers`` are the names of its markers."""
    if "long" in markers:
        return level is Level.LONG
    if level is Level.QUICK:
        return "slow" not in markers
    if level is Level.DEFAULT:
        if "extra" in markers:
            return False
        if "e2e" in markers:
            return "smoke" in markers or is_in(path, RELEASE)
        return "slow" not in markers or is_in(path, STORE)
    return True

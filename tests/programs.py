"""System programs that some tests need. Without a program its tests are skipped; in CI that fails the run."""

import os
import shutil
import sys
from pathlib import Path

import pytest

PACKAGES = {
    "chromium": ("chromium", "google-chrome"),
    "curl": ("curl",),
    "etcd-client": ("etcdctl",),
    "npm": ("npm",),
    "redis-server": ("redis-server", "valkey-server"),
}
"""Debian package -> the programs of which any one will do. ``.ci/run`` installs the same packages."""

SKIP_PREFIX = "needs the package "


def require(package):
    """Return the path of a package's program, or skip the test. The virtual environment is not searched."""
    own = Path(sys.executable).parent
    path = os.pathsep.join(directory for directory in os.get_exec_path() if Path(directory) != own)
    for program in PACKAGES[package]:
        if found := shutil.which(program, path=path):
            return found
    pytest.skip(SKIP_PREFIX + package)

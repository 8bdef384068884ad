"""System programs that some tests need. Without a program its tests are skipped; in CI that fails the run."""

import os
import shutil
import sys
from pathlib import Path

import pytest

PACKAGES = {
    "chromium": ("chromium-headless-shell", "chromium", "google-chrome"),  # the first needs the least CPU
    "curl": ("curl",),
    "etcd-client": ("etcdctl",),
    "firefox-esr": ("firefox-esr", "firefox"),
    "git": ("git",),
    "haproxy": ("haproxy", "/usr/sbin/haproxy"),
    "openssl": ("openssl",),
    "postgresql": ("pg_ctlcluster", "initdb"),
    "prometheus": ("prometheus",),
    "redis-server": ("redis-server", "valkey-server"),
    "wine": ("wine",),
    "wine64-preloader": ("/usr/lib/wine/wine64-preloader", "wine64-preloader", "wine-preloader"),
}
"""Debian package -> the programs of which any one will do. ``.ci/run`` installs the same packages."""

CONDA_PACKAGES = {"kubernetes-client": "kubectl", "kubernetes-server": "kube-apiserver"}
"""conda-forge package -> its program, which may also be in ``KUBEBUILDER_ASSETS``."""

RUNTIMES = {"npm": "Node.js 26", "python3.14": "Python 3.14"}
"""Program -> what provides it. Debian's versions are too old, so ``.ci/run`` gets these from conda-forge."""

WINDOWS_PYTHON = "windows-python"
"""What ``tests.platform.wine`` installs."""

SKIP_PREFIX = "needs the package "

are_allowed = True
"""False at the test levels that promise to need nothing but Python."""


def require(package):
    """Return the path of a package's program, or skip the test. The virtual environment is not searched."""
    if not are_allowed:
        pytest.fail(f"this test needs {package}, so only --all may run it: mark it `extra`")
    own = Path(sys.executable).parent
    path = os.pathsep.join(directory for directory in os.get_exec_path() if Path(directory) != own)
    if package in CONDA_PACKAGES:
        from raftkv.lab.cluster.kube import find_program  # late: every test run imports this module

        found = find_program(CONDA_PACKAGES[package], {**os.environ, "PATH": path})
        return found or pytest.skip(SKIP_PREFIX + package)
    for program in (package,) if package in RUNTIMES else PACKAGES[package]:
        if found := shutil.which(program, path=path):
            return found
    pytest.skip(SKIP_PREFIX + package)


def how_to_install(packages):
    """Return the commands that install these packages."""
    advice = []
    if debian := sorted(PACKAGES.keys() & packages):
        advice.append(f"on Debian: sudo apt install {' '.join(debian)}")
    if CONDA_PACKAGES.keys() & packages:
        create = f"micromamba create -p DIR -c conda-forge {' '.join(CONDA_PACKAGES)}"
        advice.append(f"for Kubernetes: {create}, then set KUBEBUILDER_ASSETS=DIR/bin")
    advice += [f"for {name}: install {RUNTIMES[name]}" for name in sorted(RUNTIMES.keys() & packages)]
    if {"wine", WINDOWS_PYTHON} & set(packages):
        advice.append("for a Windows Python: python -m tests.platform.wine")
    return "; ".join(advice)

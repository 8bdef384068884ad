"""Isolation of the tests, and of the processes that they start, from the user's checkout and shell.

The root of a checkout is also where its user works. It may hold a running cluster, and Python files with
names such as ``queue.py``. So the tests run in a temporary directory, and import from the root last.
"""

import os
import subprocess
import sys
from contextlib import chdir, contextmanager

from raftkv.platform.limits import raise_open_file_limit
from tests.checkout import ROOT

CLUSTER_PREFIXES = ("ETCD_", "ETCDCTL_", "RAFTKV_")

TERMINAL_VARIABLES = (
    *("CLICOLOR", "CLICOLOR_FORCE", "COLORTERM", "FORCE_COLOR", "NO_COLOR", "PY_COLORS", "PYTHON_COLORS"),
    *("COLUMNS", "LINES", "TTY_COMPATIBLE", "TTY_INTERACTIVE"),
)

PYTHON_VARIABLES = (
    *("PYTEST_ADDOPTS", "PYTHONBREAKPOINT", "PYTHONDEVMODE", "PYTHONIOENCODING", "PYTHONOPTIMIZE"),
    *("PYTHONSAFEPATH", "PYTHONUNBUFFERED", "PYTHONWARNINGS"),
)
"""Settings that would change what a Python or a pytest does when a test starts it."""

PROXY_VARIABLES = ("all_proxy", "grpc_proxy", "http_proxy", "https_proxy", "no_proxy")

DOWNLOAD_PROXY_VARIABLES = {
    "http_proxy": ("npm_config_proxy",),
    "https_proxy": ("npm_config_https_proxy", "PIP_PROXY"),
    "no_proxy": ("npm_config_noproxy",),
}
"""npm and pip keep the user's proxy under these names, since some tests of ``--all`` download with them."""


def isolate_process():
    """Remove the user's settings from this process. Call this before any test is imported."""
    for name, value in list(os.environ.items()):
        if name.startswith(CLUSTER_PREFIXES) and name != "RAFTKV_TEST_ETCD":
            del os.environ[name]
        elif name.lower() in PROXY_VARIABLES:
            del os.environ[name]
            for own_name in DOWNLOAD_PROXY_VARIABLES.get(name.lower(), ()):
                os.environ.setdefault(own_name, value)
    for name in (*TERMINAL_VARIABLES, *PYTHON_VARIABLES):
        os.environ.pop(name, None)
        os.unsetenv(name)  # readline sets the terminal's size without telling os.environ
    os.environ["TERM"] = "xterm"
    os.umask(0o022)
    raise_open_file_limit()


@contextmanager
def working_in(directory):
    """Run the tests in an empty directory, which also gets what commands would save in the user's home."""
    os.environ.pop("RAFTKV_TEST_ETCD", None)  # the tests have read it on import; a member would warn of it
    os.environ["XDG_STATE_HOME"] = str(directory / "state")
    with chdir(directory):
        if not _is_checkout_installed():
            paths = str(ROOT), os.environ.get("PYTHONPATH")
            os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        yield


def _is_checkout_installed():
    """Return whether a new Python finds this checkout without PYTHONPATH, which would put it first."""
    code = "import os, sys, raftkv, tests; sys.exit(not os.path.samefile(raftkv.__path__[0], sys.argv[1]))"
    done = subprocess.run([sys.executable, "-c", code, ROOT / "raftkv"], capture_output=True, check=False)
    return done.returncode == 0

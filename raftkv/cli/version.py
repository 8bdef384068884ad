"""``raftkv version``."""

import argparse
import platform

from raftkv import __version__
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_json
from raftkv.platform import SYSTEM

API_VERSION = "3.5.30"
"""The etcd version whose API raftkv implements."""


def etcd_version_text() -> str:
    """Return the four lines of ``etcd --version``, which installers parse, with raftkv's details."""
    machine = platform.machine().lower()
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)
    return (
        f"etcd Version: {API_VERSION}\n"
        f"Git SHA: Not provided (raftkv {__version__})\n"
        f"Go Version: none (Python {platform.python_version()})\n"
        f"Go OS/Arch: {SYSTEM}/{architecture}"
    )


def run(arguments: argparse.Namespace) -> int:
    """Print the versions of raftkv, the etcd API and Python."""
    if arguments.json:
        print_json({"raftkv": __version__, "api": API_VERSION, "python": platform.python_version()})
    else:
        print(f"raftkv {__version__} (etcd API {API_VERSION}, Python {platform.python_version()})")
    return Exit.OK

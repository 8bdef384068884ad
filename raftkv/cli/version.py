"""``raftkv version``."""

import argparse
import platform

from raftkv import __version__
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_json

API_VERSION = "3.5.1"
"""The etcd version whose API raftkv implements."""


def run(arguments: argparse.Namespace) -> int:
    """Print the versions of raftkv, the etcd API and Python."""
    if arguments.json:
        print_json({"raftkv": __version__, "api": API_VERSION, "python": platform.python_version()})
    else:
        print(f"raftkv {__version__} (etcd API {API_VERSION}, Python {platform.python_version()})")
    return Exit.OK

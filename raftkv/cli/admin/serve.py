"""``raftkv serve``: run one member in the foreground."""

import argparse
import io
import os
import sys

from raftkv.cli.admin.flags import settings, unknown_variables
from raftkv.cli.output import print_stderr
from raftkv.errors import ConfigError
from raftkv.server.logs.sink import nonblocking_stderr
from raftkv.server.runtime.gc import gc_suspended


def run(arguments: argparse.Namespace) -> int:
    """Run a member until it stops, and return its exit code."""
    if not __debug__:
        raise ConfigError("python -O disables the assertions that protect the data; run without -O")
    with nonblocking_stderr():
        # Python sets sys.stdout to None if it was closed at startup, and the caller flushes it.
        sys.stdout = sys.stdout or io.StringIO()
        return _serve(arguments)


def _serve(arguments: argparse.Namespace) -> int:
    for name in unknown_variables(os.environ):
        print_stderr(f"raftkv: warning: ignoring unknown environment variable {name}")
    given = settings(arguments, os.environ)
    # Importing aiohttp loads the system's CA certificates, which is a tenth of a member's start-up time. Hide
    # them during the import; code that needs them loads them itself.
    found = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull

    with gc_suspended():  # modules are not garbage, and GC takes an eighth of their import time
        from raftkv.server import main

    if found is None:
        del os.environ["SSL_CERT_FILE"]
    else:
        os.environ["SSL_CERT_FILE"] = found
    from raftkv.server.config import Config

    config = Config.from_flags(given)
    if config.needs_lab:
        from raftkv.lab import member

        return member.run(config)
    return main.run(config)

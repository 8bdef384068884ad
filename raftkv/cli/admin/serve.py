"""``raftkv serve``: one member in the foreground."""

import argparse
import io
import os
import sys

from raftkv.cli.admin.flags import settings, unknown_variables
from raftkv.cli.output import say
from raftkv.errors import ConfigError
from raftkv.server.logs.sink import nonblocking_stderr
from raftkv.server.runtime.gc import gc_suspended


def run(arguments: argparse.Namespace) -> int:
    """Run a member until it is told to stop; returns its exit code."""
    if not __debug__:
        raise ConfigError("python -O removes the checks that guard the data; run without -O")
    with nonblocking_stderr():
        # Python sets sys.stdout to None if it was closed at startup, and the caller flushes it.
        sys.stdout = sys.stdout or io.StringIO()
        return _serve(arguments)


def _serve(arguments: argparse.Namespace) -> int:
    for name in unknown_variables(os.environ):
        say(f"raftkv: warning: the environment variable {name} is not known and not used")
    given = settings(arguments, os.environ)
    # aiohttp reads the certificates of all authorities when it is imported, in a tenth of the time that a
    # member takes to start. Where they are needed they are read by who needs them.
    found = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull

    with (
        gc_suspended()
    ):  # modules are no garbage, and looking for some takes an eighth of the time to load them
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

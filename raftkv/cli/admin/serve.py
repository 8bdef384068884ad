"""``raftkv serve``: run one member in the foreground. ``raftkv-etcd`` shares all but the command line."""

import argparse
import io
import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from raftkv.cli.admin.etcd_flags import ALL_FLAGS, Warn, config_fields, usable_config
from raftkv.cli.admin.flags import CHAOS_TOKEN, ETCD_FLAG_VARIABLES, given_twice, settings, unknown_variables
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_stderr
from raftkv.cli.version import etcd_version_text
from raftkv.errors import ConfigError
from raftkv.platform import signals
from raftkv.server.logs.sink import nonblocking_stderr
from raftkv.server.logs.zap import ZapStream
from raftkv.server.runtime.gc import gc_suspended
from raftkv.text.switches import parse_switch
lazy from raftkv.cli.admin.config_file import read_config_file
lazy from raftkv.lab import member
lazy from raftkv.server.config import Config
lazy from raftkv.server.datadir.layout import DataDir
lazy from raftkv.server.datadir.survey import State, survey


def run(arguments: argparse.Namespace) -> int:
    """Run a member until it stops, and return its exit code."""
    others = dict(arguments.etcd_flags)
    if parse_switch(others.pop("version", "")):
        print(etcd_version_text())
        return Exit.OK
    with serving():
        _warn_of_variables(os.environ)
        given = {field.replace("_", "-"): value for field, value in settings(arguments, os.environ).items()}
        for name, variable in ETCD_FLAG_VARIABLES.items():
            if value := os.environ.get(variable):
                if name in others:
                    raise given_twice(name, variable)
                others[name] = value
        return run_member(*with_config_file(given | others, {}, warn))


def warn(text: str) -> None:
    """Print a warning about the configuration."""
    if isinstance(sys.stderr, ZapStream):
        sys.stderr.log("warning", text)
    else:
        print_stderr(f"raftkv: warning: {text}")


def _warn_of_variables(environ: Mapping[str, str]) -> None:
    for name in unknown_variables(environ):
        warn(f"ignoring unknown environment variable {name}")
    if ignored := sorted(name for name, value in environ.items() if name.startswith("ETCD_") and value):
        warn(
            f"ignoring {', '.join(ignored)}: `raftkv serve` reads RAFTKV_* variables, "
            f"and `raftkv-etcd` reads ETCD_* variables"
        )


@contextmanager
def serving() -> Iterator[None]:
    """Prepare the process to be a member. Raises ConfigError."""
    if not __debug__:
        raise ConfigError("python -O disables the assertions that protect the data; run without -O")
    with nonblocking_stderr(), signals.exit_on_terminate():
        # Python sets sys.stdout to None if it was closed at startup, and the caller flushes it.
        sys.stdout = sys.stdout or io.StringIO()
        yield


def with_config_file(
    given: Mapping[str, str], origins: Mapping[str, str], warn: Warn
) -> tuple[dict[str, str], Mapping[str, str]]:
    """Return the flags and their origins, from ``--config-file`` if it is among them. Raises ConfigError."""
    given = dict(given)
    if path := given.pop("config-file", ""):
        if given:
            names = ", ".join(origins.get(name, f"--{name}") for name in given)
            warn(f"ignoring {names}: as in etcd, {path} replaces all flags and environment variables")
        given, lines = read_config_file(path, warn)
        origins = {name: f"{path}, line {line}" for name, line in lines.items()}
    return given, origins


def run_member(given: Mapping[str, str], origins: Mapping[str, str]) -> int:
    """Run a member until it stops, and return its exit code. Raises ConfigError.

    ``given`` holds the flags by their main names, and ``origins`` the source of those that are not from the
    command line.
    """
    try:
        fields = config_fields(given, warn)
        if CHAOS_TOKEN in os.environ:
            fields["chaos_token"] = os.environ[CHAOS_TOKEN]
        return _run(fields)
    except ConfigError as error:
        named = (ALL_FLAGS[name].name for name in re.findall(r"--([\w-]+)", str(error)) if name in ALL_FLAGS)
        if origin := next((origins[name] for name in named if name in origins), ""):
            raise ConfigError(f"{origin}: {error}") from error
        raise


def _run(fields: Mapping[str, str]) -> int:
    # Importing aiohttp loads the system's CA certificates, which is a tenth of a member's start-up time. Hide
    # them during the import; code that needs them loads them itself.
    found = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull

    with gc_suspended():  # modules are not garbage, and GC takes an eighth of their import time
        from raftkv.server import main  # noqa: PLC0415 - it must run here

    if found is None:
        del os.environ["SSL_CERT_FILE"]
    else:
        os.environ["SSL_CERT_FILE"] = found
    config = usable_config(fields, warn)
    if not (fields.get("initial_cluster") or fields.get("initial_cluster_state")):
        _check_not_meant_to_join(config)
    if config.needs_lab:
        return member.run(config)
    return main.run(config)


def _check_not_meant_to_join(config: Config) -> None:
    """Raise ConfigError if a member would found a cluster because it ignores what ``member add`` printed."""
    for variable in ("ETCD_INITIAL_CLUSTER_STATE", "RAFTKV_INITIAL_CLUSTER_STATE"):
        wants_to_join = os.environ.get(variable) == "existing"
        if wants_to_join and survey(DataDir(config.data_folder), config.wal_dir).state is State.EMPTY:
            raise ConfigError(
                f"{variable}=existing is ignored here, so this member would found a new, empty cluster "
                f"instead of joining one. `raftkv serve` reads RAFTKV_* variables, `raftkv-etcd` reads "
                f"ETCD_* variables, and a configuration file replaces both. To join, give the settings that "
                f"`member add` printed in that form; to found a cluster, unset {variable}"
            )

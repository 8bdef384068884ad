"""The flags of ``serve`` that ``up`` and ``restart`` pass on to the local cluster's members."""

import argparse
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from raftkv.cli.admin.flags import FLAGS
from raftkv.cli.args import serve_flags
from raftkv.cli.connection import cluster_directory, is_inherited
from raftkv.cli.output import print_stderr
from raftkv.errors import ConfigError
from raftkv.lab.cluster import Layout, NoCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.layout import load
from raftkv.platform import console
lazy from raftkv.cli.admin.etcd_flags import config_fields
lazy from raftkv.server.config import OWN, Config

ONE_START_FLAGS = ("force-new-cluster", "initial-cluster-state", "initial-cluster")
"""The flags that only ``restart`` takes."""

_REFUSED = {
    "name initial-cluster-token log-outputs": "the local cluster sets it itself",
    "data-dir wal-dir": "the local cluster places the members' files itself, in the directory of --data",
    "listen-client-urls advertise-client-urls listen-peer-urls initial-advertise-peer-urls": (
        "the local cluster sets the members' URLs itself; choose their ports with `up --ports`"
    ),
    "cert-file key-file trusted-ca-file client-cert-auth auto-tls "
    "peer-cert-file peer-key-file peer-trusted-ca-file peer-auto-tls": (
        "the local cluster sets up certificates itself, with `up --tls`"
    ),
    "chaos chaos-token-file core": "the local cluster sets it itself, with `up --chaos` or `up --core`",
    "listen-client-http-urls listen-metrics-urls record-core": "each member would need a value of its own",
    "config-file version": "no member would run with the flags that the local cluster gives it",
}
REFUSED_FLAGS = {name: reason for names, reason in _REFUSED.items() for name in names.split()}
"""The flags that neither ``up`` nor ``restart`` passes on, each with the reason."""

MAX_ELECTION_MS = 5000
"""With a longer election timeout, ``up`` and ``restart`` could give up before there is a leader."""


def warn_of_variables() -> None:
    """Name the variables of ``serve`` that are set. They would give every member the same value."""
    for flag in FLAGS:
        if os.environ.get(flag.variable):
            taker = command_hint("restart NAME" if flag.name in ONE_START_FLAGS else "up")
            hint = "" if flag.name in REFUSED_FLAGS else f"; give its flag to: {taker}"
            print_stderr(f"raftkv: warning: the local cluster ignores {flag.variable}{hint}")


def remembered_flags(arguments: argparse.Namespace) -> dict[str, str]:
    """Return the flags of ``up`` by name, with "" for one that is to be forgotten. Raises ConfigError."""
    given = serve_flags(arguments)
    for name in given.keys() & ONE_START_FLAGS:
        raise ConfigError(
            f"--{name} is for one start of one member; give it to: {command_hint('restart NAME')}"
        )
    try:
        return _checked(given, load(cluster_directory(arguments)).settings)
    except NoCluster:
        return _checked(given, {})


def flags_for_one_start(arguments: argparse.Namespace, layout: Layout) -> dict[str, str]:
    """Return the flags of ``restart`` by name. Raises ConfigError."""
    given = serve_flags(arguments)
    if given and is_inherited(arguments):
        raise ConfigError(
            "these flags would change the cluster of a parent directory; if you mean that one, "
            f"add: --data {console.quote(str(cluster_directory(arguments)))}"
        )
    own = {name: given.pop(name) for name in ONE_START_FLAGS if name in given}
    return own | _checked(given, layout.settings)


def _checked(given: Mapping[str, str], remembered: Mapping[str, str]) -> dict[str, str]:
    """Return the given flags as the members get them. They must fit together with the remembered ones."""
    if not given:
        return {}
    for name in filter(REFUSED_FLAGS.__contains__, given):
        raise ConfigError(f"--{name}: {REFUSED_FLAGS[name]}")
    config = _config({**remembered, **given})
    if config.election_timeout > MAX_ELECTION_MS:
        raise ConfigError(f"--election-timeout {config.election_timeout}: use at most {MAX_ELECTION_MS} ms")
    return {name: _for_members(name, text, config) if text else "" for name, text in given.items()}


def _for_members(name: str, text: str, config: Config) -> str:
    if name == "election-timeout":
        return str(config.election_timeout)  # ``Layout.election_seconds`` reads milliseconds
    if name in ("cors", "host-whitelist"):
        # Without ``own``, the members would refuse these commands and each other's pages.
        added = [item for item in text.split(",") if item not in ("", OWN)]
        return ",".join([OWN, *added]) if added else ""
    # A later start may happen in another directory.
    if name == "auth-token":
        return re.sub("(?<=-key=)[^,]+", lambda path: str(Path(path[0]).absolute()), text)
    return str(Path(text).absolute()) if name.endswith("-file") else text


def _config(flags: Mapping[str, str]) -> Config:
    given = {name: text for name, text in flags.items() if text}
    return Config.from_flags(config_fields(given, lambda text: print_stderr(f"raftkv: warning: {text}")))


def describe_settings(layout: Layout) -> Iterator[str]:
    """Yield a line for each remembered flag, with any effect on Raft, and one on how to forget them."""
    settings = layout.settings
    for name, value in settings.items():
        if name == "snapshot-count":
            yield f"--snapshot-count {value}: a member takes a snapshot after about {value} entries"
        elif name == "election-timeout":
            timing = {one: settings.get(one, "") for one in (name, "heartbeat-interval")}
            seconds, lease = layout.election_seconds, _config(timing).min_lease_ttl
            yield (
                f"--election-timeout {value}: an election begins after {seconds:g} to {2 * seconds:g} s "
                f"without a leader, and the shortest lease is {lease} s"
            )
            condition = ", if their core acts on that" if layout.core else ""
            yield (
                f"after `kill leader` the followers see its connections close, and begin an election "
                f"at once{condition}; to see the timeout: {command_hint('pause leader')}"
            )
        else:
            yield f"--{name} {console.quote(value)}"
    if settings:
        reset = command_hint(" ".join(["up", *(f"--{name} ''" for name in settings)]))
        yield f"the cluster remembers its flags, until a start with: {reset}"

"""The flags of ``serve`` that ``up`` and ``restart`` pass on to the local cluster's members."""

import argparse
import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

from raftkv.cli.admin.flags import FLAGS
from raftkv.cli.output import print_stderr
from raftkv.errors import ConfigError
from raftkv.lab.cluster import Layout
from raftkv.lab.cluster.errors import command_hint
from raftkv.text.durations import parse_duration

if TYPE_CHECKING:
    from raftkv.server.config import Config

RESTART_FLAGS = ("force-new-cluster", "initial-cluster-state", "initial-cluster", "quota-backend-bytes")
"""The flags that ``restart`` passes on, for one start."""

UP_FLAGS = ("host-whitelist", "cors", "snapshot-count", "election-timeout")
"""The flags that ``up`` passes on, and that the cluster remembers."""

MIN_ELECTION_MS = 500
"""Five heartbeats, which is the least that a member accepts."""

MAX_ELECTION_MS = 5000
"""With a longer election timeout, ``up`` and ``restart`` could give up before there is a leader."""


def warn_of_variables() -> None:
    """Name the variables of ``serve`` that are set. They would give every member the same value."""
    takers = dict.fromkeys(RESTART_FLAGS, "restart NAME") | dict.fromkeys(UP_FLAGS, "up")
    for flag in FLAGS:
        if os.environ.get(flag.variable):
            hint = f"; give its flag to: {command_hint(takers[flag.name])}" if flag.name in takers else ""
            print_stderr(f"raftkv: warning: the local cluster ignores {flag.variable}{hint}")


def given_settings(arguments: argparse.Namespace) -> dict[str, str]:
    """Return the given ``UP_FLAGS`` by name, with "" for one that is to be forgotten. Raises ConfigError."""
    texts = {flag: getattr(arguments, flag.replace("-", "_")) for flag in UP_FLAGS}
    return {flag: _checked(flag, text) if text else "" for flag, text in texts.items() if text is not None}


def _checked(flag: str, text: str) -> str:
    from raftkv.server.config import OWN  # slow to import, and rarely needed here

    if flag == "election-timeout":
        return str(_election_milliseconds(text))
    value = getattr(_config(flag, text), flag.replace("-", "_"))
    if flag == "snapshot-count":
        return str(value)
    # Each list keeps ``own``, without which the members would refuse these commands and each other's pages.
    added = [item for item in value if item != OWN]
    return ",".join([OWN, *added]) if added else ""


def _election_milliseconds(text: str) -> int:
    seconds = parse_duration(f"{text}ms" if text[-1].isdigit() else text) or 0
    if not MIN_ELECTION_MS <= seconds * 1000 <= MAX_ELECTION_MS:
        raise ConfigError(
            f"--election-timeout {text}: use {MIN_ELECTION_MS} to {MAX_ELECTION_MS} milliseconds, such as "
            f"3000 or 3s"
        )
    return round(seconds * 1000)


def _config(flag: str, text: str) -> "Config":
    from raftkv.server.config import Config

    return Config.from_flags({flag.replace("-", "_"): text})


def describe_settings(layout: Layout) -> Iterator[str]:
    """Yield a line for each remembered flag that changes how Raft behaves, and one on how to forget them."""
    remembered = []
    if count := layout.setting("snapshot-count"):
        remembered.append("--snapshot-count ''")
        yield f"--snapshot-count {count}: a member takes a snapshot after about {count} entries"
    if timeout := layout.setting("election-timeout"):
        remembered.append("--election-timeout ''")
        seconds, lease = layout.election_seconds, _config("election-timeout", timeout).min_lease_ttl
        yield (
            f"--election-timeout {timeout}: an election begins after {seconds:g} to {2 * seconds:g} s "
            f"without a leader, and the shortest lease is {lease} s"
        )
        condition = ", if their core acts on that" if layout.core else ""
        yield (
            f"after `kill leader` the followers see its connections close, and begin an election "
            f"at once{condition}; to see the timeout: {command_hint('pause leader')}"
        )
    if remembered:
        reset = command_hint(" ".join(["up", *remembered]))
        yield f"the cluster remembers its flags, until a start with: {reset}"

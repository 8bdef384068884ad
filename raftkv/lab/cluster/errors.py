"""Errors of the local cluster. Every message tells the user what to do next."""

import os

from raftkv.errors import RaftKvError
from raftkv.platform.console import program, quote, with_hint_options


def command_hint(text: str) -> str:
    """Return a subcommand as the user would type it: ``raftkv up`` or ``./cluster.sh up``.

    While the CLI runs a command, the hint gets the options that select that command's cluster.
    """
    return command_hints(text)[0]


def command_hints(*texts: str) -> list[str]:
    """Return the hints for one line of advice. If one of them deletes data, all name their cluster."""
    name = os.environ.get("RAFTKV_PROGRAM") or program("raftkv")
    # Any other value than a file's name may be several words, such as `uv run raftkv`.
    if os.path.isfile(name):  # noqa: PTH113 - Path.is_file raises in a directory that the user may not enter
        name = quote(name)
    return [f"{name} {text}" for text in with_hint_options(texts)]


def first_sentence(message: str) -> str:
    """Return the cause in a member's error message, without the advice for ``serve`` that follows it."""
    return message.partition(". ")[0]


class LocalError(RaftKvError):
    """Base class for errors of the local cluster."""


class NoCluster(LocalError):
    """The directory contains no cluster."""


class WrongArguments(LocalError):
    """The arguments are invalid, or do not match the existing cluster."""


class NotOurs(LocalError):
    """raftkv did not create the directory, or something in it, and will not touch it."""


class UnknownMember(LocalError):
    """No member has this name."""


class PortsInUse(LocalError):
    """A member's port is in use. The message names the process that holds it."""


class MemberDied(LocalError):
    """A member exited during startup. The message gives the cause, or its last log lines."""


class DataLost(LocalError):
    """A member's data is missing. Restarted empty under the same name, it could vote twice in one term."""


class NotHealthy(LocalError):
    """The cluster has no leader, or a member does not respond in time."""


class ClusterRunning(LocalError):
    """The request needs a stopped cluster."""

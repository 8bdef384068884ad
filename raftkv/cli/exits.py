"""Exit codes, and the mapping from exceptions to them."""

import re
from enum import IntEnum


class Exit(IntEnum):
    """Exit codes of all subcommands. Scripts can rely on these values."""

    OK = 0
    FAILED = 1
    USAGE = 2
    NOT_FOUND = 3
    COMPARE_FAILED = 4
    NO_LEADER = 5
    UNREACHABLE = 6
    UNKNOWN = 7
    INTERRUPTED = 130


_BY_NAME = {
    "ConfigError": Exit.USAGE,
    "WrongArguments": Exit.USAGE,
    "UnknownMember": Exit.USAGE,
    "NotOurs": Exit.USAGE,
    "PortsInUse": Exit.USAGE,
    "ClusterRunning": Exit.USAGE,
    "HistoryError": Exit.USAGE,
    "NoCluster": Exit.NOT_FOUND,
    "KeyNotFound": Exit.NOT_FOUND,
    "LeaseNotFound": Exit.NOT_FOUND,
    "NotHealthy": Exit.NO_LEADER,
    "CatchingUp": Exit.NO_LEADER,
    "NoLeader": Exit.NO_LEADER,
    "RequestTimedOut": Exit.NO_LEADER,
    "NoAnswer": Exit.NO_LEADER,
    "Unreachable": Exit.UNREACHABLE,
    "WrongAnswer": Exit.UNREACHABLE,
    "OutcomeUnknown": Exit.UNKNOWN,
}


_NO_QUORUM = r"no leader|timed out|leader changed|deadline exceeded|server stopped"
"""Pattern for etcd's errors of a member that could not reach a quorum in time."""


def exit_for(error: Exception) -> Exit:
    """Return the exit code for an error.

    Exception classes are matched by name, because one of them is the lab's, which the store does not import.
    """
    if type(error).__name__ == "Refused" and re.search(_NO_QUORUM, str(error)):
        return Exit.NO_LEADER
    return next(
        (_BY_NAME[cls.__name__] for cls in type(error).__mro__ if cls.__name__ in _BY_NAME), Exit.FAILED
    )

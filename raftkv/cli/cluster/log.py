"""``raftkv log``: the members' Raft logs side by side."""

import argparse
import shutil
from collections.abc import Sequence
from typing import Any

from raftkv.cli.cluster.lifecycle import open_cluster
from raftkv.cli.cluster.log_table import format_logs
from raftkv.cli.connection import COMMAND_TIMEOUT_SECONDS, credentials
from raftkv.cli.exits import Exit
from raftkv.cli.names import named_members
from raftkv.cli.output import print_json, print_stderr
from raftkv.cli.transport import CommandClient, ConnectionOptions
from raftkv.client import SyncClient, Unreachable
from raftkv.client.credentials import Credentials
from raftkv.client.responses import AUTHENTICATE
from raftkv.errors import RaftKvError
from raftkv.lab.cluster import Layout, LocalCluster, advice
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.quorum import explain_failure
from raftkv.lab.cluster.raft_logs import CATCHING_UP, NO_ANSWER, MemberLog, fetch_logs, leader_of
from raftkv.lab.cluster.routing import serving_first
from raftkv.lab.cluster.status import NOT_RUNNING, PAUSED

ANSWER_SECONDS = 2.0
"""Seconds after which a member is shown without its log."""


class LogUnavailable(Unreachable):
    """None of the members has sent its log. The message includes the advice."""


def run(arguments: argparse.Namespace) -> int:
    """Print the latest entries of the named members, or of all. Fail only if none shows its log."""
    cluster = open_cluster(arguments)
    names = named_members(cluster, arguments.names) or [member.name for member in cluster.layout.members]
    silent = cluster.silent_members()
    asked = [cluster.layout.member(name) for name in names if name not in silent]
    options = ConnectionOptions(_log_in(cluster, arguments) if asked else "")
    clients = {
        one.name: CommandClient([one.client_url], options, ANSWER_SECONDS, tls=one.tls) for one in asked
    }
    fetched, indexes = fetch_logs(clients, arguments.count)
    by_name = {log.name: log for log in fetched}
    logs = [by_name.get(name) or MemberLog(name, silent[name]) for name in names]
    if options.token and any(log.problem == NO_ANSWER for log in fetched):
        print_stderr("a login is a log entry, so a member that is cut off from the leader cannot accept it")
    if all(log.problem for log in logs):
        raise _error(cluster.layout, logs)
    if arguments.json:
        print_json(_as_json(logs, indexes))
    else:
        print(*format_logs(logs, indexes, shutil.get_terminal_size().columns), sep="\n")
    return Exit.OK


def _log_in(cluster: LocalCluster, arguments: argparse.Namespace) -> str:
    """Return a token for ``--user``, or "". All members get the same, because each login adds an entry."""
    login = credentials(arguments)
    if login is None:
        return ""
    members = cluster.require_running(serving_first(cluster.layout))
    client = SyncClient([members[0].client_url], COMMAND_TIMEOUT_SECONDS, tls=members[0].tls)
    session = Credentials(login, None)
    with session.logging_in() as request:
        session.token = str(client.post_json(AUTHENTICATE, request)["token"])
    return session.token or ""


def _error(layout: Layout, logs: Sequence[MemberLog]) -> RaftKvError:
    for log in logs:
        if log.problem not in (NOT_RUNNING, PAUSED, NO_ANSWER, CATCHING_UP):
            return RaftKvError(f"{log.name}: {log.problem}")
    problems = "; ".join(f"{log.name}: {log.problem}" for log in logs)
    reason = advice.for_stopped_cluster(layout) or explain_failure(layout, [log.name for log in logs])
    lines = [problems, *reason.splitlines()]
    if behind := [log.name for log in logs if log.problem == CATCHING_UP]:
        lines.append(f"to read the log on the disk of {behind[0]}: {command_hint(f'wal dump {behind[0]}')}")
    return LogUnavailable("\n  ".join(lines))


def _as_json(logs: Sequence[MemberLog], indexes: range) -> dict[str, Any]:
    leader = leader_of(logs)
    members = [
        {
            **vars(log),
            "differs_from_index": log.first_difference(leader) if leader else None,
            "entries": [log.entries[index] for index in sorted(log.entries) if index in indexes],
        }
        for log in logs
    ]
    return {"leader": leader.name if leader else "", "members": members}

"""Test of whether a member's client port belongs to that member, and not to another program.

The cluster id cannot decide this. A restore changes it, a copy of the directory shares it, and a write must
not be sent before the answer is known. The lock on the member's WAL can: only a process that runs on this
very data directory holds it, from before it listens until after it has stopped listening.

Every client command imports this module, so the rare cases import what they need late.
"""

import json
import os
from pathlib import Path

from raftkv.client import SyncClient
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.layout import Layout, MemberPlace
from raftkv.platform import files, may_be_own_process
lazy from raftkv.lab.cluster.ports import is_listening
lazy from raftkv.platform.processes import port_holder

_ANSWER_SECONDS = 2.0
"""Seconds after which a server that is asked for its command line counts as another program."""

_WAL_LOCKS = ("member/wal/lock", "member/raftkv/member/wal/lock")
"""Paths in a data directory. The second applies if the import of etcdutl's files could not be finished."""


def serving_pid(layout: Layout, member: MemberPlace) -> int | None:
    """Return the pid of the process that serves the member's data on its client port, whoever started it."""
    for path in (layout.data(member) / name for name in _WAL_LOCKS):
        try:
            pid = int(path.read_bytes())
        except OSError, ValueError:
            continue
        if _is_served_by(layout, member, pid, path):
            return pid
    return None


def is_data_in_use(layout: Layout, member: MemberPlace) -> bool:
    """Return whether any process runs on the member's data directory, on whichever port or host."""
    return any(is_locked(layout.data(member) / name) for name in _WAL_LOCKS)


def is_locked(path: Path) -> bool:
    """Return whether a member holds the lock on a WAL lock file."""
    try:
        descriptor = files.open_file(path, os.O_RDONLY | files.NO_FOLLOW)
    except OSError:
        return False
    try:
        # The lock is shared, so that two commands do not take each other for a member.
        return not files.try_lock(descriptor, shared=True)
    finally:
        os.close(descriptor)


def _is_served_by(layout: Layout, member: MemberPlace, pid: int, lock: Path) -> bool:
    """Return whether the process that last held ``lock`` still holds it, and has the member's client port.

    To test the lock is to take it briefly, which would stop a member that is just starting. So that happens
    only if the process exists or the port is open.
    """
    command = _recorded_command(layout, member, pid)
    if may_be_own_process(pid):
        return is_locked(lock) and (member.client_url in command or _listens(pid, member.client_port))
    # The process has ended, or runs in another container or on another host that shares the directory.
    return is_listening(member.client_port) and is_locked(lock) and _reports_token(layout, member)


def _recorded_command(layout: Layout, member: MemberPlace, pid: int) -> list[str]:
    """Return the command line of a process if ``up`` or ``restart`` has started it, or else nothing."""
    try:
        record = json.loads(layout.process_file(member).read_bytes())
        return list(record["command"]) if record["pid"] == pid else []
    except OSError, ValueError, KeyError, TypeError:
        return []


def _reports_token(layout: Layout, member: MemberPlace) -> bool:
    """Return whether the server on the member's port has this cluster's token on its command line."""
    try:
        variables = SyncClient([member.client_url], _ANSWER_SECONDS, tls=member.tls).get_json("/debug/vars")
    except RaftKvError:
        return False
    return layout.token in str(variables.get("cmdline"))


_listeners: set[tuple[int, int]] = set()
"""The pids and ports that ``_listens`` has confirmed. It reads all of the system's sockets, which is slow."""


def _listens(pid: int, port: int) -> bool:
    if (pid, port) not in _listeners and port_holder(port, [pid]) == pid:
        _listeners.add((pid, port))
    return (pid, port) in _listeners

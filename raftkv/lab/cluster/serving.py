"""Test of whether a member's client port belongs to that member, and not to another program.

The cluster id cannot decide this. A restore changes it, a copy of the directory shares it, and a write must
not be sent before the answer is known. The lock on the member's WAL can: only a process that runs on this
very data directory holds it, from before it listens until after it has stopped listening.

Every client command imports this module, so it imports psutil only for a member that was started by hand.
"""

import json
import os
from pathlib import Path

from raftkv.lab.cluster.layout import Layout, MemberPlace
from raftkv.platform import files, may_be_own_process

_WAL_LOCKS = ("member/wal/lock", "member/raftkv/member/wal/lock")
"""Paths in a data directory. The second applies if the import of etcdutl's files could not be finished."""


def serving_pid(layout: Layout, member: MemberPlace) -> int | None:
    """Return the pid of the process that serves the member's data on its client port, whoever started it."""
    for path in (layout.data(member) / name for name in _WAL_LOCKS):
        try:
            pid = int(path.read_bytes())
        except (OSError, ValueError):
            continue
        # The pid comes first: to test the lock is to take it briefly, which a starting member could notice.
        is_running = may_be_own_process(pid) and is_locked(path)
        if is_running and (_was_started_for(layout, member, pid) or _listens(pid, member.client_port)):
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


def _was_started_for(layout: Layout, member: MemberPlace, pid: int) -> bool:
    """Return whether ``up`` or ``restart`` started this process, with the member's client URL."""
    try:
        record = json.loads(layout.process_file(member).read_bytes())
        return record["pid"] == pid and member.client_url in record["command"]
    except (OSError, ValueError, KeyError, TypeError):
        return False


_listeners: set[tuple[int, int]] = set()
"""The pids and ports that ``_listens`` has confirmed. It reads all of the system's sockets, which is slow."""


def _listens(pid: int, port: int) -> bool:
    from raftkv.platform.processes import port_holder

    if (pid, port) not in _listeners and port_holder(port, [pid]) == pid:
        _listeners.add((pid, port))
    return (pid, port) in _listeners

"""``raftkv lock`` and ``raftkv elect``: hold a lock or leadership until a command exits or Ctrl-C."""

import argparse
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from raftkv.cli.endpoints import connect
from raftkv.cli.exits import Exit
from raftkv.cli.kv.forms import show_next
from raftkv.cli.kv.key_answers import Pairs
from raftkv.cli.kv.pairs import packed, revision_of, unpacked
from raftkv.cli.kv.session import Session, hold
from raftkv.client import SyncClient
from raftkv.client.sync_watch import lasting
from raftkv.errors import ConfigError, RaftKvError

ELECTION_TTL = 60
"""TTL of a candidate's lease, as in etcdctl. Another candidate can lead this long after this one dies."""


class Lost(RaftKvError):
    """The lease ended while the lock or leadership was held, so another client may now hold it."""


def lock(arguments: argparse.Namespace) -> int:
    """Acquire a lock, then run a command under it or hold it until Ctrl-C."""
    client, ended = connect(arguments), threading.Event()
    running: list[subprocess.Popen[bytes]] = []

    def lost() -> None:
        ended.set()
        for process in running:
            _terminate(process)  # the lock no longer protects it

    def use(session: Session, answer: dict[str, Any]) -> int:
        if not arguments.program:
            return _hold(client, answer["key"], ended, arguments)
        told = {
            "ETCD_LOCK_KEY": os.fsdecode(unpacked(answer["key"])),
            "ETCD_LOCK_REV": str(revision_of(answer)),
        }
        if session.is_lost:
            raise Lost(f"the lock {arguments.name} was lost before {arguments.program[0]} was started")
        # On a terminal the command must stay in the foreground process group to read input and get Ctrl-C.
        group = None if sys.stdin.isatty() else 0
        with subprocess.Popen(arguments.program, env={**os.environ, **told}, process_group=group) as process:
            running.append(process)
            if ended.is_set():
                _terminate(process)
            try:
                code = process.wait()
            except KeyboardInterrupt:  # the command must not outlive the lock
                _terminate(process)
                process.wait()
                raise
        if session.is_lost:
            raise Lost(f"the lock {arguments.name} was lost, so {arguments.program[0]} was terminated")
        return code if code >= 0 else 128 - code

    def ask(lease: int) -> dict[str, Any]:
        return client.wait("/v3/lock/lock", {"name": packed(os.fsencode(arguments.name)), "lease": lease})

    return hold(arguments, arguments.ttl, ask, use, lost)


def _terminate(process: "subprocess.Popen[bytes]") -> None:
    """Send SIGTERM to a process, or to its whole process group if it is the group leader."""
    with suppress(ProcessLookupError):
        if os.getpgid(process.pid) == process.pid:
            os.killpg(process.pid, signal.SIGTERM)
        else:
            process.terminate()


def elect(arguments: argparse.Namespace) -> int:
    """Campaign and stay leader until Ctrl-C, or with --listen print each successive leader."""
    if arguments.listen == (arguments.proposal is not None):
        raise ConfigError("use elect NAME PROPOSAL to campaign, or elect --listen NAME to observe")
    client, ended = connect(arguments), threading.Event()
    name = packed(os.fsencode(arguments.name))
    if arguments.listen:
        return _observe(client, name, arguments)

    def use(session: Session, answer: dict[str, Any]) -> int:
        return _hold(client, answer["leader"]["key"], ended, arguments)

    def ask(lease: int) -> dict[str, Any]:
        value = packed(os.fsencode(arguments.proposal))
        return client.wait("/v3/election/campaign", {"name": name, "lease": lease, "value": value})

    return hold(arguments, ELECTION_TTL, ask, use, ended.set)


def _hold(client: SyncClient, key: str, lost: threading.Event, arguments: argparse.Namespace) -> int:
    """Print the key that represents ownership, then wait for Ctrl-C. Raises Lost if the lease ends first."""
    answer = client.read("/v3/kv/range", {"key": key})
    try:
        show_next(Pairs(answer, arguments), arguments)
        lost.wait()
    except KeyboardInterrupt:
        return Exit.OK
    raise Lost(f"{arguments.name} was lost: the lease could not be renewed in time, or was revoked")


def _observe(client: SyncClient, name: str, arguments: argparse.Namespace) -> int:
    """Print the current leader and each later one.

    The stream is silent while there is no leader, so a read first confirms that the cluster is reachable.
    """
    client.read("/v3/kv/range", {"key": name})

    def begin() -> Iterator[dict[str, Any]]:
        return client.stream("/v3/election/observe", {"name": name}, begins=False)

    for answer in lasting(begin, time.sleep, begun=True):
        show_next(Pairs({**answer, "kvs": [answer["kv"]], "count": 1}, arguments), arguments)
    return Exit.OK

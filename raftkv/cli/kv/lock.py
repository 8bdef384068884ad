"""``raftkv lock`` and ``raftkv elect``: hold a lock or leadership until a command exits or Ctrl-C."""

import argparse
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import TracebackType
from typing import Any, Self

from raftkv.cli.connection import connect
from raftkv.cli.encoding import packed, revision_of, unpacked
from raftkv.cli.exits import Exit
from raftkv.cli.kv.leases import RENEWALS
from raftkv.cli.kv.printers import Pairs
from raftkv.cli.output import show_next
from raftkv.client import OutcomeUnknown, SyncClient
from raftkv.client.rules import backoff, is_passing
from raftkv.client.sync_watch import lasting
from raftkv.errors import ConfigError, RaftKvError

ELECTION_TTL = 60
"""TTL of a candidate's lease, as in etcdctl. Another candidate can lead this long after this one dies."""


class Lost(RaftKvError):
    """The lease ended while the lock or leadership was held, so another client may now hold it."""


class Session:
    """Context manager for a lease that is renewed in the background and revoked on exit.

    Revoking it releases the lock or leadership. If renewal fails, ``lost`` is called once, from another
    thread, before the lease can have expired by the local clock.
    """

    def __init__(self, arguments: argparse.Namespace, ttl: int, lost: Callable[[], object]) -> None:
        self._arguments = arguments
        self._ttl = ttl
        self._lost = lost
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._renew, daemon=True)
        self._deadline = 0.0
        self.lease = 0
        self.is_lost = False

    def __enter__(self) -> Self:
        asked = time.monotonic()
        answer = connect(self._arguments).write("/v3/lease/grant", {"TTL": self._ttl})
        self.lease, self._ttl = int(answer["ID"]), int(answer["TTL"])
        self._deadline = asked + self._ttl
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._over.set()
        try:
            connect(self._arguments).write("/v3/lease/revoke", {"ID": self.lease})
        except RaftKvError:
            return  # the lease will expire

    def _renew(self) -> None:
        """Renew the lease until the session ends or the lease can no longer be assumed valid."""
        patience, pause = self._ttl / RENEWALS / 2, self._ttl / RENEWALS
        client = connect(self._arguments, seconds=patience)
        while not self._over.wait(pause):
            asked = time.monotonic()
            try:
                answer = next(client.stream("/v3/lease/keepalive", {"ID": self.lease}), {})
            except RaftKvError:
                pause = patience / 10
                if time.monotonic() + pause + patience < self._deadline:
                    continue
                answer = {}
            if not int(answer.get("TTL", 0)):
                self.is_lost = True
                self._lost()
                return
            self._deadline, pause = asked + self._ttl, self._ttl / RENEWALS


def hold(
    arguments: argparse.Namespace,
    ttl: int,
    ask: Callable[[int], dict[str, Any]],
    use: Callable[[Session, dict[str, Any]], int],
    lost: Callable[[], object],
) -> int:
    """Acquire a lock or leadership under a new session, and return the result of ``use``.

    ``ask`` sends the blocking request with a lease ID. If the member that serves it fails, the outcome is
    unknown. The lease is then revoked, so that the attempt can have no effect, and the next attempt uses a
    new lease.
    """
    failures = 0
    while True:
        with Session(arguments, ttl, lost) as session:
            try:
                answer = ask(session.lease)
            except OutcomeUnknown as error:
                if not isinstance(error.__cause__, RaftKvError) or not is_passing(error.__cause__):
                    raise
            else:
                return use(session, answer)
        time.sleep(backoff(failures))  # give the other members time to elect a leader
        failures += 1


# ---------------------------------------------------------------- subcommands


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

"""``raftkv lock`` and ``raftkv elect``: hold a lock or leadership until a command exits or Ctrl-C."""

import argparse
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Any, Self

from raftkv.cli.connection import connect
from raftkv.cli.encoding import from_base64, revision_of, to_base64
from raftkv.cli.exits import Exit
from raftkv.cli.kv.leases import RENEWALS_PER_TTL
from raftkv.cli.kv.printers import RangePrinter
from raftkv.cli.output import print_streamed
from raftkv.client import OutcomeUnknown, SyncClient
from raftkv.client.retry import backoff, is_transient
from raftkv.client.sync import reconnecting
from raftkv.errors import ConfigError, RaftKvError
from raftkv.platform import signals
from raftkv.platform.processes import OWN_GROUP, Process, ProcessTree

ELECTION_TTL_SECONDS = 60
"""TTL of a candidate's lease, as in etcdctl. Another candidate can lead this long after this one dies."""


class OwnershipLost(RaftKvError):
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
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._renew, daemon=True)
        self._deadline = 0.0
        self.lease = 0
        self.is_lost = False

    def __enter__(self) -> Self:
        sent_at = time.monotonic()
        response = connect(self._arguments).write("/v3/lease/grant", {"TTL": self._ttl})
        self.lease, self._ttl = int(response["ID"]), int(response["TTL"])
        self._deadline = sent_at + self._ttl
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._closed.set()
        try:
            connect(self._arguments).write("/v3/lease/revoke", {"ID": self.lease})
        except RaftKvError:
            return  # the lease will expire

    def _renew(self) -> None:
        """Renew the lease until the session ends or the lease can no longer be assumed valid."""
        timeout, pause = self._ttl / RENEWALS_PER_TTL / 2, self._ttl / RENEWALS_PER_TTL
        client = connect(self._arguments, seconds=timeout)
        while not self._closed.wait(pause):
            sent_at = time.monotonic()
            try:
                response = next(client.stream("/v3/lease/keepalive", {"ID": self.lease}), {})
            except RaftKvError:
                pause = timeout / 10
                if time.monotonic() + pause + timeout < self._deadline:
                    continue
                response = {}
            if not int(response.get("TTL", 0)):
                self.is_lost = True
                self._lost()
                return
            self._deadline, pause = sent_at + self._ttl, self._ttl / RENEWALS_PER_TTL


def acquire_and_use(
    arguments: argparse.Namespace,
    ttl: int,
    acquire: Callable[[int], dict[str, Any]],
    use: Callable[[Session, dict[str, Any]], int],
    lost: Callable[[], object],
) -> int:
    """Acquire a lock or leadership under a new session, and return the result of ``use``.

    ``acquire`` sends the blocking request with a lease ID. If the member that serves it fails, the outcome is
    unknown. The lease is then revoked, so that the attempt can have no effect, and the next attempt uses a
    new lease.
    """
    failures = 0
    while True:
        with Session(arguments, ttl, lost) as session:
            try:
                response = acquire(session.lease)
            except OutcomeUnknown as error:
                if not isinstance(error.__cause__, RaftKvError) or not is_transient(error.__cause__):
                    raise
            else:
                return use(session, response)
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

    def use(session: Session, response: dict[str, Any]) -> int:
        if not arguments.program:
            return _hold(client, response["key"], ended, arguments)
        variables = {
            "ETCD_LOCK_KEY": os.fsdecode(from_base64(response["key"])),
            "ETCD_LOCK_REV": str(revision_of(response)),
        }
        if session.is_lost:
            raise OwnershipLost(
                f"the lock {arguments.name} was lost before {arguments.program[0]} was started"
            )
        # On a terminal the command must stay in the foreground process group to read input and get Ctrl-C.
        group = {} if sys.stdin.isatty() else OWN_GROUP
        with subprocess.Popen(arguments.program, env={**os.environ, **variables}, **group) as process:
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
            raise OwnershipLost(
                f"the lock {arguments.name} was lost, so {arguments.program[0]} was terminated"
            )
        return code if code >= 0 else 128 - code

    def acquire(lease: int) -> dict[str, Any]:
        return client.wait("/v3/lock/lock", {"name": to_base64(os.fsencode(arguments.name)), "lease": lease})

    return acquire_and_use(arguments, arguments.ttl, acquire, use, lost)


def _terminate(process: "subprocess.Popen[bytes]") -> None:
    """Send SIGTERM to a process, and to all that it has started unless it shares our terminal."""
    if process.returncode is None:
        (Process if sys.stdin.isatty() else ProcessTree).of(process.pid).terminate()


def elect(arguments: argparse.Namespace) -> int:
    """Campaign and stay leader until Ctrl-C, or with --listen print each successive leader."""
    if arguments.listen == (arguments.proposal is not None):
        raise ConfigError("use elect NAME PROPOSAL to campaign, or elect --listen NAME to observe")
    client, ended = connect(arguments), threading.Event()
    name = to_base64(os.fsencode(arguments.name))
    if arguments.listen:
        return _observe(client, name, arguments)

    def use(session: Session, response: dict[str, Any]) -> int:
        return _hold(client, response["leader"]["key"], ended, arguments)

    def acquire(lease: int) -> dict[str, Any]:
        value = to_base64(os.fsencode(arguments.proposal))
        return client.wait("/v3/election/campaign", {"name": name, "lease": lease, "value": value})

    return acquire_and_use(arguments, ELECTION_TTL_SECONDS, acquire, use, ended.set)


def _hold(client: SyncClient, key: str, lost: threading.Event, arguments: argparse.Namespace) -> int:
    """Print the key that represents ownership, then wait for Ctrl-C. Raises Lost if the lease ends first."""
    response = client.read("/v3/kv/range", {"key": key})
    try:
        print_streamed(RangePrinter(response, arguments), arguments)
        signals.wait(lost.wait)
    except KeyboardInterrupt:
        return Exit.OK
    raise OwnershipLost(f"{arguments.name} was lost: the lease could not be renewed in time, or was revoked")


def _observe(client: SyncClient, name: str, arguments: argparse.Namespace) -> int:
    """Print the current leader and each later one.

    The stream is silent while there is no leader, so a read first confirms that the cluster is reachable.
    """
    client.read("/v3/kv/range", {"key": name})

    def begin() -> Iterator[dict[str, Any]]:
        return client.stream("/v3/election/observe", {"name": name}, begins=False)

    for response in reconnecting(begin, time.sleep, begun=True):
        print_streamed(RangePrinter({**response, "kvs": [response["kv"]], "count": 1}, arguments), arguments)
    return Exit.OK

"""``raftkv lock`` and ``raftkv elect``: hold a lock or leadership until a command exits or Ctrl-C."""

import argparse
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from raftkv.cli.connection import connect
from raftkv.cli.encoding import from_base64, revision_of, to_base64
from raftkv.cli.exits import Exit
from raftkv.cli.kv.printers import RangePrinter
from raftkv.cli.output import print_streamed
from raftkv.client import SyncClient
from raftkv.client.keys import shown
from raftkv.client.position import LeaderPosition
from raftkv.client.sync_streams import Session, follow
from raftkv.client.tenure import Contender
from raftkv.errors import ConfigError, RaftKvError
from raftkv.platform import signals
from raftkv.platform.processes import OWN_GROUP, Process, ProcessTree

ELECTION_TTL_SECONDS = 60
"""TTL of a candidate's lease, as in etcdctl. Another candidate can lead this long after this one dies."""


class OwnershipLost(RaftKvError):
    """The lease or the key ended while the lock or leadership was held, so another client may now hold it."""


@contextmanager
def _acquired(
    client: SyncClient, what: str, ttl: int, path: str, request: dict[str, Any]
) -> Iterator[tuple[Session, dict[str, Any]]]:
    """Hold a lock or leadership in a block, which gets its session and the response to ``request``.

    If no member grants the first lease, the endpoints are probably wrong, and that error is raised. After
    that, this waits through any outage.
    """
    contender = Contender(f"acquiring {what}")
    session = None
    while True:
        is_held = False
        try:
            with Session(client, ttl) as session:
                contender.outage.end(time.monotonic())
                response = client.wait(path, {**request, "lease": session.lease})
                key = response["leader"]["key"] if "leader" in response else response["key"]
                session.hold(from_base64(key), revision_of(response))
                is_held = True
                yield session, response
                return
        except RaftKvError as error:
            if is_held or session is None:
                raise
            time.sleep(contender.after(error, time.monotonic()))


# ---------------------------------------------------------------- subcommands


def lock(arguments: argparse.Namespace) -> int:
    """Acquire a lock, then run a command under it or hold it until Ctrl-C."""
    client = connect(arguments)
    name = os.fsencode(arguments.name)
    request = {"name": to_base64(name)}
    with _acquired(client, f"the lock {shown(name)}", arguments.ttl, "/v3/lock/lock", request) as held:
        session, response = held
        if not arguments.program:
            return _hold(client, response["key"], session, arguments)
        return _run_program(session, response, arguments)


def _run_program(session: Session, response: dict[str, Any], arguments: argparse.Namespace) -> int:
    """Run the command, and terminate it if the lock is lost. Return its exit status."""
    variables = {
        "ETCD_LOCK_KEY": os.fsdecode(from_base64(response["key"])),
        "ETCD_LOCK_REV": str(revision_of(response)),
    }
    lost, program = f"the lock {arguments.name} was lost", arguments.program[0]
    if session.loss:
        raise OwnershipLost(f"{lost} before {program} was started: {session.loss}")

    def terminate_at_loss() -> None:
        session.ended.wait()
        _terminate(process)

    # On a terminal the command must stay in the foreground process group to read input and get Ctrl-C.
    group = {} if sys.stdin.isatty() else OWN_GROUP
    with subprocess.Popen(arguments.program, env={**os.environ, **variables}, **group) as process:
        try:
            threading.Thread(target=terminate_at_loss, daemon=True).start()
            code = process.wait()
        except KeyboardInterrupt:  # the command must not outlive the lock
            _terminate(process)
            process.wait()
            raise
    if session.loss:
        raise OwnershipLost(f"{lost}, so {program} was terminated: {session.loss}")
    return code if code >= 0 else 128 - code  # as in a shell: 128 plus the number of the signal


def _terminate(process: subprocess.Popen[bytes]) -> None:
    """Send SIGTERM to a process, and to all that it has started unless it shares our terminal."""
    if process.returncode is not None:
        return
    if sys.stdin.isatty():
        Process.of(process.pid).terminate()
    else:
        ProcessTree.of(process.pid).terminate()


def elect(arguments: argparse.Namespace) -> int:
    """Campaign and stay leader until Ctrl-C, or with --listen print each successive leader."""
    if arguments.listen == (arguments.proposal is not None):
        raise ConfigError("use elect NAME PROPOSAL to campaign, or elect --listen NAME to observe")
    client = connect(arguments)
    name = os.fsencode(arguments.name)
    if arguments.listen:
        for reply, leaders in follow(client, LeaderPosition(name), time.sleep):
            if leaders:
                print_streamed(
                    RangePrinter({**reply, "kvs": [reply["kv"]], "count": 1}, arguments), arguments
                )
        return Exit.OK
    what = f"the leadership of {shown(name)}"
    request = {"name": to_base64(name), "value": to_base64(os.fsencode(arguments.proposal))}
    with _acquired(client, what, ELECTION_TTL_SECONDS, "/v3/election/campaign", request) as held:
        session, response = held
        return _hold(client, response["leader"]["key"], session, arguments)


def _hold(client: SyncClient, key: str, session: Session, arguments: argparse.Namespace) -> int:
    """Print the key that represents ownership, then wait for Ctrl-C. Raises OwnershipLost at a loss."""
    response = client.read("/v3/kv/range", {"key": key})
    try:
        print_streamed(RangePrinter(response, arguments), arguments)
        signals.wait(session.ended.wait)
    except KeyboardInterrupt:
        return Exit.OK
    raise OwnershipLost(f"{arguments.name} was lost: {session.loss}")

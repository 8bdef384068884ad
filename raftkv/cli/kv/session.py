import argparse
import threading
import time
from collections.abc import Callable
from types import TracebackType
from typing import Any, Self

from raftkv.cli.endpoints import connect
from raftkv.cli.kv.leases import RENEWALS
from raftkv.client import OutcomeUnknown
from raftkv.client.rules import backoff, is_passing
from raftkv.errors import RaftKvError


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

"""A lease that is kept alive in the background, for what is held only as long as its holder lives."""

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
    """A lease inside ``with``; it is ended with the block, and with it what was held.

    ``lost``: called once, from another thread, before the lease may be over by this clock.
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
            return  # it runs out by itself

    def _renew(self) -> None:
        """Renew the lease until the block ends, or until nobody can say that it still lasts."""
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
    """Wait until a lock or the lead of an election is had; return what ``use`` makes of it.

    ``ask`` asks for it with a lease's id. When the member that waits on this client's behalf is gone, nobody
    knows what becomes of the attempt. So its lease is ended, whereupon it can do nothing any more, and the
    next attempt has a lease of its own.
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
        time.sleep(backoff(failures))  # for the others to elect a leader
        failures += 1

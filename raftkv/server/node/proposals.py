"""What this member's clients ask to be replicated: to whichever leader there is, until it is applied."""

import asyncio
from collections.abc import Callable
from typing import Any

from raftkv.errors import LeaderMoving, NoLeader, NoSpace, RequestTimedOut, TooManyRequests, TooManyWrites
from raftkv.raft import Consensus
from raftkv.server.node.waiters import Waiter, Waiters
from raftkv.server.runtime.metrics import Metrics
from raftkv.server.state.auth.store import Principal
from raftkv.server.state.commands import Command, encode_command
from raftkv.server.storage.wal import Wal

ENOUGH = 16
"""Proposals that do not wait for more before they are written and sent together."""


class Proposals:
    """Gives proposals to the core, and again where they may be lost; the request id lets each apply once.

    ``most`` may be under way, and their data may take ``most_bytes``. ``patience``: seconds after which one
    that was sent to another member is sent once more.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: Consensus,
        wal: Wal,
        waiters: Waiters,
        metrics: Metrics,
        *,
        most: int,
        most_bytes: int,
        patience: float,
        wake: Callable[[], None],
    ) -> None:
        self._loop = loop
        self._core = core
        self._wal = wal
        self._waiters = waiters
        self._metrics = metrics
        self._most = most
        self._most_bytes = most_bytes
        self._patience = patience
        self._wake = wake
        self.fresh = 0
        """How many were given since the last ``gather``."""

    def check_room(self) -> None:
        """Raise TooManyRequests or NoSpace while no more can be taken."""
        if len(self._waiters) >= self._most:
            raise TooManyWrites(f"{self._most} proposals are waiting")
        if self._waiters.waiting_bytes > self._most_bytes:
            raise TooManyRequests(f"{self._waiters.waiting_bytes} bytes of proposals are waiting")
        if not self._wal.has_space:
            raise NoSpace("no room for more log on this member's disk; nothing was written")

    async def propose(self, request: Any, principal: Principal) -> Any:
        """Replicate a request and return the state machine's response; raises what ``Node.propose`` does.

        An ``OpenTxn`` is the caller's to close.
        """
        request_id = self._waiters.next_id()
        data = encode_command(request_id, request, principal)
        waiter = self._waiters.open(request_id, data, Command(request_id, principal, request))
        try:
            self.give(waiter)
            return await waiter.future
        except asyncio.CancelledError:
            waiter.give_up()
            raise
        except RequestTimedOut:
            self._metrics.failed_proposals += 1
            raise
        finally:
            self._waiters.close(waiter)
            # An exception in its future holds this frame: without this the data stays until a collection.
            del waiter

    async def gather(self) -> None:
        """Wait while each turn of the event loop brings more proposals: a batch costs far more than an entry.

        Clients that were answered together ask again together, a few microseconds apart. One alone does not
        wait.
        """
        seen = 0
        while len(self._waiters) > 1 and seen < self.fresh < ENOUGH:
            seen = self.fresh
            await asyncio.sleep(0)
        self.fresh = 0

    def give(self, waiter: Waiter) -> None:
        """Give a proposal to the core; without a leader it waits for the next one."""
        self.fresh += 1
        try:
            waiter.asked_at = self._loop.time()
            self._core.propose(waiter.data)
            waiter.proposed = True
        except (NoLeader, LeaderMoving):
            waiter.proposed = False  # given when there is a leader, by who notices that or by the clock
        self._wake()

    def give_all_again(self) -> None:
        """Give again what a leader that is gone, or a broken link, may have lost."""
        for waiter in self._waiters:
            if waiter.data:
                self._give_again(waiter)

    def give_late_ones_again(self, *, leads: bool) -> None:
        """Give again what no leader took yet, and what was sent to another member long ago without an answer.

        It may be lost on a link that did not break. ``leads``: this member is the leader by itself.
        """
        lost_before = 0.0 if leads else self._loop.time() - self._patience
        for waiter in self._waiters:
            if waiter.data and (not waiter.proposed or waiter.asked_at < lost_before):
                self._give_again(waiter)

    def _give_again(self, waiter: Waiter) -> None:
        try:
            self.give(waiter)
        except TooManyRequests:
            waiter.proposed = False  # tried again by the clock

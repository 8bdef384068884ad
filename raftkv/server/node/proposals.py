"""Client proposals, from submission until their entry is applied.

``Proposals.propose`` gives a request an id, encodes it and passes it to the core, which appends it (on the
leader) or forwards it (on a follower). The caller then waits on a ``Waiter``. When the Ready loop applies the
entry, ``Waiters.resolve`` wakes the caller with the result.

Raft may lose a proposal: the leader crashes, or a forwarded message is dropped. So a proposal is submitted
again whenever that may have happened. The state machine uses the request id to apply it at most once (thesis
§6.3). A timeout means that the outcome is unknown, never that the request failed.
"""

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
"""Number of proposals at which a batch is written and sent without waiting for more."""


class Proposals:
    """Submits proposals to the core, and resubmits those that may have been lost.

    New proposals are rejected while ``max_pending`` are in flight or their data exceeds ``max_bytes``. A
    proposal that was forwarded to the leader is resubmitted after ``retry_seconds`` without a result.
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
        """Number of proposals submitted since the last ``wait_for_batch``."""

    def check_room(self) -> None:
        """Raise TooManyRequests if too many proposals are in flight, or NoSpace if the disk is full."""
        if len(self._waiters) >= self._most:
            raise TooManyWrites(f"{self._most} proposals are already in flight")
        if self._waiters.waiting_bytes > self._most_bytes:
            raise TooManyRequests(f"{self._waiters.waiting_bytes} bytes of proposals are already in flight")
        if not self._wal.has_space:
            raise NoSpace("no space for the WAL on this member's disk; nothing was written")

    async def propose(self, request: Any, principal: Principal) -> Any:
        """Replicate a request and return the state machine's response. Raises as ``Node.propose`` does.

        If the response is an ``OpenTxn``, the caller must close it.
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
            # An exception in the future refers to this frame. Break the cycle, so that the data is freed now.
            del waiter

    async def gather(self) -> None:
        """Yield to the event loop for as long as each iteration brings more proposals.

        This is an optimization: a batch costs an fsync and a message per follower, however few entries it
        has. Clients that got their responses together send their next requests microseconds apart. A single
        client never waits here.
        """
        seen = 0
        while len(self._waiters) > 1 and seen < self.fresh < ENOUGH:
            seen = self.fresh
            await asyncio.sleep(0)
        self.fresh = 0

    def give(self, waiter: Waiter) -> None:
        """Pass a proposal to the core. If there is no leader, it stays pending until there is one."""
        self.fresh += 1
        try:
            waiter.asked_at = self._loop.time()
            self._core.propose(waiter.data)
            waiter.proposed = True
        except (NoLeader, LeaderMoving):
            waiter.proposed = False  # resubmitted at the next leader change or tick
        self._wake()

    def give_all_again(self) -> None:
        """Resubmit all pending proposals, which a leader change or a broken connection may have lost."""
        for waiter in self._waiters:
            if waiter.data:
                self._give_again(waiter)

    def give_late_ones_again(self, *, leads: bool) -> None:
        """Resubmit proposals that no leader has accepted, and forwarded ones older than ``retry_seconds``.

        A forwarded proposal can be lost without the connection breaking. The leader forwards nothing.
        """
        lost_before = 0.0 if leads else self._loop.time() - self._patience
        for waiter in self._waiters:
            if waiter.data and (not waiter.proposed or waiter.asked_at < lost_before):
                self._give_again(waiter)

    def _give_again(self, waiter: Waiter) -> None:
        try:
            self.give(waiter)
        except TooManyRequests:
            waiter.proposed = False  # the next tick retries it

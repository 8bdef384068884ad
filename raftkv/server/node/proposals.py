"""Client proposals, from submission until their entry is applied.

``Proposals.propose`` gives a request an id, encodes it and passes it to the core, which appends it (on the
leader) or forwards it (on a follower). The caller then waits on a ``Waiter``. When the Ready loop applies the
entry, ``Waiters.resolve`` wakes the caller with the result.

Raft may lose a proposal: the leader crashes, or a forwarded message is dropped. So a proposal is submitted
again whenever that may have happened: ``Node`` decides when. The state machine uses the request id to apply
it at most once (thesis §6.3). A timeout means that the outcome is unknown, never that the request failed.
"""

import asyncio
from collections.abc import Iterator
from typing import Any

from raftkv.errors import (
    LeaderMoving,
    NodeStopped,
    NoLeader,
    NoSpace,
    RequestTimedOut,
    TooManyRequests,
    TooManyWrites,
)
from raftkv.server.node.context import NodeContext
from raftkv.server.state.auth.store import Principal
from raftkv.server.state.commands import Command, RequestId, encode_command
from raftkv.server.state.machine import Applied
from raftkv.server.state.mvcc.txn import OpenTxn


class Proposals:
    """Submits proposals to the core, and resubmits those that may have been lost.

    New proposals are rejected while ``max_pending_writes`` are in flight or their data exceeds
    ``max_uncommitted_bytes``. A proposal that was forwarded to the leader is resubmitted after
    ``retry_seconds`` without a result.
    """

    def __init__(self, context: NodeContext, waiters: Waiters, *, retry_seconds: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._core = context.core
        self._wal = context.wal
        self._waiters = waiters
        self._metrics = context.metrics
        self._max_pending = context.config.max_pending_writes
        self._max_bytes = context.config.max_uncommitted_bytes
        self._retry_seconds = retry_seconds
        self._wake = context.wake.set
        self.unbatched = 0
        """Number of proposals submitted since the Ready loop last woke up."""

    @property
    def in_flight(self) -> int:
        """Number of proposals that wait for their result."""
        return len(self._waiters)

    def check_capacity(self) -> None:
        """Raise TooManyRequests if too many proposals are in flight, or NoSpace if the disk is full."""
        if len(self._waiters) >= self._max_pending:
            raise TooManyWrites(f"{self._max_pending} proposals are already in flight")
        if self._waiters.waiting_bytes > self._max_bytes:
            raise TooManyRequests(f"{self._waiters.waiting_bytes} bytes of proposals are already in flight")
        if not self._wal.has_space:
            raise NoSpace("no space for the WAL on this member's disk; nothing was written")

    async def propose(self, request: Any, principal: Principal) -> Any:
        """Replicate a request and return the state machine's response. Raises as ``Node.propose`` does.

        If the response is an ``OpenTxn`` (a txn whose ranges are still to be read), the caller must close it.
        """
        request_id = self._waiters.next_id()
        data = encode_command(request_id, request, principal)
        waiter = self._waiters.open(request_id, data, Command(request_id, principal, request))
        try:
            self.submit(waiter)
            return await waiter.future
        except asyncio.CancelledError:
            waiter.abandon()
            raise
        except RequestTimedOut:
            self._metrics.failed_proposals += 1
            raise
        finally:
            self._waiters.close(waiter)
            # An exception in the future refers to this frame. Break the cycle, so that the data is freed now.
            del waiter

    def submit(self, waiter: Waiter) -> None:
        """Pass a proposal to the core. While there is no leader, or the leader has no room, it is pending."""
        self.unbatched += 1
        try:
            waiter.submitted_at = self._loop.time()
            self._core.propose(waiter.data)
            waiter.proposed = True
        except NoLeader, LeaderMoving, TooManyRequests:
            waiter.proposed = False  # resubmitted at the next leader change or tick
        self._wake()

    def resubmit_all(self) -> None:
        """Resubmit all pending proposals, which a leader change or a broken connection may have lost."""
        for waiter in self._waiters:
            if waiter.data:
                self.submit(waiter)

    def resubmit_stale(self, *, is_leader: bool) -> None:
        """Resubmit proposals that no leader has accepted, and forwarded ones older than ``retry_seconds``.

        A forwarded proposal can be lost without the connection breaking. The leader forwards nothing.
        """
        stale_before = 0.0 if is_leader else self._loop.time() - self._retry_seconds
        for waiter in self._waiters:
            if waiter.data and (not waiter.proposed or waiter.submitted_at < stale_before):
                self.submit(waiter)


class Waiter:
    """One proposal in flight, and the future that receives its result.

    ``proposed`` is False until the core has accepted the proposal. ``submitted_at`` is the event-loop time of
    the last submission. A waiter with empty ``data`` is never resubmitted: that is used for configuration
    changes, which are not deduplicated by request id, and for leader-only commands.
    """

    __slots__ = ("command", "data", "deadline", "future", "proposed", "sequence", "submitted_at")

    def __init__(
        self,
        sequence: int,
        data: bytes,
        command: Command | None,
        deadline: float,
        future: asyncio.Future[Any],
    ) -> None:
        self.sequence = sequence
        self.data = data
        self.command = command
        self.deadline = deadline
        self.future = future
        self.proposed = False
        self.submitted_at = 0.0

    def abandon(self) -> None:
        """Release a result that arrived just as the caller was cancelled."""
        future = self.future
        if future.done() and not future.cancelled() and future.exception() is None:
            response = future.result()
            if isinstance(response, OpenTxn):
                response.close()


class Waiters:
    """The proposals that this member has in flight, oldest first.

    A waiter is found by request id and never by log index, because the entry at an index may be replaced by
    another leader's. All waiters have the same timeout, so the oldest is always the next to expire.
    """

    def __init__(
        self, member_id: int, boot: int, loop: asyncio.AbstractEventLoop, timeout: float, started: int = 0
    ) -> None:
        """``boot`` counts this member's starts, and ``started`` is the time of this one in microseconds.

        Sequence numbers begin at ``started``, because a rolled-back data directory repeats ``boot``.
        """
        self._member_id = member_id
        self._boot = self._first_boot = boot
        self._loop = loop
        self._timeout = timeout
        self._sequence = started
        self._open: dict[int, Waiter] = {}
        self._by_data: dict[int, Waiter] = {}
        self.waiting_bytes = 0

    def __len__(self) -> int:
        return len(self._open)

    def __iter__(self) -> Iterator[Waiter]:
        return iter(list(self._open.values()))

    def next_id(self) -> RequestId:
        """Return a request id that is unique across all members and all their restarts."""
        self._sequence += 1
        return RequestId(self._member_id, self._boot, self._sequence)

    def stay_ahead_of(self, boot: int, sequence: int) -> None:
        """Keep new ids above this member's newest applied id, or they could be dropped as duplicates.

        Only a member whose data directory was rolled back is ever behind.
        """
        if (boot, sequence) > (self._boot, self._sequence):
            self._boot = boot + 1

    def open(self, request_id: RequestId, data: bytes, command: Command | None = None) -> Waiter:
        """Register a waiter for a request. ``data`` is the encoded form of ``command``."""
        deadline = self._loop.time() + self._timeout
        waiter = Waiter(request_id.sequence, data, command, deadline, self._loop.create_future())
        self._open[request_id.sequence] = self._by_data[id(data)] = waiter
        self.waiting_bytes += len(data)
        return waiter

    def close(self, waiter: Waiter) -> None:
        """Unregister a waiter. Its proposal may still be committed and applied."""
        if self._open.pop(waiter.sequence, None) is not None:
            self._by_data.pop(id(waiter.data), None)
            self.waiting_bytes -= len(waiter.data)

    def command_of(self, data: bytes) -> Command | None:
        """Return the decoded command if ``data`` is the very bytes object that was proposed here.

        This is an optimization: a leader need not decode an entry that it encoded itself.
        """
        waiter = self._by_data.get(id(data))  # the waiter keeps the bytes alive, so the id is unique
        return None if waiter is None else waiter.command

    def awaits(self, request_id: RequestId) -> bool:
        """Return whether a caller on this member is waiting for the result of a request."""
        if request_id.member != self._member_id or request_id.boot < self._first_boot:
            return False
        waiter = self._open.get(request_id.sequence)
        return waiter is not None and not waiter.future.done()

    def resolve(self, applied: Applied) -> None:
        """Deliver the result of an applied command to its waiter, if this member still has one."""
        request_id = applied.request_id
        if request_id.member != self._member_id or request_id.boot < self._first_boot:
            return
        waiter = self._open.get(request_id.sequence)
        if waiter is None:
            return
        self.close(waiter)
        if waiter.future.done():
            return
        if applied.duplicate:
            # The id is older than the deduplication window, so an earlier copy may have been applied.
            waiter.future.set_exception(RequestTimedOut("the outcome is no longer known"))
        elif applied.error is not None:
            waiter.future.set_exception(applied.error)
        else:
            waiter.future.set_result(applied.response)

    def expire(self) -> None:
        """Fail the waiters whose deadline has passed with RequestTimedOut. Their outcome is unknown."""
        now = self._loop.time()
        while self._open:
            waiter = next(iter(self._open.values()))
            if waiter.deadline > now:
                return
            self.close(waiter)
            if not waiter.future.done():
                waiter.future.set_exception(RequestTimedOut("the request was not applied in time"))

    def stop(self) -> None:
        """Fail all waiters with NodeStopped."""
        for waiter in self:
            self.close(waiter)
            if not waiter.future.done():
                waiter.future.set_exception(NodeStopped("the member is stopping"))

"""Requests of this member's clients that wait for their own entry to be applied.

A waiter is found by its request id and never by a log index: the entry at an index may turn out to be
another leader's. Deadlines are all equally far away, so the oldest waiter is always the next to expire.
"""

from asyncio import AbstractEventLoop, Future
from collections.abc import Iterator
from typing import Any

from raftkv.errors import NodeStopped, RequestTimedOut
from raftkv.server.state.commands import Command, RequestId
from raftkv.server.state.machine import Applied
from raftkv.server.state.mvcc.txn import OpenTxn


class Waiter:
    """One proposal in flight, and the future that receives its result.

    ``proposed`` is False until the core has accepted the proposal. ``submitted_at`` is the event-loop time of
    the last submission. A waiter with empty ``data`` is never resubmitted: that is used for configuration
    changes, which are not deduplicated by request id, and for leader-only commands.
    """

    __slots__ = ("asked_at", "command", "data", "deadline", "future", "proposed", "sequence")

    def __init__(
        self, sequence: int, data: bytes, command: Command | None, deadline: float, future: "Future[Any]"
    ) -> None:
        self.sequence = sequence
        self.data = data
        self.command = command
        self.deadline = deadline
        self.future = future
        self.proposed = False
        self.asked_at = 0.0

    def give_up(self) -> None:
        """Release a result that arrived just as the caller was cancelled."""
        future = self.future
        if future.done() and not future.cancelled() and future.exception() is None:
            answer = future.result()
            if isinstance(answer, OpenTxn):
                answer.close()


class Waiters:
    """The proposals that this member has in flight, oldest first.

    A waiter is found by request id and never by log index, because the entry at an index may be replaced by
    another leader's. All waiters have the same timeout, so the oldest is always the next to expire.
    """

    def __init__(
        self, member_id: int, boot: int, loop: AbstractEventLoop, timeout: float, started: int = 0
    ) -> None:
        """Start sequence numbers at ``started``, because a rolled-back data directory repeats ``boot``."""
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

"""Linearizable reads with ReadIndex (thesis §6.4).

A member's state machine may be behind, and a leader may have been deposed without knowing it. So before it
serves a read, a member obtains a *read index* from the core: the leader's commit index, confirmed by a round
of heartbeats. Once the member has applied that index, its state includes every write that completed before
the read began.

Reads are batched into rounds. A new read must not join a round in flight, whose index may be older than a
write that has completed since; it is queued for the next one. That starts when the last round is over, or as
a retry if that round gets no reply.

The reply may be lost, or merely slow, so a retry leaves the earlier rounds in flight. A read may use any
index that was requested after it began. So a reply serves its own round and all earlier ones, but never a
later one.
"""

from asyncio import AbstractEventLoop, Future
from collections.abc import Callable
from dataclasses import dataclass

from raftkv.errors import NodeStopped, NoLeader, RequestTimedOut
from raftkv.raft import ReadState

RETRY_TICKS = 5
"""Ticks (heartbeat intervals) after which a round without a read index is retried."""

type _Read = tuple[float, Future[None]]  # its deadline, and the future that it awaits


@dataclass(slots=True)
class _Round:
    """Reads, and the context of the first request after they began. ``index`` is 0 while it is unknown."""

    context: int
    reads: list[_Read]
    index: int = 0


class ReadBarrier:
    """Makes reads wait until this member's state machine is recent enough to serve them."""

    def __init__(
        self,
        loop: AbstractEventLoop,
        boot: int,
        timeout: float,
        request_index: Callable[[int], None],
        wake: Callable[[], None],
        *,
        started: int = 0,
        must_wait: Callable[[], bool] = lambda: False,
    ) -> None:
        """``request_index(context)`` starts a round or raises NoLeader; ``wake()`` wakes the Ready loop.

        A context identifies a round. Contexts are derived from ``boot`` and ``started``, so that a late reply
        to a request from before a restart matches no current round.

        While ``must_wait()`` is true, reads wait for later entries than their read index.
        """
        self._loop = loop
        self._timeout = timeout
        self._request_index = request_index
        self._wake = wake
        self._must_wait = must_wait
        self._context = (boot << 32) + started
        self._age = 0
        self._applied_index = 0
        self._queued: list[_Read] = []
        self._in_flight: list[_Round] = []  # oldest first
        self.slow = 0
        """Number of rounds that got no read index within ``RETRY_TICKS``."""
        self.failed = 0
        """Number of reads that timed out."""

    async def wait(self) -> None:
        """Wait until a linearizable read that starts now may be served.

        Raises RequestTimedOut, NodeStopped.
        """
        future: Future[None] = self._loop.create_future()
        if not self._queued:
            self._wake()
        self._queued.append((self._loop.time() + self._timeout, future))
        await future

    def start_round(self) -> None:
        """Start a round if reads are queued and no round is in flight."""
        if self._queued and not self._in_flight:
            self._send_round()

    def advance(self) -> None:
        """Start a round, or end one: ``must_wait`` can become false although no entry was applied."""
        self.release(self._applied_index)
        self.start_round()

    def retry_round(self) -> None:
        """Ask again under a new context, unless all rounds in flight have their read index."""
        if self._awaits_index():
            self._send_round()

    def set_read_index(self, state: ReadState, applied_index: int) -> None:
        """Give a read index from the core to the reads that began before it was requested."""
        for round_ in self._in_flight:
            if not round_.index and round_.context <= state.context <= self._context:
                round_.index = state.index
        self.release(applied_index)

    def release(self, applied_index: int) -> None:
        """Wake the reads in flight whose read index has been applied, and start the next round."""
        self._applied_index = applied_index
        while self._in_flight and 0 < self._in_flight[0].index <= applied_index and not self._must_wait():
            for _, future in self._in_flight.pop(0).reads:
                if not future.done():
                    future.set_result(None)
            self.start_round()

    def tick(self) -> None:
        """Fail reads that have timed out, and retry a round that got no read index."""
        for round_ in self._in_flight:
            round_.reads = self._drop_expired(round_.reads)
        self._in_flight = [round_ for round_ in self._in_flight if round_.reads]
        self._queued = self._drop_expired(self._queued)
        self._age += 1
        if self._age >= RETRY_TICKS and self._awaits_index():
            self.slow += 1
            self._send_round()
        self.start_round()

    def stop(self) -> None:
        """Fail all waiting reads with NodeStopped."""
        for _, future in self._waiting():
            if not future.done():
                future.set_exception(NodeStopped("the member is stopping"))

    def _waiting(self) -> list[_Read]:
        return [read for round_ in self._in_flight for read in round_.reads] + self._queued

    def _awaits_index(self) -> bool:
        return bool(self._in_flight) and not self._in_flight[-1].index

    def _send_round(self) -> None:
        self._context += 1
        self._age = 0
        if self._queued:
            self._in_flight.append(_Round(self._context, self._queued))
            self._queued = []
        try:
            self._request_index(self._context)
        except NoLeader:
            return  # retried at the next leader change, or by tick()

    def _drop_expired(self, reads: list[_Read]) -> list[_Read]:
        now = self._loop.time()
        alive = []
        for deadline, future in reads:
            if deadline > now and not future.done():
                alive.append((deadline, future))
            elif not future.done():
                self.failed += 1
                future.set_exception(RequestTimedOut("timed out waiting for the read index"))
        return alive

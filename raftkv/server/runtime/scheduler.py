"""Cooperative scheduler that keeps expensive work from starving small requests.

A member has one event loop and applies entries one at a time, and a client can ask for a lot of work with
very little effort. The scheduler learns of small requests through ``record_small_request``. While there are
any, it makes expensive work back off:

- *Sliced work* (long reads, large request bodies, long responses) calls ``next`` between its slices.
  Yielding to the loop is not enough, because each iteration would then run a slice of *every* long job. So
  one slice runs at a time, and after a slice that took t the next one waits 3t. A slice lasts until its task
  next suspends. uvloop's clock has only millisecond resolution, but the errors average out.
  Slices wait in separate *lanes*, so that a lock's waiter does not wait for a slice of every long job.
  The lanes take turns, with one batch of slices each.
- *Large txns* cannot be paced once they are in the log: every member is busy applying them, and all later
  entries wait. So they pass ``admit`` with their cost first. Few are in flight at a time, and after one that
  took t the next one waits t.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from enum import Enum, auto
from math import inf
from typing import Final

from raftkv.errors import TooManyWrites
from raftkv.schema.kv import TxnResponse
from raftkv.server.state.mvcc.slicing import Pauses, Sliced

SMALL_REQUEST_SECONDS: Final = 0.1
"""How long a small request makes expensive work back off. Its client is likely to send another one soon."""

BACKOFF_FACTOR: Final = 3.0
"""After a slice that took t, wait this many times t, so that small requests keep 75 % of the event loop."""
MIN_BACKOFF_SECONDS: Final = 0.002
"""Shorter back-offs are accumulated, because a timer may fire a millisecond late."""
MAX_BATCH_SLICES: Final = 32
"""Limit on the slices that run back to back. Batching helps: their proposals then share a WAL write."""
BATCH_SECONDS: Final = 0.0005
"""A batch of slices that took less is doubled; one that took longer is followed by a single slice."""
IDLE_BATCH_SECONDS: Final = 0.01
"""Replaces ``BATCH_SECONDS`` while there are no small requests."""

SMALL_COST: Final = 16
"""Cost, in operations, up to which a txn is a small request. A more expensive one is queued."""
MAX_IN_FLIGHT_COST: Final = 512
"""Limit on the total cost of the large txns in flight. A txn that costs more runs alone."""
QUEUED_COST_PER_WRITE: Final = 10
"""Limit on the cost of queued txns, as a multiple of ``--max-pending-writes``. Beyond it: TooManyWrites.

100,000 queued operations use about 50 MB.
"""
SECONDS_PER_OPERATION: Final = 50e-6
"""CPU time of one operation on a slow member. It caps the back-off, which should not count time on I/O."""

_NO_WAIT: Final = nullcontext()


class Lane(Enum):
    """The kinds of sliced work. Each has its own queue."""

    DELIVERY = auto()  # a step of the delivery to synced watchers
    KEY = auto()  # a read of one or a few keys, or the first slice of a key's watch: all that a lock needs
    NEW_WATCH = auto()  # the first slice of a range's watch, which is often its only one
    LONG = auto()


async def give_way() -> None:
    """Yield to the event loop once."""
    await asyncio.sleep(0)


class Scheduler:
    """The scheduler of one member. A large txn waits for at most ``timeout`` seconds."""

    def __init__(self, loop: asyncio.AbstractEventLoop, max_pending_writes: int, timeout: float) -> None:
        self._loop = loop
        self._slices_yield_until = self._txns_yield_until = 0.0

        self._lanes = {lane: _SliceQueue() for lane in Lane}
        self._rotation = deque(self._lanes.values())  # the queue of the latest batch is the last
        self._is_running = False
        self._batch_start = self._batch_end = 0.0
        self._charged_seconds = 0.0
        self._backoff_seconds = 0.0

        # Two queues, so that txns that need no leader never wait behind txns that are waiting for one.
        self._replicated_txns, self._local_txns = (
            _TxnQueue(loop, QUEUED_COST_PER_WRITE * max_pending_writes, timeout, self._had_small_request)
            for _ in range(2)
        )
        # Each waiter for a lock reads all the others' keys. Thousands of them must neither be refused, nor
        # fill the queue of the clients' txns. Their number is limited like that of all calls.
        self._txns_of_waiters = _TxnQueue(loop, inf, None, self._had_small_request)

    def record_small_request(self, response: object = None) -> None:
        """Record that a short request got the short ``response``.

        A short txn can still be expensive, and large txns must not back off for each other. So whether a txn
        holds back other txns is left to ``admit``, which knows its cost.
        """
        self._slices_yield_until = self._loop.time() + SMALL_REQUEST_SECONDS
        if type(response) is not TxnResponse:
            self._txns_yield_until = self._slices_yield_until

    def is_busy(self) -> bool:
        """Return whether a small request was served so recently that sliced work backs off."""
        return self._loop.time() < self._slices_yield_until

    # ---------------------------------------------------------------- large txns

    def admit(
        self, cost: int, *, is_local: bool = False, of_waiter: bool = False
    ) -> AbstractAsyncContextManager[None]:
        """Return a context manager that waits until a txn of ``cost`` operations may run in its block.

        ``is_local`` means that the txn needs no leader. Entering raises TooManyWrites if the queue is full or
        the wait times out, unless the txn is the read ``of_waiter`` for a lock or an election.
        """
        if cost <= SMALL_COST:
            self._txns_yield_until = self._loop.time() + SMALL_REQUEST_SECONDS
            return _NO_WAIT
        if of_waiter:
            return self._txns_of_waiters.admit(cost)
        return (self._local_txns if is_local else self._replicated_txns).admit(cost)

    def _had_small_request(self, since: float) -> bool:
        return since < self._txns_yield_until

    # ---------------------------------------------------------------- sliced work

    async def next(self, lane: Lane = Lane.LONG) -> None:
        """Wait until the caller may run its next slice. Always yields to the event loop."""
        await self.turn(lane)

    async def run[T](self, work: Sliced[T]) -> T:
        """Run sliced work and return its result: the first slice immediately, each later one in its turn."""
        pauses = Pauses(work)
        for _ in pauses:
            await self.next()
        return pauses.result

    def turn(self, lane: Lane = Lane.LONG) -> asyncio.Future[None]:
        """Return a future that completes when the next slice may run. The slice is its first callback."""
        turn = self._loop.create_future()
        self._lanes[lane].waiting.append(turn)
        if not self._is_running:
            self._is_running = True
            self._loop.call_soon(self._start_batch)
        return turn

    def charge(self, seconds: float) -> None:
        """Lengthen the next back-off, to account for expensive work that ran outside a slice."""
        self._charged_seconds += seconds

    def _start_batch(self) -> None:
        for _ in self._lanes:
            self._rotation.rotate(-1)
            if turns := self._rotation[-1].take_batch():
                break
        else:
            self._is_running = False
            return
        # Callbacks run in order, so these two bracket the slices that the futures wake.
        self._loop.call_soon(self._on_batch_start)
        for turn in turns:
            turn.set_result(None)
        self._loop.call_soon(self._on_batch_end)

    def _on_batch_start(self) -> None:
        self._batch_start = self._loop.time()

    def _on_batch_end(self) -> None:
        self._batch_end = self._loop.time()
        self._loop.call_soon(self._back_off)

    def _back_off(self) -> None:
        """Schedule the next batch. The loop iteration since the last one counts towards the back-off."""
        now = self._loop.time()
        waited, took = now - self._batch_end, self._batch_end - self._batch_start + self._charged_seconds
        self._charged_seconds = 0.0
        is_idle = now >= self._slices_yield_until
        self._rotation[-1].resize_batch(was_short=took < (IDLE_BATCH_SECONDS if is_idle else BATCH_SECONDS))
        backoff = 0.0 if is_idle else max(0.0, self._backoff_seconds + BACKOFF_FACTOR * took - waited)
        if backoff > MIN_BACKOFF_SECONDS:
            self._backoff_seconds = 0.0
            self._loop.call_later(backoff, self._start_batch)
        else:
            self._backoff_seconds = backoff
            self._start_batch()


class _SliceQueue:
    """A first-in, first-out queue of turns, and the size of its next batch."""

    def __init__(self) -> None:
        self.waiting: deque[asyncio.Future[None]] = deque()
        self._batch_size = 1

    def take_batch(self) -> list[asyncio.Future[None]]:
        """Remove and return the next turns. Cancelled ones are dropped."""
        turns: list[asyncio.Future[None]] = []
        while self.waiting and len(turns) < self._batch_size:
            turn = self.waiting.popleft()
            if not turn.cancelled():
                turns.append(turn)
        return turns

    def resize_batch(self, *, was_short: bool) -> None:
        """Double the batch if the last one took little time, and otherwise go back to a single slice."""
        self._batch_size = min(2 * self._batch_size, MAX_BATCH_SLICES) if was_short else 1


def _give_up(turn: asyncio.Future[None]) -> None:
    if not turn.done():
        turn.set_exception(TooManyWrites("other txns took too long; nothing was done"))


class _TxnQueue:
    """A bounded first-in, first-out queue of large txns, limited by their cost."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        max_queued_cost: float,
        timeout: float | None,
        had_small_request: Callable[[float], bool],
    ) -> None:
        self._loop = loop
        self._max_queued_cost = max_queued_cost
        self._timeout = timeout
        self._had_small_request = had_small_request
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()
        self._queued_cost = self._in_flight_cost = 0
        self._backoff_until = 0.0
        self._timer: asyncio.TimerHandle | None = None

    @asynccontextmanager
    async def admit(self, cost: int) -> AsyncIterator[None]:
        """Wait for a txn's turn, and count it as in flight until the end of the block."""
        await self._wait(cost)
        start = self._loop.time()
        try:
            yield
        finally:
            if self._had_small_request(start):
                now = self._loop.time()
                backoff = min(now - start, cost * SECONDS_PER_OPERATION)
                self._backoff_until = max(self._backoff_until, now + backoff)
            self._release(cost)

    async def _wait(self, cost: int) -> None:
        if self._queued_cost + cost > self._max_queued_cost and self._waiting:
            raise TooManyWrites(f"txns with {self._queued_cost} operations are waiting")
        turn = self._loop.create_future()
        self._waiting.append((cost, turn))
        self._queued_cost += cost
        self._dispatch()
        # A timer, because a batched call has no task to cancel.
        timer = None if self._timeout is None else self._loop.call_later(self._timeout, _give_up, turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled() and turn.exception() is None:
                self._release(cost)  # cancelled just after it was admitted
            raise
        finally:
            if timer is not None:
                timer.cancel()

    def _release(self, cost: int) -> None:
        self._in_flight_cost -= cost
        self._dispatch()

    def _dispatch(self) -> None:
        """Admit the queued txns that fit, unless a back-off is in progress."""
        while self._waiting and self._timer is None:
            cost, turn = self._waiting[0]
            if not turn.done():
                if self._in_flight_cost and self._in_flight_cost + cost > MAX_IN_FLIGHT_COST:
                    return  # the next release dispatches again
                if self._loop.time() < self._backoff_until:
                    self._timer = self._loop.call_at(self._backoff_until, self._end_backoff)
                    return
                self._in_flight_cost += cost
                turn.set_result(None)
            self._waiting.popleft()
            self._queued_cost -= cost

    def _end_backoff(self) -> None:
        self._timer = None
        self._dispatch()

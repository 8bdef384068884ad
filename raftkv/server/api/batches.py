"""Batches of short calls, which share a timer and, if they can, a barrier.

A timer for a call's deadline costs about a quarter as much as a put. So the calls that arrive in one
iteration of the event loop share one. Each runs in a task of its own, and ends independently of the others.

A call that waits for nothing but a barrier, such as a read's, needs no task either: the batch waits once
for all such calls. It takes no more calls once it has started, so that wait begins after each of them has
arrived. In the same way, equal calls that change nothing can all get the response of one.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from math import inf
from typing import Any

type Begin = Callable[[], Coroutine[Any, Any, object]]
"""Returns a call's coroutine, or raises the error that the call ends with."""

type Answer = Callable[[Any], object]
type Barrier = Callable[[Iterator[Any]], Coroutine[Any, Any, Answer]]
"""Gets the requests that wait for it, and returns the function that then answers each of them."""

type OnDone = Callable[["BatchedCall"], None]


class Batches:
    """Collects the calls of one iteration of the event loop, from all connections."""

    def __init__(self, barrier: Barrier) -> None:
        self._barrier = barrier
        self._newest: _Batch | None = None

    def start(self, begin: Begin, seconds: float | None, on_done: OnDone) -> BatchedCall:
        """Run a call in the next batch, in a copy of the current context and for at most ``seconds``.

        ``on_done`` is called exactly once, and never from within ``start`` or ``BatchedCall.cancel``.
        """
        batch = self._newest
        if batch is None or batch.has_started:
            batch = self._newest = _Batch()
        call = _TaskCall(batch, begin, on_done)
        batch.timeouts[call] = inf if seconds is None else seconds
        return call

    def after_barrier(self, request: object, seconds: float | None, on_done: OnDone) -> BatchedCall:
        """Like ``start``, for a call that is answered by the function that the barrier returns.

        That function runs in the context of the batch's first such call, as soon as the barrier has passed.
        """
        batch = self._newest
        if batch is None or batch.has_started:
            batch = self._newest = _Batch()
        if batch.barrier is None:
            batch.barrier = self.start(partial(self._barrier, batch.requests()), None, batch.pass_barrier)
        call = _BarrierCall(batch, request, on_done)
        batch.timeouts[call] = inf if seconds is None else seconds
        batch.at_barrier[call] = None
        return call


class _Batch:
    """Calls that start together. ``timeouts`` holds the unfinished ones, with their timeouts in seconds."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.timeouts: dict[BatchedCall, float] = {}
        self.at_barrier: dict[_BarrierCall, None] = {}
        self.barrier: BatchedCall | None = None
        self.answer: Any = None
        self.has_started = False
        self._timer: asyncio.TimerHandle | None = None
        self._own_timers: list[asyncio.TimerHandle] = []
        self.loop.call_soon(self._start)

    def _start(self) -> None:
        self.has_started = True
        now = self.loop.time()
        shortest = min(self.timeouts.values(), default=inf)
        if shortest < inf:
            self._timer = self.loop.call_at(now + shortest, self._time_each_call, now)

    def _time_each_call(self, started: float) -> None:
        """Give every call its own timer. Few batches live until their first deadline, and need this."""
        self._own_timers = [
            self.loop.call_at(started + seconds, call.expire)
            for call, seconds in self.timeouts.items()
            if seconds < inf
        ]

    def requests(self) -> Iterator[object]:
        """Yield the requests that are at the barrier when the iteration begins."""
        for call in self.at_barrier:
            yield call.request

    def pass_barrier(self, barrier: BatchedCall) -> None:
        calls, self.at_barrier, self.barrier = self.at_barrier, {}, None
        if barrier.error is None:
            self.answer = barrier.result()
        for call in calls:
            call.end(barrier.error)

    def cancel_timers(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        for timer in self._own_timers:
            timer.cancel()


class BatchedCall(ABC):
    """One call of a batch."""

    __slots__ = ("_batch", "_on_done", "error")

    _batch: _Batch
    _on_done: OnDone

    @property
    def has_ended(self) -> bool:
        """Whether the call's outcome has been reported."""
        return self not in self._batch.timeouts

    @abstractmethod
    def result(self) -> object:
        """Return the response, or raise the call's error, TimeoutError or CancelledError.

        Only ``on_done`` may call this, and only once.
        """

    @abstractmethod
    def cancel(self) -> None:
        """Abandon the call, unless it has ended."""

    @abstractmethod
    def expire(self) -> None:
        """Abandon the call because its deadline has passed, unless it has ended."""

    def end(self, error: BaseException | None) -> None:
        """Leave the batch, and report the outcome."""
        self.error = error
        batch = self._batch
        del batch.timeouts[self]
        if not batch.timeouts:
            batch.cancel_timers()
        try:
            self._on_done(self)
        except Exception as bug:  # noqa: BLE001 - the other calls of the batch must still be served
            batch.loop.call_exception_handler({"message": "Error ending a call", "exception": bug})
        # These would form cycles, and keep the request in memory until the next garbage collection.
        del self._on_done, self.error, error


class _BarrierCall(BatchedCall):
    __slots__ = ("request",)

    def __init__(self, batch: _Batch, request: object, on_done: OnDone) -> None:
        self._batch = batch
        self.request = request
        self._on_done = on_done

    def result(self) -> object:
        if self.error is not None:
            raise self.error.with_traceback(None)  # the calls share it, so its traceback would grow
        return self._batch.answer(self.request)

    def cancel(self) -> None:
        self._leave(asyncio.CancelledError())

    def expire(self) -> None:
        self._leave(TimeoutError())

    def _leave(self, error: BaseException) -> None:
        batch = self._batch
        if self in batch.at_barrier:
            del batch.at_barrier[self]
            batch.loop.call_soon(self.end, error)
            if batch.has_started and not batch.at_barrier and batch.barrier is not None:
                batch.barrier.cancel()


class _TaskCall(BatchedCall):
    __slots__ = ("_has_expired", "_is_cancelled", "_response", "_task")

    def __init__(self, batch: _Batch, begin: Begin, on_done: OnDone) -> None:
        self._batch = batch
        self._on_done = on_done
        self._is_cancelled = self._has_expired = False
        self._response: object = None
        self._task: asyncio.Task[object] | None = None  # set while it may be cancelled
        batch.loop.create_task(self._run(begin))

    def result(self) -> object:
        if self.error is not None:
            raise self.error
        return self._response

    def cancel(self) -> None:
        self._is_cancelled = True  # a task that is cancelled before it begins would report no outcome
        if self._task is not None:
            self._task.cancel()

    def expire(self) -> None:
        self._has_expired = True
        self.cancel()

    async def _run(self, begin: Begin) -> None:
        if not self._batch.has_started:  # an eager task begins at once
            await asyncio.sleep(0)
        self._task = asyncio.current_task()
        try:
            if self._is_cancelled:
                raise asyncio.CancelledError
            self._response = await begin()
        except asyncio.CancelledError as error:
            self.end(TimeoutError() if self._has_expired else error)
        except Exception as error:  # noqa: BLE001 - ``result`` raises it
            self.end(error)
        else:
            self.end(None)
        finally:
            self._task = None

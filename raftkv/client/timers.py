"""Timers for the asyncio client, which runs on the application's event loop.

Unlike asyncio's, they run in real time while a test freezes the loop's clock.
"""

import asyncio
import math
import threading
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from contextvars import Context, copy_context
from typing import Any, Self
from weakref import WeakValueDictionary

from raftkv.client.tenure import SUSPEND_CHECK_SECONDS
from raftkv.platform import clock

SILENCE_STEPS = 8
"""The ``steps`` of a timer that waits for bytes. A new connection needs about as many loop iterations."""

DEFER_SECONDS = 0.1
"""A longer timer is given to the loop only after up to this long, together with all others of that time.

Each request has several timers, and nearly all are cancelled before then. The loop's own are slow.
"""


class _Batch(dict["Timer", tuple[float, Context]]):
    """The deferred timers of a loop, each with the loop's time at which it is due, and its context."""


_batches: WeakValueDictionary[int, _Batch] = WeakValueDictionary()  # by the id of the loop, which owns it


class Timer:
    """Calls ``callback`` on the running loop after ``seconds``, which may be infinite.

    With ``steps``, the second half of the time runs in that many steps, each from the end of the last. So a
    blocked loop cannot use up the timer: between the steps it reads what waits in its sockets.
    """

    def __init__(self, seconds: float, callback: Callable[[], object], steps: int = 0) -> None:
        self._loop = asyncio.get_running_loop()
        self._callback: Callable[[], object] | None = callback
        self._steps_left = steps
        self._step_seconds = steps and seconds / 2 / steps
        self._batch: _Batch | None = None
        self._pending: asyncio.TimerHandle | threading.Timer | None = None
        if seconds != math.inf:
            self._start(seconds / 2 if steps else seconds)

    def cancel(self) -> None:
        """Prevent the call, unless it has been made."""
        self._callback = None
        if self._batch is not None:
            self._batch.pop(self, None)
        if self._pending is not None:
            self._pending.cancel()
            self._pending = None

    def _is_loop_frozen(self) -> bool:
        return clock.is_patched() and type(self._loop).time is asyncio.BaseEventLoop.time

    def _start(self, seconds: float) -> None:
        self._due = clock.monotonic() + seconds
        if self._is_loop_frozen():
            self._pending = threading.Timer(min(seconds, threading.TIMEOUT_MAX), self._wake_loop)
            self._pending.daemon = True
            self._pending.start()
        elif seconds <= DEFER_SECONDS:
            self._pending = self._loop.call_later(seconds, self._fire)
        else:
            if (batch := _batches.get(id(self._loop))) is None:
                batch = _batches[id(self._loop)] = _Batch()
                self._loop.call_later(DEFER_SECONDS, self._schedule, batch)
            batch[self] = self._loop.time() + seconds, copy_context()
            self._batch = batch

    def _schedule(self, batch: _Batch) -> None:
        del _batches[id(self._loop)]
        while batch:
            timer, (when, context) = batch.popitem()
            timer._pending = self._loop.call_at(when, timer._fire, context=context)  # noqa: SLF001

    def _wake_loop(self) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._fire)

    def _fire(self) -> None:
        if self._callback is None:
            return
        if self._is_loop_frozen() and (left := self._due - clock.monotonic()) > 0:
            self._start(left)  # the loop's clock has jumped to the frozen date
        elif self._steps_left:
            self._steps_left -= 1
            self._start(self._step_seconds)
        else:
            self._callback()


class Timeout:
    """Like ``asyncio.timeout``. ``seconds`` may be infinite, and ``steps`` is as for ``Timer``."""

    def __init__(self, seconds: float, steps: int = 0) -> None:
        self._steps = steps
        self.has_expired = False
        self._seconds = seconds
        self._task: asyncio.Task[Any] | None = None

    async def __aenter__(self) -> Self:
        self._task = asyncio.current_task()
        assert self._task is not None, "a timeout needs a task"
        self._earlier_cancellations = self._task.cancelling()
        self._timer = None if self._seconds == math.inf else Timer(self._seconds, self.expire, self._steps)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _: object
    ) -> None:
        task, self._task = self._task, None
        assert task is not None, "the block was entered"
        if self._timer is not None:
            self._timer.cancel()
        is_only_cause = self.has_expired and task.uncancel() <= self._earlier_cancellations
        if is_only_cause and isinstance(error, asyncio.CancelledError):
            raise TimeoutError from error

    def restart(self, seconds: float) -> None:
        """Give the block ``seconds`` from now."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = Timer(seconds, self.expire, self._steps)

    def expire(self) -> None:
        """Interrupt the block now, unless it has ended. Only a callback or another task may call this."""
        if self._task is not None and not self.has_expired:
            self.has_expired = True
            self._task.cancel()


def silence(seconds: float) -> Timeout:
    """Return the timeout for a block that waits for bytes from the network."""
    return Timeout(seconds, SILENCE_STEPS)


async def sleep(seconds: float) -> None:
    """Like ``asyncio.sleep``."""
    if seconds <= 0:
        await asyncio.sleep(0)
        return
    is_over = asyncio.Event()
    timer = Timer(seconds, is_over.set)
    try:
        await is_over.wait()
    finally:
        timer.cancel()


async def wait(tasks: Iterable[asyncio.Future[Any]], seconds: float) -> None:
    """Wait until all tasks are done, or for ``seconds``. They are not cancelled."""
    with suppress(TimeoutError):
        async with Timeout(seconds):
            await asyncio.wait(tasks)


class SuspendDetector:
    """Timeouts that also expire when the machine or its host wakes up, since timers stop during a suspend.

    One timer serves all timeouts.
    """

    def __init__(self) -> None:
        self._timeouts: set[Timeout] = set()
        self._timer: Timer | None = None

    @asynccontextmanager
    async def timeout_at(self, deadline: float) -> AsyncIterator[None]:
        """Raise TimeoutError at ``deadline``, a time of ``clock.now``, or earlier if a clock jumps ahead."""
        if not self._timeouts:
            self._check_later(_offsets())
        async with Timeout(deadline - clock.now()) as timeout:
            self._timeouts.add(timeout)
            try:
                yield
            finally:
                self._timeouts.remove(timeout)
                if not self._timeouts and self._timer is not None:
                    self._timer.cancel()

    def _check_later(self, offsets: tuple[float, float]) -> None:
        self._timer = Timer(SUSPEND_CHECK_SECONDS, lambda: self._check(offsets))

    def _check(self, before: tuple[float, float]) -> None:
        """Expire all timeouts if there was a suspend since the last check, whose offsets were ``before``."""
        offsets = _offsets()
        suspended_seconds = max(new - old for new, old in zip(offsets, before, strict=True))
        if suspended_seconds > SUSPEND_CHECK_SECONDS:
            for timeout in self._timeouts:
                timeout.expire()
        self._check_later(offsets)


def _offsets() -> tuple[float, float]:
    """Return the total time of the machine's suspends and of its host's, each plus a constant."""
    return clock.now() - clock.monotonic(), clock.wall_offset()

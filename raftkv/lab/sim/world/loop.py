"""Event loop with a virtual clock, which advances only when no callback is ready.

Every callback belongs either to an *incarnation* (one process lifetime of one member) or to the world around
the members. The owner is kept in a context variable, which tasks and callbacks inherit. The loop can
therefore stop a member at any instant as a power loss would: none of its code runs again, not even
``finally`` blocks. An incarnation can also be paused, and has its own clock.

Callbacks run in asyncio's first-in, first-out order, so every run is reproducible. Threads, sockets, signals
and subprocesses are not available; using one is an error.
"""

# Private asyncio attributes used here: `_ready` and `_stopping` of the loop, `_log_destroy_pending` of tasks.
# ruff: noqa: SLF001
# mypy: disable-error-code="attr-defined"

import asyncio
import heapq
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context, ContextVar, copy_context
from functools import partial
from random import Random
from typing import Any


class Deadlock(Exception):
    """The loop cannot make progress: no callback is ready and no timer is set."""


class Livelock(Exception):
    """Callbacks keep scheduling each other without letting time advance."""


class Incarnation:
    """One process lifetime of one member, from start to crash.

    Its clock reads ``drift * now + offset`` seconds. ``tasks`` keeps its tasks referenced after the crash,
    because garbage collection would run their ``finally`` blocks.
    """

    def __init__(self, name: str, *, drift: float = 1.0, offset: float = 0.0) -> None:
        self.name = name
        self.drift = drift  # its clock reads drift * now + offset
        self.offset = offset
        self.alive = True
        self.paused = False
        self.is_busy = False  # its last step is still taking time; see ``SimLoop.slow_down``
        self.parked: list[Handle] = []  # the callbacks that came due during a pause or such a step
        self.tasks: dict[asyncio.Task[Any], None] = {}  # an ordered set

    def to_local_time(self, now: float) -> float:
        """Convert the loop's time to this incarnation's clock."""
        return now * self.drift + self.offset

    def to_loop_time(self, when: float) -> float:
        """Convert a reading of this incarnation's clock to the loop's time, rounding up.

        If a timer fired early, its owner would set it again, endlessly if time did not advance.
        """
        now = (when - self.offset) / self.drift
        # Rounding may leave the clock's reading at ``now`` just short of ``when``.
        while (shortfall := when - (now * self.drift + self.offset)) > 0:
            now = math.nextafter(now + shortfall / self.drift, math.inf)
        return now

    def set_drift(self, drift: float, now: float) -> None:
        """Change the clock's rate to ``drift`` at time ``now``, without a jump."""
        self.offset += now * (self.drift - drift)
        self.drift = drift


OWNER: ContextVar[Incarnation | None] = ContextVar("OWNER", default=None)
"""The incarnation that owns the running callback, or None for the world."""

MAX_CLOSE_ATTEMPTS = 100

MAX_ROUNDS_PER_INSTANT = 200_000

MEAN_FAST_STEPS = 20
SLOW_STEP_SECONDS = (0.0001, 0.0005, 0.002)
"""With ``slow_down``, one in about twenty steps takes up to one of these times."""


class Handle:
    """A scheduled callback or timer; the loop's replacement for ``asyncio.Handle``."""

    __slots__ = ("args", "callback", "context", "dropped", "due_at")

    def __init__(
        self, callback: Callable[..., object], args: tuple[Any, ...], context: Context, due_at: float
    ) -> None:
        self.callback = callback
        self.args = args
        self.context = context
        self.due_at = due_at
        self.dropped = False

    def cancel(self) -> None:
        """Cancel the callback."""
        self.dropped = True
        self.callback, self.args = _nothing, ()  # release the references

    def cancelled(self) -> bool:
        """Return whether the callback was cancelled."""
        return self.dropped

    def when(self) -> float:
        """Return the scheduled time on the loop's clock."""
        return self.due_at


def _nothing() -> None:
    """Stand in for a cancelled callback."""


class NumberedTask[T](asyncio.Task[T]):
    """A task whose hash is its ``number`` on its loop, instead of its address.

    A set of tasks then has the same order in every run. A ``TaskGroup`` cancels its tasks in that order.
    """

    __slots__ = ("number",)
    number: int

    def __hash__(self) -> int:
        return self.number


class SimLoop(asyncio.BaseEventLoop):
    """Runs ready callbacks in order, and jumps to the next timer when there are none."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self._same_instant = 0  # rounds of callbacks since time last advanced
        self._timers: list[tuple[float, int, Handle]] = []  # a heap, by time and then by order of setting
        self._timers_set = 0
        self._tasks_created = 0
        self._random: Random | None = None  # set while steps take time
        self._fast_steps = 0  # until the next one that does
        self.world = copy_context()  # the context of callbacks that belong to no member
        assert OWNER.get() is None, "a loop must be created outside any incarnation"
        # Unhandled errors: the member's process in which each occurred, if any, and asyncio's description.
        self.failures: list[tuple[Incarnation | None, dict[str, Any]]] = []
        self.set_exception_handler(_record_failure)
        # A run creates about 15,000 futures and each calls get_debug(), so both are replaced by C callables.
        self.create_future = partial(asyncio.Future, loop=self)  # type: ignore[method-assign]
        # ``bool()`` returns False.
        self.get_debug = bool  # type: ignore[method-assign]

    def time(self) -> float:
        """Return the time on the caller's clock."""
        owner = OWNER.get()
        return self.now if owner is None else self.now * owner.drift + owner.offset

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        """Schedule a callback after all that are already ready."""
        handle = Handle(callback, args, copy_context() if context is None else context, self.now)
        self._ready.append(handle)
        return handle

    def call_soon_threadsafe(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        """Behave like ``call_soon``.

        There are no threads, but asyncio closes abandoned generators through this.
        """
        return self.call_soon(callback, *args, context=context)

    def _asyncgen_finalizer_hook(self, agen: Any) -> None:
        """Close an abandoned async generator, unless the loop has stopped."""
        if self.is_running():
            super()._asyncgen_finalizer_hook(agen)  # type: ignore[misc]

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        """Schedule a callback for time ``when`` on the caller's clock."""
        owner = OWNER.get()
        if owner is not None:
            when = owner.to_loop_time(when)
        return self._set_timer(Handle(callback, args, copy_context() if context is None else context, when))

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Handle:
        """Schedule a callback after ``delay`` seconds on the caller's clock."""
        owner = OWNER.get()
        if owner is None:
            when = self.now + delay
        else:
            when = owner.to_loop_time(owner.to_local_time(self.now) + delay)
        return self._set_timer(Handle(callback, args, copy_context() if context is None else context, when))

    def call_world_at(self, when: float, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a callback owned by the world, so that it runs even if the caller has crashed."""
        self._set_timer(Handle(callback, args, self.world, when))

    def _set_timer(self, handle: Handle) -> Handle:
        # An overdue timer is set for now, so that it does not overtake the timers that are already due.
        self._timers_set += 1
        when = handle.due_at if handle.due_at > self.now else self.now
        heapq.heappush(self._timers, (when, self._timers_set, handle))
        return handle

    def spawn[T](self, owner: Incarnation, work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        """Start ``work`` as a task owned by ``owner``."""
        context = copy_context()
        context.run(OWNER.set, owner)
        return self.create_task(work, name=name, context=context)

    def create_task[T](  # type: ignore[override]
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: str | None = None,
        context: Context | None = None,
        eager_start: bool | None = None,
    ) -> asyncio.Task[T]:
        """Start a task and register it with its owner, which keeps it referenced until ``close_tasks``.

        ``eager_start`` is ignored, because a task must be registered before its first step.
        """
        task = NumberedTask(coro, loop=self, name=name, context=context)
        task.number = self._tasks_created
        self._tasks_created += 1
        owner = OWNER.get() if context is None else context.get(OWNER)
        if owner is not None:
            owner.tasks[task] = None
        return task

    def end(self, owner: Incarnation) -> None:
        """Stop ``owner`` permanently: none of its callbacks runs again."""
        owner.alive = False
        owner.parked.clear()

    def pause(self, owner: Incarnation) -> None:
        """Hold back the callbacks of ``owner`` until ``resume``."""
        owner.paused = True

    def resume(self, owner: Incarnation) -> None:
        """Run the callbacks and timers of ``owner`` that came due during its pause."""
        owner.paused = False
        self._unpark(owner)

    def _unpark(self, owner: Incarnation) -> None:
        self._ready.extend(owner.parked)
        owner.parked.clear()

    def slow_down(self, random: Random | None) -> None:
        """Let random steps of the members take time, or with None, no longer.

        A task that yields would otherwise resume in the same instant, before any message or timer can arrive.
        """
        self._random = random

    def _take_time(self, owner: Incarnation, random: Random) -> None:
        """Count a step that ``owner`` has run. If it is a slow one, hold back its next steps for a while."""
        self._fast_steps -= 1
        if self._fast_steps < 0:
            self._fast_steps = random.randrange(2 * MEAN_FAST_STEPS)
            owner.is_busy = True
            seconds = random.random() * random.choice(SLOW_STEP_SECONDS)
            self.call_world_at(self.now + seconds, self._end_step, owner)

    def _end_step(self, owner: Incarnation) -> None:
        owner.is_busy = False
        self._unpark(owner)

    def set_drift(self, owner: Incarnation, drift: float) -> None:
        """Change the rate of a clock. Its pending timers stay set for the same readings of that clock."""
        old_clock = Incarnation(owner.name, drift=owner.drift, offset=owner.offset)
        owner.set_drift(drift, self.now)
        for position, (when, order, handle) in enumerate(self._timers):
            if handle.context.get(OWNER) is owner and when > self.now:
                handle.due_at = max(self.now, owner.to_loop_time(old_clock.to_local_time(when)))
                self._timers[position] = handle.due_at, order, handle
        heapq.heapify(self._timers)

    def _run_once(self) -> None:
        """Run the callbacks that are ready now, first advancing the clock if there are none.

        A callback's owner is a member's process, or None. If that process is paused or busy, the callback is
        kept for later. If it has crashed, the callback is dropped.
        """
        ready = self._ready
        if not ready:
            self._pass_time()
        for _ in range(len(ready)):
            handle = ready.popleft()
            if handle.dropped:
                continue
            owner = handle.context.get(OWNER)
            if owner is None or (owner.alive and not owner.paused and not owner.is_busy):
                try:
                    handle.context.run(handle.callback, *handle.args)
                except SystemExit, KeyboardInterrupt:
                    raise
                except BaseException as error:  # noqa: BLE001 - recorded for the run's checks
                    self.failures.append((owner, {"message": "a callback failed", "exception": error}))
                if self._random is not None and owner is not None:
                    self._take_time(owner, self._random)
            elif owner.alive:
                owner.parked.append(handle)
        self._same_instant += 1
        if self._same_instant > MAX_ROUNDS_PER_INSTANT:
            raise Livelock(f"livelock at {self.now:.6f} s: {self._same_instant} rounds of callbacks")

    def _pass_time(self) -> None:
        """Advance the clock to the next timer, and make all timers of that instant ready."""
        # Find the first timer that is not cancelled and does not belong to a crashed member.
        timers = self._timers
        while timers:
            when, _order, handle = heapq.heappop(timers)
            if handle.dropped:
                continue
            owner = handle.context.get(OWNER)
            if owner is None or owner.alive:
                break
        else:  # no timer is left that would run
            if self._stopping:
                return
            raise Deadlock(f"deadlock at {self.now:.6f} s: no callback is ready and no timer is set")
        if when > self.now:
            self.now = when
            self._same_instant = 0  # restart the count that detects a livelock
        self._ready.append(handle)
        while timers:
            when, _order, handle = timers[0]
            if when > self.now:
                break
            heapq.heappop(timers)
            self._ready.append(handle)

    def close(self) -> None:
        """Discard all timers and callbacks."""
        self._timers.clear()
        super().close()

    def _write_to_self(self) -> None:
        """Do nothing; there is no selector to wake."""

    def _process_events(self, event_list: object) -> None:
        raise AssertionError("the simulator has no sockets")

    def run_in_executor[T](self, executor: Any, func: Callable[..., T], *args: Any) -> Any:  # type: ignore[override]
        """Fail; the simulator has no threads."""
        raise AssertionError(f"cannot run {func}: the simulator has no threads")


class _ProcessEnded(BaseException):
    """Unwinds a task of a member's stopped process."""


def close_tasks(owner: Incarnation) -> None:
    """End the tasks of a member's stopped process, after the loop has stopped.

    This runs their ``finally`` blocks, which is harmless now that its disk and network are gone.
    """
    outside = OWNER.set(owner)
    try:
        while owner.tasks:  # a ``finally`` block may start another task
            task = next(iter(owner.tasks))
            del owner.tasks[task]
            task._log_destroy_pending = False
            if not task.done():
                _unwind(task.get_coro())
    finally:
        OWNER.reset(outside)


def _unwind(coroutine: Any) -> None:
    """End a coroutine and all that it awaits, innermost first.

    ``close`` can leave an asynchronous generator running, which the coroutine awaits. The garbage collector
    would later find it, and print a traceback.
    """
    with suppress(BaseException):  # the run is over, and a real process would never have got here
        for _ in range(MAX_CLOSE_ATTEMPTS):
            coroutine.throw(_ProcessEnded())  # returns if a ``finally`` block awaits


def _record_failure(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    assert isinstance(loop, SimLoop)
    loop.failures.append((OWNER.get(), context))

"""An event loop on a private thread, through which blocking code runs coroutines."""

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, Future
from contextlib import nullcontext
from selectors import BaseSelector, DefaultSelector
from typing import Any

from raftkv.client.green import taking_turns
from raftkv.platform import clock, signals
from raftkv.platform.forks import keep_from_children
from raftkv.thread_pool import ThreadPool

DRAIN_SECONDS = 5.0
"""Seconds that calls in flight get to end by themselves after the cleanup. Then they are cancelled."""


class _Loop(asyncio.SelectorEventLoop):
    """An event loop that can still resolve names and hash passwords after the main thread has ended.

    Its clock keeps running while a test freezes time.
    """

    def __init__(self, selector: BaseSelector) -> None:
        self._pool = ThreadPool(thread_name_prefix="raftkv-worker")
        super().__init__(selector)

    def time(self) -> float:
        return clock.monotonic()

    def run_in_executor[T, *Ts](
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        return super().run_in_executor(executor or self._pool, func, *args)

    def close(self) -> None:
        self._pool.shutdown()
        super().close()


def _descriptors(selector: BaseSelector) -> list[int]:
    return [key.fd for key in (selector.get_map() or {}).values()]


class LoopThread:
    """Runs an event loop until ``stop``. All methods are thread-safe.

    ``name`` describes the owner in errors. ``cleanup`` runs on the loop before it closes, and ``finished``
    gets its outcome. The thread is a daemon, so that an owner that was never closed does not block exit.
    A forked child does not keep the loop's sockets.
    """

    def __init__(
        self, name: str, cleanup: Callable[[], Awaitable[None]], selector: BaseSelector | None = None
    ) -> None:
        self.finished: Future[None] = Future()
        self.finished.set_running_or_notify_cancel()  # so that a waiter cannot cancel it
        self.on_stop: Callable[[], object] = lambda: None
        """Called on the thread that begins the shutdown, before any call is refused."""
        self._name = name
        self._cleanup = cleanup
        self._pid = os.getpid()
        self._creator = threading.get_native_id()
        self._selector = selector or DefaultSelector()
        self._loop = _Loop(self._selector)  # independent of the application's loop policy
        keep_from_children(self._selector, _descriptors)
        self._stop_requested = asyncio.Event()
        self._calls: set[asyncio.Task[Any] | None] = set()
        self._lock = threading.RLock()  # reentrant, because a finalizer can run at any point
        self._stopping = False
        self._thread = threading.Thread(target=self._main, name=f"raftkv {name}", daemon=True)
        self._thread.start()

    @property
    def is_open(self) -> bool:
        """Whether calls are accepted: not after ``stop``, and not in a forked child."""
        return not self._stopping and not self.is_forked

    @property
    def is_forked(self) -> bool:
        """Whether this is a forked child, in which the thread does not exist."""
        return self._pid != os.getpid()

    def refuse_fork(self) -> None:
        """Raise RuntimeError in a forked child."""
        if self.is_forked:
            raise RuntimeError(f"the {self._name} was created before a fork: create one in each process")

    def submit[T](self, call: Callable[[], Awaitable[T]]) -> Future[T]:
        """Start ``call()`` on the loop. Raises RuntimeError unless ``is_open``."""
        return self._hand_over(lambda: asyncio.run_coroutine_threadsafe(self._tracked(call), self._loop))

    def run[T](
        self, call: Callable[[], Awaitable[T]], undo: Callable[[T], Awaitable[None]] | None = None
    ) -> T:
        """Run ``call()`` on the loop and return its result.

        An interrupt such as Ctrl-C cancels the call. If it has already finished, ``undo`` gets the result
        that the caller will never see, for example to release a lock.
        """
        # The future of ``submit`` would cost more iterations of the loop than this lock.
        tasks: list[asyncio.Task[T]] = []
        running = threading.Lock()
        running.acquire()

        def start() -> None:
            tasks.append(self._start(call))
            tasks[0].add_done_callback(lambda _: running.release())

        async def abandon() -> None:
            for task in tasks:
                if not task.done():
                    task.cancel()
                elif undo is not None and not task.cancelled() and task.exception() is None:
                    await undo(task.result())

        try:
            self._hand_over(lambda: self._loop.call_soon_threadsafe(start))
            signals.wait(lambda seconds: running.acquire(timeout=-1 if seconds is None else seconds))
            return tasks[0].result()
        except asyncio.CancelledError:
            raise self._closed() from None
        except BaseException:
            self.submit_if_open(abandon)  # runs after ``start``, if that was submitted
            raise

    def submit_if_open(self, call: Callable[[], Awaitable[object]]) -> None:
        """Start ``call()`` without waiting for it, before any later ``run``. Does nothing after ``stop``."""
        if self.is_open:  # checked first because a forked child may have inherited a held lock
            with self._lock:
                if self.is_open:
                    self._loop.call_soon_threadsafe(self._start, call)

    def stop(self) -> None:
        """Begin the shutdown without waiting for it. Idempotent."""
        if self.is_open:
            with self._lock:
                if self.is_open:
                    self.on_stop()
                    self._stopping = True
                    self._loop.call_soon_threadsafe(self._stop_requested.set)

    def close(self) -> None:
        """Stop the loop and wait for the thread. Raises the exception of ``cleanup``, if any."""
        if not self.is_forked:
            self.stop()
            self._thread.join()
            self.finished.result()

    def _hand_over[T](self, schedule: Callable[[], T]) -> T:
        self.refuse_fork()
        with self._lock:
            if self._stopping:
                raise self._closed()
            return schedule()

    def _start[T](self, call: Callable[[], Awaitable[T]]) -> asyncio.Task[T]:
        task = asyncio.Task(self._tracked(call), loop=self._loop, eager_start=True)
        # Mark an error as retrieved, since nobody may be waiting for it.
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return task

    async def _tracked[T](self, call: Callable[[], Awaitable[T]]) -> T:
        self._calls.add(task := asyncio.current_task())
        try:
            return await call()
        finally:
            self._calls.discard(task)

    def _closed(self) -> RuntimeError:
        return RuntimeError(f"the {self._name} is closed")

    def _main(self) -> None:
        is_green = threading.get_native_id() == self._creator
        turns = taking_turns(self._selector) if is_green else nullcontext()
        try:
            with turns, asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._serve())
        except BaseException as error:  # noqa: BLE001 - raised again by close
            self.finished.set_exception(error)
        else:
            self.finished.set_result(None)

    async def _serve(self) -> None:
        await self._stop_requested.wait()
        await self._cleanup()
        if calls := [task for task in self._calls if task is not None]:
            await asyncio.wait(calls, timeout=DRAIN_SECONDS)

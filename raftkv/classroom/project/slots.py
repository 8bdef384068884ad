"""Limits the situations that run at once to as many as the grader can keep up with.

Leaders send heartbeats in real time, however slow the grader is. Once it falls behind, they also send their
entries again, and it never catches up. So a grader that is overloaded gives up its newest situations, and
starts them again later.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from raftkv.classroom.project.lateness import Lateness

MAX_AT_ONCE = 6
"""Situations that run at the same time on an idle machine. Most of them only wait for an election timeout."""

WINDOW_SECONDS, OVERLOADED_SHARE = 1.5, 0.8
"""The limit is halved if the grader was stalled for more than this share of such a window."""

CALM_SHARE = 0.1
"""The limit grows by one after a window in which it was stalled for less than this share."""


class Slots:
    """Runs jobs in the order of their arrival. A job must be safe to cancel and to start again."""

    def __init__(self, lateness: Lateness) -> None:
        self._lateness = lateness
        self._limit = MAX_AT_ONCE
        self._running: list[asyncio.Task[Any]] = []
        self._queue = asyncio.Lock()
        self._clock = asyncio.get_running_loop().time
        self._adjusted = self._clock()

    async def run[T](self, job: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Wait for a free slot, run the job, and return its result.

        If ``_adjust`` cancels the job because the grader is overloaded, the job queues again and starts over.
        """
        while True:
            async with self._queue:
                while len(self._running) >= self._limit:
                    await asyncio.wait(self._running, return_when=asyncio.FIRST_COMPLETED)
                task = asyncio.create_task(job())
                self._running.append(task)
                task.add_done_callback(self._running.remove)
            try:
                while not task.done():
                    await asyncio.wait([task], timeout=WINDOW_SECONDS)
                    self._adjust()
            finally:
                _cancel_once(task)  # it is still running only if the caller was cancelled
                await asyncio.wait([task])
            if not task.cancelled():
                return task.result()

    def _adjust(self) -> None:
        """Once per window, halve the limit and cancel the newest jobs if overloaded, or raise it if calm."""
        if self._clock() < self._adjusted + WINDOW_SECONDS:
            return
        self._adjusted = self._clock()
        share = self._lateness.stalled_share(WINDOW_SECONDS)
        if share > OVERLOADED_SHARE:
            self._limit = max(1, self._limit // 2)
            for task in self._running[self._limit :]:
                _cancel_once(task)
        elif share < CALM_SHARE:
            self._limit = min(MAX_AT_ONCE, self._limit + 1)


def _cancel_once(task: asyncio.Task[Any]) -> None:
    """Cancel a task, but do not interrupt the cleanup of one that is already cancelled."""
    if not task.cancelling():
        task.cancel()

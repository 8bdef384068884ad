"""Timeouts that also expire when the machine wakes from a suspend, during which asyncio's timers stop."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raftkv.client.tenure import SUSPEND_CHECK_SECONDS
from raftkv.platform import clock


class SuspendDetector:
    """Compares the event loop's clock with one that counts a suspend. One timer serves all timeouts."""

    def __init__(self) -> None:
        self._timeouts: set[asyncio.Timeout] = set()
        self._timer: asyncio.TimerHandle | None = None

    @asynccontextmanager
    async def timeout_at(self, deadline: float) -> AsyncIterator[None]:
        """Raise TimeoutError at ``deadline``, a time of ``clock.now``, or earlier if the machine wakes up."""
        if not self._timeouts:
            self._check(_seconds_suspended())
        async with asyncio.timeout(deadline - clock.now()) as timeout:
            self._timeouts.add(timeout)
            try:
                yield
            finally:
                self._timeouts.remove(timeout)
                if not self._timeouts and self._timer is not None:
                    self._timer.cancel()

    def _check(self, suspended_before: float) -> None:
        loop, suspended = asyncio.get_running_loop(), _seconds_suspended()
        if suspended - suspended_before > SUSPEND_CHECK_SECONDS:
            for timeout in self._timeouts:
                if not timeout.expired():
                    timeout.reschedule(loop.time())
        self._timer = loop.call_later(SUSPEND_CHECK_SECONDS, self._check, suspended)


def _seconds_suspended() -> float:
    """Return the total time of all suspends, plus a constant."""
    return clock.now() - asyncio.get_running_loop().time()

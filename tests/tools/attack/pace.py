"""Limits a process to a share of one core, and reports its statistics."""

import asyncio
import json
import sys
import time
from typing import Final

SPIN_SECONDS: Final = 0.002
"""Seconds that ``burn`` spins between two checks of its pace."""


class Pace:
    """Limits this process to ``share`` of a core by sleeping. ``done`` counts the items sent.

    System CPU time counts too, so sending is not free.
    """

    def __init__(self, share: float) -> None:
        self.done = 0
        self._share = share
        self.restart()

    def restart(self) -> None:
        """Start measuring from now, excluding the time spent on preparation."""
        self._begin, self._used = time.monotonic(), time.process_time()

    async def keep(self) -> None:
        """Sleep until the process is back within its share."""
        ahead = self.used - self._share * self.seconds
        await asyncio.sleep(max(0.0, ahead / self._share))

    async def sent(self, count: int = 1) -> None:
        """Count the items sent, and sleep until more may be sent."""
        self.done += count
        await self.keep()

    @property
    def seconds(self) -> float:
        """Wall-clock seconds since the start."""
        return time.monotonic() - self._begin

    @property
    def used(self) -> float:
        """CPU seconds since the start."""
        return time.process_time() - self._used

    def report(self) -> None:
        """Print the statistics as JSON for the parent process."""
        told = {"done": self.done, "seconds": self.seconds, "core": self.used / self.seconds}
        sys.stdout.write(json.dumps(told) + "\n")


async def burn(pace: Pace) -> None:
    """Spin to use up the CPU share."""
    while True:
        end = time.process_time() + SPIN_SECONDS
        while time.process_time() < end:
            pass
        await pace.keep()

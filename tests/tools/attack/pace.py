"""How a process keeps to a share of one core, and tells what it reached."""

import asyncio
import json
import sys
import time
from typing import Final

LONGEST_STEP: Final = 0.002
"""Seconds of work between two looks at the clock, in a process that only burns time."""


class Pace:
    """Holds this process to ``share`` of a core: it sleeps when it is ahead. ``done`` counts what was sent.

    Processor time of the system's calls counts too, so sending is not free.
    """

    def __init__(self, share: float) -> None:
        self.done = 0
        self._share = share
        self.restart()

    def restart(self) -> None:
        """Begin to measure: what was used before, to prepare, does not count."""
        self._begin, self._used = time.monotonic(), time.process_time()

    async def keep(self) -> None:
        """Return when this process may go on."""
        ahead = self.used - self._share * self.seconds
        await asyncio.sleep(max(0.0, ahead / self._share))

    async def sent(self, count: int = 1) -> None:
        """Count what was sent, and return when more may be."""
        self.done += count
        await self.keep()

    @property
    def seconds(self) -> float:
        """Since the beginning."""
        return time.monotonic() - self._begin

    @property
    def used(self) -> float:
        """Seconds of processor time since the beginning."""
        return time.process_time() - self._used

    def tell(self) -> None:
        """Print what was reached, for who started this process."""
        told = {"done": self.done, "seconds": self.seconds, "core": self.used / self.seconds}
        sys.stdout.write(json.dumps(told) + "\n")


async def burn(pace: Pace) -> None:
    """Use up the share, and do nothing with it."""
    while True:
        end = time.process_time() + LONGEST_STEP
        while time.process_time() < end:
            pass
        await pace.keep()

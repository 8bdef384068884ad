"""What a task sleeps by that waits for work."""

import asyncio


class Bell:
    """An ``asyncio.Event`` for one waiting task, in half the calls: the pump sleeps after each batch."""

    __slots__ = ("_loop", "_waiter", "rung")

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()  # in Python 3.11 a system call, each time
        self.rung = False
        self._waiter: asyncio.Future[None] | None = None

    def ring(self) -> None:
        """Wake who waits; without anybody, the next to wait does not."""
        if not self.rung:
            self.rung = True
            if self._waiter is not None and not self._waiter.done():
                self._waiter.set_result(None)

    def clear(self) -> None:
        """Let the next to wait do so."""
        self.rung = False

    async def wait(self) -> None:
        """Return once it has rung since ``clear``."""
        while not self.rung:
            self._waiter = self._loop.create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None

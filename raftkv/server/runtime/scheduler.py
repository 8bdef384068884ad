"""Turns of the event loop for what takes long: reads of many keys, large requests, long answers.

Work that is cut into slices lets others run between two of them. But each turn of the loop then runs a slice
of *every* long piece of work, and whoever begins enough of them leaves nothing for the small calls of others.
So here, while others ask for little, one slice runs at a time, and they have the loop for ``BACKOFF_FACTOR`` times as
long as it took. A slice is what its task does until it waits for anything. uvloop's clock shows whole
milliseconds only; what one slice is given too much another is given too little.
"""

import asyncio
from collections import deque
from typing import TypeVar

from raftkv.server.state.mvcc.slicing import Sliced

T = TypeVar("T")

BACKOFF_FACTOR = 3.0
"""Of what it takes, how often others have that: they keep three quarters of the loop."""

LEAST_REST = 0.002
"""Seconds; shorter rests are added up: a timer may be late by a millisecond."""

SHORT_SECONDS = 0.0005
ALONE_SECONDS = 0.01
MOST_TOGETHER = 32
"""Turns are given together, twice as many each time, until they take so long: ``ALONE_SECONDS`` where there
are no small calls. What comes to the log together costs less."""

REMEMBERED_SECONDS = 0.1
"""So long after a small call there is rest for others: most of a call is waiting, and then comes the next."""


async def give_way() -> None:
    """Let others run."""
    await asyncio.sleep(0)


class Scheduler:
    """The long work of one member, in turns."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._is_going = False
        self._begin = self._end = 0.0
        self._others_until = 0.0
        self._owed = 0.0
        self._due = 0.0
        self._together = 1

    def notice(self) -> None:
        """Take note of a small call."""
        self._others_until = self._loop.time() + REMEMBERED_SECONDS

    async def next(self) -> None:
        """Return when the next slice may run. Always lets others run before."""
        await self.turn()

    async def run(self, work: Sliced[T]) -> T:
        """Run sliced work and return its result: the first slice immediately, each later one in its turn."""
        while True:
            try:
                next(work)
            except StopIteration as end:
                result: T = end.value
                return result
            await self.next()

    def turn(self) -> asyncio.Future[None]:
        """Return what is done when the next slice may run: the first of its callbacks."""
        turn = self._loop.create_future()
        self._waiting.append(turn)
        if not self._is_going:
            self._is_going = True
            self._loop.call_soon(self._give)
        return turn

    def owe(self, seconds: float) -> None:
        """Let the next rest be longer, for what long work took beside its turns."""
        self._owed += seconds

    def _give(self) -> None:
        turns: list[asyncio.Future[None]] = []
        while self._waiting and len(turns) < self._together:
            turn = self._waiting.popleft()
            if not turn.done():  # else its call was ended
                turns.append(turn)
        if not turns:
            self._is_going = False
            return
        # callbacks run in their order: these stand right before and behind what the turns wake
        self._loop.call_soon(self._begun)
        for turn in turns:
            turn.set_result(None)
        self._loop.call_soon(self._ended)

    def _begun(self) -> None:
        self._begin = self._loop.time()

    def _ended(self) -> None:
        self._end = self._loop.time()
        self._loop.call_soon(self._rest)

    def _rest(self) -> None:
        """Give the next turn, later if there are others: they have just had one turn of the loop."""
        now = self._loop.time()
        others, took = now - self._end, self._end - self._begin + self._owed
        self._owed = 0.0
        is_alone = now >= self._others_until
        is_short = took < (ALONE_SECONDS if is_alone else SHORT_SECONDS)
        self._together = min(2 * self._together, MOST_TOGETHER) if is_short else 1
        self._due = 0.0 if is_alone else max(0.0, self._due + BACKOFF_FACTOR * took - others)
        if self._due > LEAST_REST:
            self._loop.call_later(self._due, self._give)
            self._due = 0.0
        else:
            self._give()

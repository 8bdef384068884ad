"""Turns for what takes long: one at a time, and fair between those who ask, not between what they ask."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raftkv.errors import TooManyLogins


class Turns:
    """Who waits has its turn after one of each other address, and there after one of each other user.

    So who asks a hundred times makes nobody wait longer but itself. Of one user at one address ``most`` wait.
    """

    def __init__(self, most: int) -> None:
        self._most = most
        self._is_taken = False
        self._waiting: dict[str, dict[str, deque[asyncio.Future[None]]]] = {}

    @asynccontextmanager
    async def turn(self, address: str, user: str) -> AsyncIterator[None]:
        """Wait for a turn, which lasts as long as the block. Raises TooManyLogins."""
        if self._is_taken:
            await self._wait(address, user)
        self._is_taken = True
        try:
            yield
        finally:
            self._pass_on()

    async def _wait(self, address: str, user: str) -> None:
        users = self._waiting.setdefault(address, {})
        queue = users.setdefault(user, deque())
        if len(queue) >= self._most:
            raise TooManyLogins
        turn = asyncio.get_running_loop().create_future()
        queue.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self._pass_on()  # it had just come
            raise

    def _pass_on(self) -> None:
        """Give the turn to the next one; who had one goes behind all others."""
        while self._waiting:
            address = next(iter(self._waiting))
            users = self._waiting.pop(address)
            user = next(iter(users))
            queue = users.pop(user)
            turn = queue.popleft()
            if queue:
                users[user] = queue
            if users:
                self._waiting[address] = users
            if not turn.done():
                turn.set_result(None)
                return
        self._is_taken = False

"""Fair queue for password hashing."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager

from raftkv.errors import TooManyLogins


class LoginQueue:
    """A mutex that serves waiters round-robin by address, and within an address by user.

    So a client that sends a hundred logins delays only itself. At most ``max_waiting`` logins may wait for
    one user at one address.
    """

    def __init__(self, max_waiting: int) -> None:
        self._max_waiting = max_waiting
        self._is_taken = False
        self._waiting: dict[str, dict[str, deque[asyncio.Future[None]]]] = {}
        self._checks: dict[tuple[str, str], dict[Hashable, asyncio.Task[bool]]] = {}

    async def check(
        self, address: str, user: str, attempt: Hashable, verify: Callable[[], Awaitable[bool]]
    ) -> bool:
        """Run ``verify`` in its turn, once for all concurrent logins with an equal ``attempt``.

        So workers that share a password take one place in the queue. Joining their check must not be a cheap
        way to test a guess. Therefore a full queue refuses even a login that could join, and a check runs
        even if its callers have left. Raises TooManyLogins.
        """
        checks = self._checks.setdefault((address, user), {})
        if len(checks) >= self._max_waiting:
            raise TooManyLogins

        async def verify_in_turn() -> bool:
            try:
                async with self.turn(address, user):
                    return await verify()
            finally:
                del checks[attempt]
                if not checks:
                    del self._checks[address, user]

        if attempt not in checks:
            checks[attempt] = asyncio.create_task(verify_in_turn(), name="password-check")
        return await asyncio.shield(checks[attempt])

    @asynccontextmanager
    async def turn(self, address: str, user: str) -> AsyncIterator[None]:
        """Wait for the mutex and hold it for the block."""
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
        turn = asyncio.get_running_loop().create_future()
        queue.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self._pass_on()  # cancelled just after its turn came
            raise

    def _pass_on(self) -> None:
        """Hand the mutex to the next waiter, and move its address and user to the back of the queue."""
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

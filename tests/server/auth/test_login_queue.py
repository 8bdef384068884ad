"""The login queue: a client that sends many logins delays only itself."""

import asyncio

import pytest

from raftkv.errors import TooManyLogins
from raftkv.server.auth.login_queue import LoginQueue


async def served(
    queue: LoginQueue, logins: list[tuple[str, str]], *, without: int = -1
) -> list[tuple[str, str]]:
    """Queue these logins while the mutex is held, and return the order in which they ran."""
    order: list[tuple[str, str]] = []

    async def one(address: str, user: str) -> None:
        async with queue.turn(address, user):
            order.append((address, user))
            await asyncio.sleep(0)

    async with queue.turn("", ""):
        tasks = []
        for address, user in logins:
            tasks.append(asyncio.create_task(one(address, user)))
            await asyncio.sleep(0)
        if without >= 0:
            tasks[without].cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    return order


async def test_another_address_goes_next_however_many_logins_are_queued() -> None:
    guesses = [("1.1.1.1", "root")] * 20
    assert (await served(LoginQueue(100), [*guesses, ("2.2.2.2", "root")])).index(("2.2.2.2", "root")) == 1


async def test_another_user_at_the_same_address_goes_next() -> None:
    guesses = [("1.1.1.1", "root")] * 20
    assert (await served(LoginQueue(100), [*guesses, ("1.1.1.1", "ann")])).index(("1.1.1.1", "ann")) == 1


async def test_a_cancelled_waiter_blocks_nobody() -> None:
    queue = LoginQueue(100)
    assert await served(queue, [("a", "x"), ("b", "x"), ("c", "x")], without=1) == [("a", "x"), ("c", "x")]
    assert await served(queue, [("a", "x")]) == [("a", "x")], "the mutex is free again"


async def take(queue: LoginQueue, address: str = "a", user: str = "x") -> None:
    async with queue.turn(address, user):
        pass


async def test_a_waiter_cancelled_at_its_turn_passes_the_mutex_on() -> None:
    queue = LoginQueue(100)
    async with queue.turn("a", "x"):
        waiting = asyncio.create_task(take(queue))
        await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.wait({waiting})
    assert waiting.cancelled()
    async with asyncio.timeout(10):
        await take(queue)


async def test_the_limit_applies_per_user_and_address() -> None:
    queue = LoginQueue(2)

    def log_in(address: str, user: str, password: int) -> asyncio.Task[bool]:
        return asyncio.create_task(
            queue.check(address, user, password, lambda: asyncio.sleep(0, result=True))
        )

    async with queue.turn("a", "x"):
        waiting = [log_in("a", "x", password) for password in range(2)]
        with pytest.raises(TooManyLogins):
            await log_in("a", "x", 2)
        waiting += [log_in("b", "x", 2), log_in("a", "y", 2)]
        await asyncio.sleep(0)
    await asyncio.gather(*waiting)


async def test_sharing_a_check_is_no_cheap_way_to_test_a_guess():
    queue, go_on, verified = LoginQueue(3), asyncio.Event(), []

    async def log_in(password):
        async def verify():
            await go_on.wait()
            verified.append(password)
            return password == "right"

        return await queue.check("host", "alice", password, verify)

    honest, abandoned, last = (asyncio.create_task(log_in(one)) for one in ("right", "a", "b"))
    await asyncio.sleep(0)
    abandoned.cancel()
    await asyncio.wait({abandoned})
    for guess in ("c", "right"):
        with pytest.raises(TooManyLogins):
            await log_in(guess)
    go_on.set()
    assert (await honest, await last) == (True, False)
    assert verified == ["right", "a", "b"]
    assert not queue._checks

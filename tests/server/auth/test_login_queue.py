"""Turns: who asks often makes nobody wait but itself."""

import asyncio

import pytest

from raftkv.errors import TooManyLogins
from raftkv.server.auth.login_queue import LoginQueue


async def served(
    turns: LoginQueue, asked: list[tuple[str, str]], *, without: int = -1
) -> list[tuple[str, str]]:
    """Ask for turns in this order while one is taken; return in which order they came."""
    order: list[tuple[str, str]] = []

    async def one(address: str, user: str) -> None:
        async with turns.turn(address, user):
            order.append((address, user))
            await asyncio.sleep(0)

    async with turns.turn("", ""):
        tasks = []
        for address, user in asked:
            tasks.append(asyncio.create_task(one(address, user)))
            await asyncio.sleep(0)
        if without >= 0:
            tasks[without].cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    return order


async def test_another_address_is_next_however_many_wait_before_it() -> None:
    guesses = [("1.1.1.1", "root")] * 20
    assert (await served(LoginQueue(100), [*guesses, ("2.2.2.2", "root")])).index(("2.2.2.2", "root")) == 1


async def test_another_user_of_the_same_address_is_too() -> None:
    guesses = [("1.1.1.1", "root")] * 20
    assert (await served(LoginQueue(100), [*guesses, ("1.1.1.1", "ann")])).index(("1.1.1.1", "ann")) == 1


async def test_who_gives_up_holds_nobody_up() -> None:
    turns = LoginQueue(100)
    assert await served(turns, [("a", "x"), ("b", "x"), ("c", "x")], without=1) == [("a", "x"), ("c", "x")]
    assert await served(turns, [("a", "x")]) == [("a", "x")], "and the turn is free again"


async def take(turns: LoginQueue, address: str = "a", user: str = "x") -> None:
    async with turns.turn(address, user):
        pass


async def test_who_gives_up_when_its_turn_has_come_passes_it_on() -> None:
    turns = LoginQueue(100)
    async with turns.turn("a", "x"):
        waiting = asyncio.create_task(take(turns))
        await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.wait({waiting})
    assert waiting.cancelled()
    async with asyncio.timeout(10):
        await take(turns)


async def test_more_of_one_user_at_one_address_are_refused_and_others_not() -> None:
    turns = LoginQueue(2)
    async with turns.turn("a", "x"):
        waiting = [asyncio.create_task(take(turns)) for _ in range(2)]
        await asyncio.sleep(0)
        with pytest.raises(TooManyLogins):
            await take(turns)
        waiting += [asyncio.create_task(take(turns, "b")), asyncio.create_task(take(turns, "a", "y"))]
        await asyncio.sleep(0)
    await asyncio.gather(*waiting)

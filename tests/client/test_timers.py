"""Timers that are given to the loop late behave as if they had been given at once. In virtual time."""

import asyncio
from contextvars import ContextVar
from functools import partial
from random import Random

import pytest

from raftkv.client import timers

pytestmark = pytest.mark.usefixtures("block_loop")

owner = ContextVar("owner")


@pytest.mark.parametrize("seed", range(3))
async def test_each_timer_fires_on_time_and_in_its_own_context_unless_it_is_cancelled(seed):
    def fire(number):
        assert number not in fired
        fired[number] = (now(), owner.get())

    random, now = Random(seed), asyncio.get_running_loop().time
    started, due, fired = [], {}, {}
    for number in range(300):
        owner.set(number)
        seconds = random.choice((0, 0.5, 1, 1.01, 2, 2.01, 30)) * timers.DEFER_SECONDS
        started.append(timers.Timer(seconds, partial(fire, number), random.choice((0, timers.SILENCE_STEPS))))
        due[number] = (pytest.approx(now() + seconds, abs=1e-3), number)
        await asyncio.sleep(random.choice((0, 0, 0.3, 1.1)) * timers.DEFER_SECONDS)
        if (victim := max(number - random.randrange(4), 0)) not in fired and random.random() < 0.4:
            started[victim].cancel()
            due.pop(victim, None)
    await asyncio.sleep(60 * timers.DEFER_SECONDS)
    assert fired == due


async def test_timers_that_are_cancelled_soon_share_one_timer_of_the_loop():
    scheduled = asyncio.get_running_loop()._scheduled
    before = len(scheduled)
    for _ in range(50):
        timers.Timer(10, pytest.fail).cancel()
    assert len(scheduled) == before + 1

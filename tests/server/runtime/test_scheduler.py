"""Long work has its turns, and whoever has little to do is not behind all of it.

The loop's clock is moved by what runs, so that nothing here depends on how fast this machine is.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from raftkv.server.runtime.scheduler import BACKOFF_FACTOR, Scheduler
from tests.moved_clock import Clock

SLICE = 0.002
SMALL = 0.0005


def run(main: Callable[[Clock], Coroutine[Any, Any, None]]) -> None:
    loop = Clock()
    try:
        loop.run_until_complete(main(loop))
    finally:
        loop.close()


async def work(loop: Clock, scheduler: Scheduler, done: list[int], number: int) -> None:
    while True:
        await scheduler.next()
        loop.now += SLICE
        done.append(number)


def test_one_slice_runs_in_a_turn_of_the_loop_however_many_wait() -> None:
    async def main(loop: Clock) -> None:
        scheduler, done = Scheduler(loop), list[int]()
        tasks = [loop.create_task(work(loop, scheduler, done, number)) for number in range(50)]
        for _ in range(1000):
            scheduler.record_small_request()
            loop.now += SMALL
            before = len(done)
            await asyncio.sleep(0)
            assert len(done) <= before + 1
        assert sorted(done[:50]) == list(range(50))  # each has its turn before one has two
        for task in tasks:
            task.cancel()

    run(main)


def test_who_has_little_to_do_has_the_loop_three_times_as_long_as_long_work() -> None:
    async def main(loop: Clock) -> None:
        scheduler, done, small = Scheduler(loop), list[int](), 0
        tasks = [loop.create_task(work(loop, scheduler, done, number)) for number in range(50)]
        while loop.now < 1:
            scheduler.record_small_request()
            loop.now += SMALL
            small += 1
            await asyncio.sleep(0)
        assert done
        assert small * SMALL >= 0.95 * BACKOFF_FACTOR * len(done) * SLICE
        for task in tasks:
            task.cancel()

    run(main)


def test_long_work_rests_for_small_calls_only() -> None:
    async def main(loop: Clock) -> None:
        scheduler, done, turns = Scheduler(loop), list[int](), 0
        task = loop.create_task(work(loop, scheduler, done, 0))
        while len(done) < 100:
            loop.now += SMALL  # its own replication, for example
            turns += 1
            await asyncio.sleep(0)
        assert round(loop.now, 6) == round(len(done) * SLICE + turns * SMALL, 6)
        task.cancel()

    run(main)


def test_a_turn_of_a_call_that_was_ended_is_the_next_ones() -> None:
    async def main(loop: Clock) -> None:
        scheduler = Scheduler(loop)
        first, second = scheduler.turn(), scheduler.turn()
        first.cancel()
        await second
        await scheduler.next()

    run(main)


def test_short_ones_have_their_turns_together_until_one_takes_long() -> None:
    async def main(loop: Clock) -> None:
        scheduler = Scheduler(loop)
        scheduler.record_small_request()
        turns = [scheduler.turn() for _ in range(20)]
        turns[6].add_done_callback(lambda _: setattr(loop, "now", loop.now + SLICE))
        assert await given(loop, turns) == [1, 3, 7, 8, 10, 14, 20]

    run(main)


def test_without_small_calls_turns_are_given_together_for_some_milliseconds() -> None:
    async def main(loop: Clock) -> None:
        scheduler = Scheduler(loop)
        turns = [scheduler.turn() for _ in range(40)]
        for turn in turns:
            turn.add_done_callback(lambda _: setattr(loop, "now", loop.now + SLICE))
        assert await given(loop, turns) == [1, 3, 7, 15, 16, 18, 22, 30, 31, 33, 37, 40]

    run(main)


async def given(loop: Clock, turns: list[asyncio.Future[None]]) -> list[int]:
    """Return how many turns were given after each turn of the loop that gave some."""
    counts = [0]
    while not turns[-1].done():
        loop.now += SMALL / 100
        await asyncio.sleep(0)
        done = sum(turn.done() for turn in turns)
        if done > counts[-1]:
            counts.append(done)
    return counts[1:]

"""The scheduler: sliced work and large txns back off for small requests.

The tests advance the loop's clock themselves, so they do not depend on the speed of the machine.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from raftkv.errors import TooManyWrites
from raftkv.schema.kv import PutResponse, TxnResponse
from raftkv.server.runtime.scheduler import (
    BACKOFF_FACTOR,
    MAX_IN_FLIGHT_COST,
    QUEUED_COST_PER_WRITE,
    SECONDS_PER_OPERATION,
    SMALL_COST,
    SMALL_REQUEST_SECONDS,
    Lane,
    Scheduler,
)
from tests.virtual_time import Clock

pytestmark = pytest.mark.quick

SLICE = 0.002
SMALL = 0.0005
MAX_PENDING_WRITES = 10_000


def scheduler_on(loop: Clock, timeout: float = 3600.0) -> Scheduler:
    return Scheduler(loop, MAX_PENDING_WRITES, timeout)


def run(main: Callable[[Clock], Coroutine[Any, Any, None]]) -> None:
    loop = Clock()
    try:
        loop.run_until_complete(main(loop))
    finally:
        loop.close()


async def work(loop: Clock, scheduler: Scheduler, done: list[int], number: int, lane=Lane.LONG) -> None:
    while True:
        await scheduler.next(lane)
        loop.now += SLICE
        done.append(number)


def test_one_slice_runs_per_loop_iteration_however_many_wait() -> None:
    async def main(loop: Clock) -> None:
        scheduler, done = scheduler_on(loop), list[int]()
        tasks = [loop.create_task(work(loop, scheduler, done, number)) for number in range(50)]
        for _ in range(1000):
            scheduler.record_small_request()
            loop.now += SMALL
            before = len(done)
            await asyncio.sleep(0)
            assert len(done) <= before + 1
        assert sorted(done[:50]) == list(range(50))  # round-robin
        for task in tasks:
            task.cancel()

    run(main)


def test_small_requests_get_three_times_as_much_time_as_sliced_work() -> None:
    async def main(loop: Clock) -> None:
        scheduler, done, small = scheduler_on(loop), list[int](), 0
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


def test_sliced_work_backs_off_only_for_small_requests() -> None:
    async def main(loop: Clock) -> None:
        scheduler, done, turns = scheduler_on(loop), list[int](), 0
        task = loop.create_task(work(loop, scheduler, done, 0))
        while len(done) < 100:
            loop.now += SMALL  # its own replication, for example
            turns += 1
            await asyncio.sleep(0)
        assert round(loop.now, 6) == round(len(done) * SLICE + turns * SMALL, 6)
        task.cancel()

    run(main)


def test_a_cancelled_turn_goes_to_the_next_waiter() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        first, second = scheduler.turn(), scheduler.turn()
        first.cancel()
        await second
        await scheduler.next()

    run(main)


def test_a_lane_of_cancelled_turns_does_not_stop_the_others() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        scheduler.turn(Lane.KEY).cancel()
        turn = scheduler.turn()
        for _ in range(5):
            await asyncio.sleep(0)
        assert turn.done()

    run(main)


@pytest.mark.parametrize("first", Lane)
def test_lanes_take_turns_however_many_wait_and_whichever_began(first: Lane) -> None:
    async def main(loop: Clock) -> None:
        scheduler, done = scheduler_on(loop), list[Any]()

        async def run_slices(count: int) -> None:
            done.clear()
            while len(done) < count:
                scheduler.record_small_request()
                loop.now += SMALL
                await asyncio.sleep(0)

        tasks = [loop.create_task(work(loop, scheduler, done, first, first)) for _ in range(50)]
        await run_slices(100)
        tasks += [loop.create_task(work(loop, scheduler, done, lane, lane)) for lane in Lane]
        await run_slices(10 * len(Lane))
        assert all(9 <= done.count(lane) <= 11 for lane in Lane)
        for task in tasks:
            task.cancel()

    run(main)


def test_a_slice_that_stalls_does_not_cost_its_lane_later_turns() -> None:
    async def main(loop: Clock) -> None:
        scheduler, done = scheduler_on(loop), list[int]()
        scheduler.record_small_request()
        task = loop.create_task(work(loop, scheduler, done, 0))
        await scheduler.next(Lane.KEY)
        loop.now += 1  # a garbage collection, for example
        done.clear()
        await scheduler.next(Lane.KEY)
        assert len(done) <= 2
        task.cancel()

    run(main)


def test_quick_slices_of_one_lane_do_not_enlarge_the_batches_of_another() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        await asyncio.gather(*(scheduler.turn(Lane.KEY) for _ in range(100)))
        assert await given(loop, [scheduler.turn() for _ in range(3)]) == [1, 3]

    run(main)


def test_short_slices_are_batched_until_one_takes_long() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        scheduler.record_small_request()
        turns = [scheduler.turn() for _ in range(20)]
        turns[6].add_done_callback(lambda _: setattr(loop, "now", loop.now + SLICE))
        assert await given(loop, turns) == [1, 3, 7, 8, 10, 14, 20]

    run(main)


def test_without_small_requests_batches_grow_to_several_milliseconds() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        turns = [scheduler.turn() for _ in range(40)]
        for turn in turns:
            turn.add_done_callback(lambda _: setattr(loop, "now", loop.now + SLICE))
        assert await given(loop, turns) == [1, 3, 7, 15, 16, 18, 22, 30, 31, 33, 37, 40]

    run(main)


async def given(loop: Clock, turns: list[asyncio.Future[None]]) -> list[int]:
    """Return the running count of completed turns after each loop iteration that completed any."""
    counts = [0]
    while not turns[-1].done():
        loop.now += SMALL / 100
        await asyncio.sleep(0)
        done = sum(turn.done() for turn in turns)
        if done > counts[-1]:
            counts.append(done)
    return counts[1:]


class Txn:
    """A txn that is in flight from its admission until ``end``."""

    def __init__(self, scheduler: Scheduler, cost: int) -> None:
        self.begun, self._end = asyncio.Event(), asyncio.Event()
        self.task = asyncio.create_task(self._run(scheduler, cost))

    async def _run(self, scheduler: Scheduler, cost: int) -> None:
        async with scheduler.admit(cost):
            self.begun.set()
            await self._end.wait()

    async def end(self) -> None:
        self._end.set()
        await self.task


async def begun(txns: list[Txn]) -> list[bool]:
    for _ in range(5):
        await asyncio.sleep(0)
    return [txn.begun.is_set() for txn in txns]


def test_cost_in_flight_is_limited_and_an_oversized_txn_runs_alone() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        each = MAX_IN_FLIGHT_COST // 2
        all_ = [Txn(scheduler, cost) for cost in (each, each, each, 10 * MAX_IN_FLIGHT_COST, SMALL_COST + 1)]
        assert await begun(all_) == [True, True, False, False, False]
        await all_[1].end()
        assert await begun(all_) == [True, True, True, False, False]
        await all_[0].end()
        await all_[2].end()
        assert await begun(all_) == [True, True, True, True, False]
        await all_[3].end()
        await all_[4].end()

    run(main)


@pytest.mark.parametrize("others", [0, 1])
@pytest.mark.parametrize(("took", "rest"), [(0.02, 0.02), (10.0, MAX_IN_FLIGHT_COST * SECONDS_PER_OPERATION)])
def test_backoff_equals_the_txns_duration_capped_by_its_cost(others: int, took: float, rest: float) -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        first, second = Txn(scheduler, MAX_IN_FLIGHT_COST), Txn(scheduler, MAX_IN_FLIGHT_COST)
        assert await begun([first, second]) == [True, False]
        for _ in range(others):
            scheduler.record_small_request()
        loop.now += took
        await first.end()
        ended = loop.now
        await second.begun.wait()
        assert loop.now - ended == pytest.approx(rest * others)
        await second.end()

    run(main)


def test_a_cancelled_txn_does_not_block_the_queue() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        async with scheduler.admit(MAX_IN_FLIGHT_COST):
            all_ = [Txn(scheduler, MAX_IN_FLIGHT_COST) for _ in range(3)]
            assert await begun(all_) == [False, False, False]
            all_[0].task.cancel()
            await asyncio.sleep(0)
        all_[1].task.cancel()  # it has just been admitted
        assert await begun(all_) == [False, False, True]
        await all_[2].end()

    run(main)


def test_queued_cost_is_bounded() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        all_ = [
            Txn(scheduler, cost)
            for cost in (SMALL_COST + 1, MAX_PENDING_WRITES * QUEUED_COST_PER_WRITE, SMALL_COST + 1)
        ]
        await begun(all_)
        with pytest.raises(TooManyWrites):
            await all_[2].task
        await all_[0].end()
        await all_[1].end()

    run(main)


def test_waiting_for_admission_times_out() -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop, timeout=7.0)
        first, second = Txn(scheduler, MAX_IN_FLIGHT_COST), Txn(scheduler, MAX_IN_FLIGHT_COST)
        with pytest.raises(TooManyWrites):
            await second.task
        assert loop.now == pytest.approx(7.0)
        await first.end()
        async with scheduler.admit(MAX_IN_FLIGHT_COST):
            pass

    run(main)


@pytest.mark.parametrize(
    ("event", "backs_off"),
    [("put", True), ("small txn", True), ("short reply to a large txn", False), ("put long ago", False)],
)
def test_only_recent_small_requests_make_large_txns_back_off(event: str, backs_off: bool) -> None:
    async def main(loop: Clock) -> None:
        scheduler = scheduler_on(loop)
        if event == "small txn":
            async with scheduler.admit(SMALL_COST):
                pass
        else:
            scheduler.record_small_request(PutResponse() if event.startswith("put") else TxnResponse())
        if event == "put long ago":
            loop.now += 2 * SMALL_REQUEST_SECONDS
        first, second = Txn(scheduler, MAX_IN_FLIGHT_COST), Txn(scheduler, MAX_IN_FLIGHT_COST)
        assert await begun([first, second]) == [True, False]
        loop.now += 0.01
        await first.end()
        ended = loop.now
        await second.begun.wait()
        assert loop.now - ended == pytest.approx(0.01 if backs_off else 0)
        await second.end()

    run(main)

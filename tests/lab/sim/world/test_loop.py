"""The virtual-time loop: callback order, clocks, pauses and crashes."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import aclosing
from random import Random
from typing import Any

import pytest

from raftkv.lab.sim.world import loop as loop_module
from raftkv.lab.sim.world.loop import Deadlock, Incarnation, Livelock, SimLoop, close_tasks


@pytest.fixture
def loop() -> Iterator[SimLoop]:
    one = SimLoop()
    asyncio.set_event_loop(one)
    yield one
    asyncio.set_event_loop(None)
    one.close()


def clock_of(loop: SimLoop, seen: list[Any], name: str, *waits: float) -> Coroutine[Any, Any, None]:
    async def work() -> None:
        for wait in waits:
            await asyncio.sleep(wait)
            seen.append((name, round(loop.time(), 6)))

    return work()


def test_time_advances_only_when_no_callback_is_ready(loop: SimLoop) -> None:
    seen: list[Any] = []

    async def busy() -> None:
        for _ in range(1000):
            await asyncio.sleep(0)
        seen.append(loop.now)
        await asyncio.sleep(86_400)
        seen.append(loop.now)

    loop.run_until_complete(busy())
    assert seen == [0.0, 86_400.0]


def test_a_task_group_cancels_its_tasks_in_the_same_order_in_every_run() -> None:
    """A group keeps its tasks in a set, whose order would otherwise depend on their addresses."""
    tasks: list[asyncio.Task[None]] = []  # while they are alive, those of the next run get other addresses

    async def wait(number: int, cancelled: list[int]) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.append(number)

    async def run() -> list[int]:
        cancelled: list[int] = []
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1), asyncio.TaskGroup() as group:
                tasks.extend(group.create_task(wait(number, cancelled)) for number in range(50))
        return cancelled

    first, *others = (asyncio.run(run(), loop_factory=SimLoop) for _ in range(5))
    assert sorted(first) == list(range(50))
    assert others == [first] * 4


def test_callbacks_run_in_order_and_equal_timers_in_creation_order(loop: SimLoop) -> None:
    seen: list[str] = []
    loop.call_later(2, seen.append, "later")
    loop.call_later(1, seen.append, "first of two")
    loop.call_later(1, seen.append, "second of two")
    loop.call_soon(seen.append, "at once")
    loop.call_soon(seen.append, "then")
    loop.run_until_complete(asyncio.sleep(3))
    assert seen == ["at once", "then", "first of two", "second of two", "later"]


def test_overdue_timer_runs_after_ready_callbacks(loop: SimLoop) -> None:
    seen: list[str] = []

    async def work() -> None:
        await asyncio.sleep(1)
        loop.call_at(0.5, seen.append, "late")
        loop.call_soon(seen.append, "due")
        await asyncio.sleep(0.1)
        assert loop.now == 1.1

    loop.run_until_complete(work())
    assert seen == ["due", "late"]


def test_cancelled_callback_does_not_run(loop: SimLoop) -> None:
    seen: list[str] = []
    timer, soon = loop.call_later(1, seen.append, "timer"), loop.call_soon(seen.append, "soon")
    assert timer.when() == 1.0 and not timer.cancelled()
    timer.cancel()
    soon.cancel()
    assert timer.cancelled()
    loop.run_until_complete(asyncio.sleep(2))
    assert seen == []


def test_timeouts_and_cancellation_work_as_on_any_loop(loop: SimLoop) -> None:
    async def work() -> float:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(3):
                await asyncio.Event().wait()
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.sleep(2))
            sleeper = group.create_task(asyncio.sleep(100))
            await asyncio.sleep(1)
            sleeper.cancel()
        return loop.now

    assert loop.run_until_complete(work()) == 5.0


def test_a_member_has_a_clock_that_drifts_and_an_offset(loop: SimLoop) -> None:
    seen: list[Any] = []
    fast = Incarnation("fast", drift=2.0, offset=100.0)
    loop.spawn(fast, clock_of(loop, seen, "fast", 4, 4), "work")
    loop.run_until_complete(clock_of(loop, seen, "world", 3, 2))
    assert seen == [("fast", 104.0), ("world", 3.0), ("fast", 108.0), ("world", 5.0)]


@pytest.mark.parametrize("drift", [0.5, 2.0])
def test_a_pending_timer_follows_a_change_of_drift(loop: SimLoop, drift: float) -> None:
    async def sleep() -> float:
        await asyncio.sleep(2)
        return loop.time()

    one = Incarnation("one")
    loop.call_world_at(1.0, loop.set_drift, one, drift)
    assert loop.run_until_complete(loop.spawn(one, sleep(), "sleep")) == pytest.approx(2.0)
    assert loop.now == pytest.approx(1 + 1 / drift)


def test_changing_drift_does_not_make_the_clock_jump(loop: SimLoop) -> None:
    one = Incarnation("one", drift=1.1, offset=3.0)
    shown = one.to_local_time(10.0)
    one.set_drift(0.5, 10.0)
    assert one.to_local_time(10.0) == pytest.approx(shown)
    assert one.to_local_time(12.0) == pytest.approx(shown + 1.0)
    assert one.to_loop_time(one.to_local_time(17.0)) == pytest.approx(17.0)


def test_timer_never_fires_early_on_a_drifting_clock() -> None:
    rng = Random(1)
    for _ in range(1000):
        member = Incarnation("n1", drift=rng.uniform(0.5, 2.0), offset=rng.uniform(-10.0, 10.0))
        when = rng.uniform(0.0, 100.0)
        early = member.to_local_time(member.to_loop_time(when)) - when
        assert 0 <= early < 1e-9


def test_paused_member_runs_its_callbacks_after_resume(loop: SimLoop) -> None:
    seen: list[Any] = []
    one = Incarnation("one")
    loop.spawn(one, clock_of(loop, seen, "one", 1, 1, 1), "work")

    async def world() -> None:
        await asyncio.sleep(1.5)
        loop.pause(one)
        await asyncio.sleep(5)
        assert seen == [("one", 1.0)]
        loop.resume(one)
        await asyncio.sleep(5)

    loop.run_until_complete(world())
    assert seen == [("one", 1.0), ("one", 6.5), ("one", 7.5)]


@pytest.mark.parametrize("end", ["end", "pause then end"])
def test_stopped_member_runs_nothing_not_even_finally_blocks(loop: SimLoop, end: str) -> None:
    seen: list[Any] = []
    one = Incarnation("one")

    async def work() -> None:
        try:
            await asyncio.sleep(2)
            seen.append("went on")
        finally:
            seen.append("finally")

    async def world() -> None:
        loop.spawn(one, work(), "work")
        await asyncio.sleep(1)
        if end != "end":
            loop.pause(one)
            await asyncio.sleep(5)  # its timer fires during the pause
        loop.end(one)
        loop.resume(one)
        await asyncio.sleep(5)

    loop.run_until_complete(world())
    assert seen == []
    close_tasks(one)
    assert seen == ["finally"], "finally blocks run only when the tasks are closed"
    assert one.tasks == {}


def test_stop_discards_callbacks_that_were_already_ready(loop: SimLoop) -> None:
    """Timers owned by the world still run."""
    seen: list[str] = []
    one = Incarnation("one")

    async def work() -> None:
        loop.call_soon(seen.append, "soon")
        loop.call_later(1, seen.append, "later")
        loop.call_world_at(loop.now + 1, seen.append, "in the world's name")
        loop.call_soon(loop.end, one)
        loop.call_soon(seen.append, "too late")
        await asyncio.sleep(0)

    loop.spawn(one, work(), "work")
    loop.run_until_complete(asyncio.sleep(3))
    assert seen == ["soon", "in the world's name"]
    close_tasks(one)


def test_close_tasks_ends_a_coroutine_that_awaits_in_finally(loop: SimLoop) -> None:
    one = Incarnation("one")
    seen: list[str] = []

    async def stubborn() -> None:
        try:
            await asyncio.sleep(10)
        finally:
            seen.append("begins to clean up")
            await asyncio.sleep(10)
            seen.append("never")

    loop.spawn(one, stubborn(), "work")
    loop.run_until_complete(asyncio.sleep(1))
    loop.end(one)
    close_tasks(one)
    assert seen == ["begins to clean up"]


def test_close_tasks_unwinds_the_generators_that_a_task_awaits(loop: SimLoop) -> None:
    one = Incarnation("one")
    closed: list[int] = []

    async def nested(depth):
        try:
            yield await (first_of(nested(depth - 1)) if depth else asyncio.sleep(10))
        finally:
            closed.append(depth)

    async def first_of(generator):
        async with aclosing(generator):
            return await anext(generator)

    loop.spawn(one, first_of(nested(2)), "work")
    loop.run_until_complete(asyncio.sleep(1))
    loop.end(one)
    close_tasks(one)
    assert closed == [0, 1, 2]


def test_tasks_and_callbacks_inherit_their_owner(loop: SimLoop) -> None:
    seen: list[float] = []
    one = Incarnation("one", offset=50.0)

    async def child() -> None:
        await asyncio.sleep(1)
        seen.append(loop.time())

    async def parent() -> None:
        await asyncio.create_task(child())

    loop.spawn(one, parent(), "work")
    loop.run_until_complete(asyncio.sleep(2))
    assert seen == [51.0]
    assert len(one.tasks) == 2


def test_deadlock_is_detected(loop: SimLoop) -> None:
    with pytest.raises(Deadlock, match=r"at 2\.0"):
        loop.run_until_complete(after(2.0, lambda: asyncio.Event().wait()))


def test_livelock_is_detected(loop: SimLoop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loop_module, "MAX_ROUNDS_PER_INSTANT", 100)

    async def forever() -> None:
        while True:
            await asyncio.sleep(0)

    with pytest.raises(Livelock, match=r"at 1\.0"):
        loop.run_until_complete(after(1.0, forever))
    for task in asyncio.all_tasks(loop):
        task._log_destroy_pending = False
        task.get_coro().close()  # type: ignore[union-attr]


def after(seconds: float, work: Callable[[], Coroutine[Any, Any, Any]]) -> Coroutine[Any, Any, None]:
    async def first() -> None:
        await asyncio.sleep(seconds)
        await work()

    return first()


def test_callback_error_is_recorded_with_its_owner(loop: SimLoop) -> None:
    one = Incarnation("one")

    async def work() -> None:
        loop.call_soon(int, "no number")
        await asyncio.sleep(0)

    loop.spawn(one, work(), "work")
    loop.run_until_complete(asyncio.sleep(1))
    ((owner, context),) = loop.failures
    assert owner is one and isinstance(context["exception"], ValueError)


def test_there_are_no_threads(loop: SimLoop) -> None:
    with pytest.raises(AssertionError, match="thread"):
        loop.run_until_complete(asyncio.to_thread(len, ""))


def test_slow_steps_let_timers_come_between_and_keep_the_order_of_a_member(loop: SimLoop) -> None:
    seen: list[str] = []

    async def yielding(name: str) -> None:
        for _ in range(200):
            seen.append(name)
            await asyncio.sleep(0)

    member = Incarnation("n1")
    loop.slow_down(Random(0))
    loop.call_world_at(0.002, seen.append, "timer")
    loop.run_until_complete(asyncio.gather(*(loop.spawn(member, yielding(name), name) for name in "ab")))
    assert 0 < seen.index("timer") < 400
    assert [name for name in seen if name != "timer"] == ["a", "b"] * 200

"""The read barrier: a read passes only with a read index that this process requested after it began."""

import asyncio

import pytest

from raftkv.errors import NoLeader, RequestTimedOut
from raftkv.raft import ReadState
from raftkv.server.node.read_index import RETRY_TICKS, ReadBarrier

pytestmark = pytest.mark.quick


class Harness:
    """A barrier whose read-index requests are recorded in ``contexts``."""

    def __init__(self, boot: int = 1, timeout: float = 60.0) -> None:
        self.contexts: list[int] = []
        self.leaderless = False
        self.barrier = ReadBarrier(asyncio.get_running_loop(), boot, timeout, self.request_index, self.wake)

    def request_index(self, context: int) -> None:
        if self.leaderless:
            raise NoLeader("none")
        self.contexts.append(context)

    def wake(self) -> None:
        self.barrier.start_round()

    async def read(self) -> asyncio.Task[None]:
        task = asyncio.create_task(self.barrier.wait())
        await asyncio.sleep(0)
        self.barrier.start_round()
        return task


async def is_done(task: asyncio.Task[None]) -> bool:
    await asyncio.sleep(0)
    return task.done()


async def test_a_read_waits_for_its_index_to_be_applied() -> None:
    harness = Harness()
    read = await harness.read()
    harness.barrier.set_read_index(ReadState(harness.contexts[0], 7), applied_index=6)
    assert not await is_done(read)
    harness.barrier.release(7)
    await read


async def test_a_read_that_comes_during_a_round_waits_for_the_next() -> None:
    harness = Harness()
    first = await harness.read()
    second = await harness.read()
    harness.barrier.set_read_index(ReadState(harness.contexts[0], 7), applied_index=7)
    await first
    assert not await is_done(second)
    harness.barrier.set_read_index(ReadState(harness.contexts[1], 7), applied_index=7)
    await second


async def test_reply_from_before_a_restart_is_ignored() -> None:
    """Its index may be older than writes that were acknowledged since."""
    earlier, later = Harness(boot=1), Harness(boot=2)
    await earlier.read()
    read = await later.read()
    assert earlier.contexts[0] != later.contexts[0]
    later.barrier.set_read_index(ReadState(earlier.contexts[0], 1), applied_index=9)
    assert not await is_done(read)
    read.cancel()


async def test_a_late_reply_serves_only_the_reads_that_began_before_its_request() -> None:
    harness = Harness()
    first = await harness.read()
    second = await harness.read()
    harness.barrier.retry_round()
    harness.barrier.set_read_index(ReadState(harness.contexts[0], 1), applied_index=9)
    assert await is_done(first)
    assert not await is_done(second)
    harness.barrier.set_read_index(ReadState(harness.contexts[1], 9), applied_index=9)
    await second


async def test_the_reply_to_a_retry_serves_the_reads_that_were_queued_too() -> None:
    harness = Harness()
    reads = [await harness.read(), await harness.read()]
    harness.barrier.retry_round()
    harness.barrier.set_read_index(ReadState(harness.contexts[1], 9), applied_index=9)
    assert [await is_done(read) for read in reads] == [True, True]


async def test_a_reply_to_a_context_that_was_never_used_is_ignored() -> None:
    """After a rollback of the directory and the clock, an earlier process may have had higher contexts."""
    harness = Harness()
    read = await harness.read()
    harness.barrier.set_read_index(ReadState(harness.contexts[0] + 1, 1), applied_index=9)
    assert not await is_done(read)
    read.cancel()


async def test_round_without_a_reply_is_retried() -> None:
    harness = Harness()
    read = await harness.read()
    for _ in range(RETRY_TICKS):
        harness.barrier.tick()
    assert len(harness.contexts) == 2
    harness.barrier.set_read_index(ReadState(harness.contexts[1], 1), applied_index=1)
    await read


async def test_round_starts_once_there_is_a_leader() -> None:
    harness = Harness()
    harness.leaderless = True
    read = await harness.read()
    assert harness.contexts == []
    harness.leaderless = False
    harness.barrier.retry_round()
    harness.barrier.set_read_index(ReadState(harness.contexts[0], 1), applied_index=1)
    await read


async def test_read_times_out() -> None:
    harness = Harness(timeout=-1.0)
    read = await harness.read()
    harness.barrier.tick()
    with pytest.raises(RequestTimedOut):
        await read


async def test_slow_rounds_and_timed_out_reads_are_counted() -> None:
    harness = Harness(timeout=0.0)
    read = await harness.read()
    harness.barrier.tick()
    with pytest.raises(RequestTimedOut):
        await read
    assert (harness.barrier.slow, harness.barrier.failed) == (0, 1)
    patient = Harness()
    read = await patient.read()
    for _ in range(3 * RETRY_TICKS):
        patient.barrier.tick()
    assert (patient.barrier.slow, patient.barrier.failed) == (3, 0)
    patient.barrier.set_read_index(ReadState(patient.contexts[-1], 1), applied_index=1)
    await read

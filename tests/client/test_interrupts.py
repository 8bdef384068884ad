"""Leaving a block releases its lock: cancellation at every await, and Ctrl-C at every line.

The TTL is far longer than any wait here, so a key can only go because it was released.
"""

import asyncio
import inspect
import linecache
import sys
import types
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

import raftkv.client
from raftkv.client import BlockingClient, Client, lock
from raftkv.platform.processes import wait_until

TTL = 600
SECONDS = 30
PACKAGE = str(Path(raftkv.client.__file__).parent)

BLOCKS = {
    "lock": lambda client, name: client.lock(name, ttl=TTL),
    "try_lock": lambda client, name: client.try_lock(name, ttl=TTL),
    "campaign": lambda client, name: client.election(name).campaign("v", ttl=TTL, timeout=SECONDS),
}
KINDS = ["lock", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("try_lock", "campaign"))]

pytestmark = pytest.mark.e2e


@pytest.fixture(params=["raftkv", "etcd"])
def system(request, urls_of):
    return urls_of(request.param)


@pytest.fixture
def observer(system):
    with BlockingClient(system) as client:
        yield client


def becomes_free(observer, name):
    return wait_until(lambda: observer.get_prefix(name).count == 0, SECONDS, 0.005)


@types.coroutine
def before_each_await(coroutine, hook):
    """Run a coroutine, and call ``hook`` whenever it is about to be suspended."""
    resume, value = coroutine.send, None
    while True:
        try:
            awaited = resume(value)
        except StopIteration as done:
            return done.value
        hook()
        try:
            resume, value = coroutine.send, (yield awaited)
        except BaseException as error:  # noqa: BLE001 - passed on
            resume, value = coroutine.throw, error


async def cancelled_at(point, coroutine, *, again):
    """Cancel a coroutine at an await, and with ``again`` at all later ones as anyio does.

    Return False if it ended before that point.
    """
    awaits = count()

    def hook():
        if (number := next(awaits)) == point or (again and number > point):
            task.cancel()

    async def run():
        await before_each_await(coroutine, hook)

    task = asyncio.create_task(run())
    await asyncio.wait({task})
    assert task.cancelled() == (next(awaits) > point), task
    return task.cancelled()


@pytest.mark.parametrize("kind", BLOCKS)
@pytest.mark.parametrize("again", [False, True])
@pytest.mark.parametrize("closes", [False, True])
async def test_cancellation_at_every_await(system, observer, name, kind, *, again, closes):
    async def block(client, key):
        async with BLOCKS[kind](client, key):
            await asyncio.sleep(0)

    async def with_its_own_client(key):
        async with Client(system) as client:
            await block(client, key)

    before = asyncio.all_tasks()
    async with Client(system) as shared:
        for point in count():
            key = f"{name}{point}"
            work = with_its_own_client(key) if closes else block(shared, key)
            was_cancelled = await cancelled_at(point, work, again=again)
            assert await asyncio.to_thread(becomes_free, observer, key), f"await {point}"
            if not was_cancelled:
                break
    assert point >= 4
    if left := asyncio.all_tasks() - before:
        assert not (await asyncio.wait(left, timeout=SECONDS))[1]
    assert becomes_free(observer, name)


class Interrupter:
    """A trace function that raises KeyboardInterrupt at one line of the client, in the calling thread."""

    def __init__(self, point):
        self.where = ""
        self._left = point
        self._blocks = set()

    def __call__(self, frame, event, _):
        code = frame.f_code
        if not code.co_filename.startswith(PACKAGE) or code.co_flags & inspect.CO_GENERATOR:
            return None
        if any(
            outer.f_code.co_filename.endswith("weakref.py") for outer in (frame.f_back, frame.f_back.f_back)
        ):
            return None  # Python ignores an exception in a finalizer
        text = linecache.getline(code.co_filename, frame.f_lineno).strip()
        if event == "line" and text == "with self._lock:":
            self._blocks ^= {frame}
            if frame not in self._blocks:
                return self  # no signal handler runs between a block and the release of a built-in lock
        if event in ("call", "line"):
            self._left -= 1
            if self._left == -1:
                self.where = f"{Path(code.co_filename).name}:{frame.f_lineno}: {text}"
                self._blocks.clear()
                raise KeyboardInterrupt
        return self


@pytest.mark.parametrize("kind", KINDS)
def test_interrupt_at_every_line(system, observer, name, kind):
    """The acquisition and its result stay referenced, as in a notebook, and the acquisition is reused."""
    kept, tracer = [], sys.gettrace()
    with BlockingClient(system) as client:
        acquisition = BLOCKS[kind](client, name + "lock")
        for point in count():
            interrupter = Interrupter(point)
            with suppress(KeyboardInterrupt):
                sys.settrace(interrupter)
                try:
                    with acquisition as held:
                        kept.append(held)
                finally:
                    sys.settrace(tracer)
            with observer.lock(name + "lock", timeout=SECONDS):
                assert all(held is None or held.lost.is_set() for held in kept), interrupter.where
            if not interrupter.where:
                break
        assert point > 50
        assert becomes_free(observer, name)


async def test_dropped_holder_warns_and_stays_held(system, name):
    async with Client(system) as client:
        with pytest.warns(RuntimeWarning, match=f"nothing refers to the lock '{name}'"):
            await client.lock(name).acquire()
        async with client.try_lock(name) as second:
            assert second is None


async def test_candidate_whose_key_was_deleted_in_the_queue_does_not_lead(system, name, monkeypatch):
    monkeypatch.setattr(lock, "CLAIM_DELAY_SECONDS", TTL)
    async with Client(system) as client, asyncio.timeout(SECONDS):
        election = client.election(name)
        async with client.watch(name, prefix=True) as changes, election.campaign("first"):
            waiting = asyncio.create_task(election.campaign("second").acquire())
            queued = [await anext(changes), await anext(changes)][1]
            await client.delete(queued.key)
        second = await waiting
        assert second.key != queued.key
        assert (await election.leader()).key == second.key

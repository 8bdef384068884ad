"""The manual's guarantees for outages, holders and blocks, with its figures, in virtual time."""

import asyncio
import re
from contextlib import suppress

import pytest

from raftkv.client import Client, OutcomeUnknown
from raftkv.platform import clock
from tests.client.fake import Member, is_silent, refuses, succeeds
from tests.client.network import network

pytestmark = pytest.mark.usefixtures("block_loop")

BLOCKS = {
    "lock": lambda client: client.lock("job", ttl=600),
    "campaign": lambda client: client.election("job").campaign("v", ttl=600),
    "lease": lambda client: client.lease(600),
}


async def test_a_call_without_a_timeout_warns_at_once_then_every_30_seconds_and_when_it_gets_through(caplog):
    busy = refuses("raftkv: too many logins of this user are waiting, try again later", 8, 429)
    async with Member(busy).serving() as member, Client(member.url, timeout=None) as client:
        call = asyncio.create_task(client.put("key"))
        await asyncio.sleep(70)
        member.handler = succeeds
        await call
    expected = ("keeps trying", "trying after 3[01] s", "trying after 6[0-2] s", "reached the cluster")
    for pattern, record in zip(expected, caplog.records, strict=True):
        assert (record.name, record.levelname) == ("raftkv.client", "WARNING")
        assert re.search(pattern, record.message)


async def test_a_write_without_a_timeout_can_still_have_an_unknown_outcome():
    async with Member(is_silent).serving() as member, Client(member.url, timeout=None) as client:
        with pytest.raises(OutcomeUnknown):
            await client.put("key")
        assert len(member.received) == 1


@pytest.mark.parametrize("kind", ["lock", "campaign"])
async def test_a_contender_without_a_timeout_outlasts_that_of_its_client(kind):
    async with network() as front, Client(front.url) as client:
        front.running.clear()
        asyncio.get_running_loop().call_later(35, front.running.set)
        async with BLOCKS[kind](client) as held:
            assert await client.get(held.key)


async def test_a_holder_without_renewals_is_told_after_nine_tenths_of_the_ttl(caplog):
    async with network() as front, Client(front.url) as client, client.lock("job", ttl=10) as held:
        front.running.clear()
        await asyncio.sleep(8.8)
        assert not held.lost.is_set()
        await asyncio.wait_for(held.lost.wait(), 0.3)
    assert "the lock 'job' is lost: the lease was not renewed in time" in caplog.text


async def test_a_lock_that_cannot_be_released_is_no_longer_renewed():
    async with network() as front, Client(front.url, timeout=1) as client:
        async with client.lock("job", ttl=30):
            front.running.clear()
        front.running.set()
        await asyncio.sleep(30)
        assert "/v3/lease/keepalive" not in front.requests


async def hold(block, cleanup_seconds):
    async with block:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(cleanup_seconds)


async def in_child_task(work):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(work)


@pytest.mark.parametrize("kind", BLOCKS)
@pytest.mark.parametrize("depth", [0, 1, 3])
async def test_a_cancelled_task_releases_although_its_client_is_closed_at_once(kind, depth):
    async with network() as front:
        async with Client(front.url) as client:
            work = hold(BLOCKS[kind](client), cleanup_seconds=2)
            for _ in range(depth):
                work = in_child_task(work)
            task = asyncio.create_task(work)
            await asyncio.sleep(1)
            task.cancel()
            began = clock.now()
        assert front.requests["/v3/lease/revoke"] == 1
        assert round(clock.now() - began) == 2
        await asyncio.wait({task})


@pytest.mark.parametrize(("is_cancelled", "seconds"), [(False, 0), (True, 5)])
async def test_closing_does_not_release_a_lock_whose_block_still_runs(is_cancelled, seconds):
    async with network() as front:
        async with Client(front.url) as client:
            task = asyncio.create_task(hold(BLOCKS["lock"](client), cleanup_seconds=20))
            await asyncio.sleep(1)
            if is_cancelled:
                task.cancel()
            began = clock.now()
        assert round(clock.now() - began) == seconds
        assert "/v3/lease/revoke" not in front.requests
        task.cancel()
        await asyncio.wait({task})


@pytest.mark.parametrize("kind", BLOCKS)
@pytest.mark.parametrize("seconds", [10, None])
async def test_closing_waits_5_seconds_in_all_for_a_store_that_does_not_answer(kind, seconds):
    async with network() as front:
        async with Client(front.url, timeout=seconds) as client:
            task = asyncio.create_task(hold(BLOCKS[kind](client), cleanup_seconds=2))
            await asyncio.sleep(1)
            front.running.clear()
            task.cancel()
            began = clock.now()
        await asyncio.wait({task})
        assert round(clock.now() - began) == 5


async def test_closing_ends_an_earlier_release_without_cancelling_its_caller():
    async with network() as front:
        async with Client(front.url, timeout=None) as client:
            lease = await client.lease(600)
            front.running.clear()
            releasing = asyncio.create_task(lease.release())
            await asyncio.sleep(1)
            began = clock.now()
        await releasing
        assert round(clock.now() - began) == 5


async def test_a_release_during_closing_leaves_a_frozen_member_in_time():
    async with network() as front, Member(succeeds).serving() as other:
        async with Client([front.url, other.url], timeout=60) as client:
            task = asyncio.create_task(hold(BLOCKS["lease"](client), cleanup_seconds=0))
            await asyncio.sleep(1)
            front.running.clear()
            task.cancel()
            began = clock.now()
        assert len(other.received) == 1
        assert clock.now() - began < 5


async def test_closing_does_not_wait_for_a_task_that_outlived_a_cancellation_before_its_block():
    async def work(client):
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(1)
        async with client.lock("job") as held:
            await held.lost.wait()

    async with network() as front:
        async with Client(front.url) as client:
            task = asyncio.create_task(work(client))
            await asyncio.sleep(1)
            began = clock.now()
        assert round(clock.now() - began) == 0
        await task


async def test_a_cancelled_task_that_closes_through_another_task_does_not_wait_for_itself():
    async def work(client):
        async with client.lease(60), client.lock("job"):
            asyncio.current_task().cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(1)
            began = clock.now()
            await asyncio.shield(client.close())
            return clock.now() - began

    async with network() as front, Client(front.url) as client:
        assert round(await asyncio.create_task(work(client))) == 0


async def test_a_cancelled_task_that_closes_its_client_does_not_wait_for_itself():
    async with network() as front, Client(front.url) as client, client.lock("job"):
        began = clock.now()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1), client:
                await asyncio.Event().wait()
        assert round(clock.now() - began) == 1


async def test_an_observer_hears_nothing_when_the_post_falls_vacant():
    async with network() as front, Client(front.url) as client, client.election("job").observe() as leaders:
        async with BLOCKS["campaign"](client):
            await anext(leaders)
        with pytest.raises(TimeoutError):
            await leaders.next(timeout=20)

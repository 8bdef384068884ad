"""Since when a live copy may be stale, with heartbeats and with etcd's probes. In virtual time."""

import asyncio

import pytest

from raftkv.client import Client
from raftkv.platform import clock
from tests.client.network import MODES, network

pytestmark = [
    pytest.mark.usefixtures("block_loop"),
    pytest.mark.parametrize("sends_heartbeats", [True, False]),
]


@pytest.mark.parametrize("mode", MODES)
async def test_idle_copies_are_never_stale(sends_heartbeats, mode):
    policy = "source" if mode == "tcp" else "round robin"
    async with (
        network(sends_heartbeats=sends_heartbeats, mode=mode, policy=policy) as front,
        Client(front.url) as client,
        Client(front.store_url) as operator,
    ):
        copies = [await client.live_copy(f"app/{n}").__aenter__() for n in range(5 if mode == "tcp" else 1)]
        for _ in range(60):
            await operator.put("other")
            await asyncio.sleep(1)
            assert {copy.stale_since for copy in copies} == {None}


async def test_a_silent_outage_counts_from_the_last_sign_of_life_until_the_copy_is_back(sends_heartbeats):
    async with (
        network(sends_heartbeats=sends_heartbeats) as front,
        Client(front.url) as client,
        Client(front.store_url) as operator,
        client.live_copy("app/") as copy,
    ):
        await asyncio.sleep(61)
        front.running.clear()
        cut_at = clock.now()
        await operator.put("app/missed")
        await asyncio.sleep(10)
        assert cut_at - 5 <= (since := copy.stale_since) <= cut_at
        await asyncio.sleep(60)
        assert (copy.stale_since, len(copy.state)) == (since, 0)
        front.running.set()
        for _ in range(600):
            await asyncio.sleep(0.1)
            assert copy.stale_since == (None if copy.state else since)
        assert copy.state


async def test_a_copy_whose_loop_was_blocked_is_stale_until_it_hears_again(sends_heartbeats, block_loop):
    async with (
        network(sends_heartbeats=sends_heartbeats) as front,
        Client(front.url) as client,
        client.live_copy("app/") as copy,
    ):
        blocked_at = clock.now()
        block_loop(11)
        assert copy.stale_since == pytest.approx(blocked_at, abs=0.1)
        await asyncio.sleep(6)
        assert copy.stale_since is None

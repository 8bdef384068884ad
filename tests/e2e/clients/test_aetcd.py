"""The third-party asyncio client aetcd behaves the same on etcd and on raftkv."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from itertools import cycle
from urllib.parse import urlsplit

import aetcd
import aiohttp
import pytest

pytestmark = pytest.mark.e2e

SECONDS = 30
HOLDERS = 6


@pytest.fixture
async def clients(urls: list[str]) -> AsyncIterator[list[aetcd.Client]]:
    """Three clients, on different members if there are enough."""
    async with AsyncExitStack() as stack:
        places = [urlsplit(url) for url, _ in zip(cycle(urls), range(3), strict=False)]
        yield [
            await stack.enter_async_context(aetcd.Client(place.hostname, place.port, timeout=SECONDS))
            for place in places
        ]


async def test_keys_are_written_read_and_deleted(clients: list[aetcd.Client], name: bytes) -> None:
    first, second, third = clients
    await first.put(name + b"a", b"1")
    assert (await second.put(name + b"a", b"2", prev_kv=True)).prev_kv.value == b"1"
    await third.put(name + b"b", b"3")
    found = await first.get(name + b"a")
    assert (found.value, found.version) == (b"2", 2)
    pairs = await second.get_prefix(name, sort_order="descend", sort_target="key")
    assert [(pair.key, pair.value) for pair in pairs] == [(name + b"b", b"3"), (name + b"a", b"2")]
    assert (await third.delete(name + b"a", prev_kv=True)).prev_kv.value == b"2"
    assert await third.delete(name + b"a") is None
    assert (await first.delete_prefix(name)).deleted == 1
    assert await second.get(name + b"b") is None


async def test_transaction_runs_its_success_or_failure_branch(
    clients: list[aetcd.Client], name: bytes
) -> None:
    first, second, _ = clients
    await first.put(name, b"1")
    for client, expected in ((first, True), (second, False)):
        done, answers = await client.transaction(
            compare=[client.transactions.value(name) == b"1", client.transactions.version(name) > 0],
            success=[client.transactions.put(name, b"2")],
            failure=[client.transactions.get(name)],
        )
        assert done is expected
    assert answers[0][0][0] == b"2"
    assert await first.replace(name, b"2", b"3")
    assert not await second.replace(name, b"2", b"4")


async def test_a_key_lives_as_long_as_its_lease_is_renewed(clients: list[aetcd.Client], name: bytes) -> None:
    first, second, third = clients
    kept, left = await first.lease(2), await second.lease(2)
    await first.put(name + b"kept", b"", kept)
    await second.put(name + b"left", b"", left)
    async with asyncio.timeout(SECONDS):
        while await third.get(name + b"left") is not None:
            assert (await kept.refresh()).TTL == 2
            await asyncio.sleep(0.2)  # ten renewals per TTL, while the other lease expires
    assert await kept.keys() == [name + b"kept"]
    assert await kept.granted_ttl() == 2
    await kept.revoke()
    assert await third.get(name + b"kept") is None


async def test_a_lock_is_held_by_one_at_a_time(clients: list[aetcd.Client], name: bytes) -> None:
    inside: list[int] = []
    done: list[int] = []

    async def turn(number: int, client: aetcd.Client) -> None:
        async with client.lock(name, ttl=SECONDS) as lock:
            assert await lock.is_acquired()
            inside.append(number)
            await asyncio.sleep(0.02)  # held long enough to expose a second owner
            assert inside == [number]
            inside.clear()
        done.append(number)

    async with asyncio.timeout(SECONDS):
        await asyncio.gather(*map(turn, range(HOLDERS), cycle(clients)))
    assert sorted(done) == list(range(HOLDERS))


async def test_watch_starts_at_the_given_revision(clients: list[aetcd.Client], name: bytes) -> None:
    first, second, third = clients
    await first.put(name + b"a", b"0")
    written = await first.put(name + b"a", b"1")
    watch = await second.watch_prefix(name, start_revision=written.header.revision, prev_kv=True)
    await third.put(name + b"b", b"2")
    await first.put(b"elsewhere", b"3")
    await third.delete(name + b"a")
    seen = []
    async with asyncio.timeout(SECONDS):
        async for event in watch:
            seen.append((event.kind, event.kv.key, event.kv.value, event.prev_kv and event.prev_kv.value))
            if len(seen) == 3:
                break
    await watch.cancel()
    kinds = aetcd.EventKind
    assert seen == [
        (kinds.PUT, name + b"a", b"1", b"0"),
        (kinds.PUT, name + b"b", b"2", b""),
        (kinds.DELETE, name + b"a", b"", b"1"),
    ]


async def test_member_list_and_status_are_consistent(clients: list[aetcd.Client], urls: list[str]) -> None:
    members = [member async for member in clients[0].members()]
    assert sorted(url for member in members for url in member.client_urls) == sorted(urls)
    statuses = [await client.status() for client in clients]
    assert {status.leader.id for status in statuses} <= {member.id for member in members}
    async with aiohttp.ClientSession() as session, session.get(f"{urls[0]}/version") as reply:
        version = (await reply.json())["etcdserver"]
    assert {status.version for status in statuses} == {version}

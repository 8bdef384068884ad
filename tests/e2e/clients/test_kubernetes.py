"""kube-apiserver's use of etcd works the same on etcd and on raftkv. See docs/kubernetes.md."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from itertools import cycle
from pathlib import Path
from time import monotonic
from typing import Any

import grpc
import pytest

from tests.e2e.apiserver import Compactor, Leases, Object, Storage, TooOld, changes, prefix_of, watch
from tests.e2e.grpc_api import Client
from tests.e2e.kubernetes import Size, soak

pytestmark = pytest.mark.e2e

SECONDS = 30
COMPACTED = "etcdserver: mvcc: required revision has been compacted"


@pytest.fixture
async def storages(urls: list[str], name: bytes) -> AsyncIterator[list[Storage]]:
    """One resource in three API servers, on different members if there are enough."""
    prefix = prefix_of(name[:-1].decode())
    async with AsyncExitStack() as stack:
        clients = [Client(url) for url, _ in zip(cycle(urls), range(3), strict=False)]
        for client in clients:
            stack.push_async_callback(client.close)
        yield [Storage(client, prefix) for client in clients]


class BackgroundWatch:
    """A background watch whose responses can be awaited."""

    def __init__(self, storage: Storage, revision: int) -> None:
        self._replies: asyncio.Queue[Any] = asyncio.Queue()
        self._task = asyncio.create_task(watch(storage.client, storage.prefix, revision, self._replies.put))

    async def next(self) -> Any:
        """Return the next response, or raise the watch's error."""
        reply = asyncio.create_task(self._replies.get())
        done, _ = await asyncio.wait([reply, self._task], timeout=SECONDS, return_when="FIRST_COMPLETED")
        assert done, "no response from the watch"
        if reply in done:
            return reply.result()
        reply.cancel()
        return self._task.result()

    async def changes(self, number: int) -> list[tuple[bytes, Object | None, int, Object | None]]:
        """Return the next changes, skipping progress notifications."""
        found: list[tuple[bytes, Object | None, int, Object | None]] = []
        while len(found) < number:
            found += changes(await self.next())
        return found

    async def end(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])


async def test_paginated_list_reads_one_revision(storages: list[Storage]) -> None:
    first, second, _ = storages
    keys = [first.prefix + b"default/%d" % number for number in range(7)]
    for key in keys:
        await first.create(key, b"old")
    page = await first.page(3)
    assert ([pair.key for pair in page.kvs], page.more, page.count) == (keys[:3], True, 7)
    found = await first.get(keys[4])
    assert found is not None
    await second.update(keys[4], b"new", found)
    await second.create(first.prefix + b"default/4a", b"new")

    page = await second.page(3, page.header.revision, keys[2])
    assert ([pair.key for pair in page.kvs], page.more, page.count) == (keys[3:6], True, 4)
    assert {pair.value for pair in page.kvs} == {b"old"}
    assert (await first.list(3)).objects[keys[4]].value == b"new"
    assert await second.count() == 8


async def test_lists_of_many_megabytes_are_complete(storages: list[Storage]) -> None:
    """The first list of a large resource is one page of up to 10,000 objects."""
    prefix, value = storages[0].prefix, bytes(2000)
    for first in range(0, 5000, 100):
        puts = [{"key": prefix + b"%d" % number, "value": value} for number in range(first, first + 100)]
        await storages[0].client.call("Txn", success=[{"request_put": put} for put in puts])
    pages = await asyncio.gather(*(storage.page(10_000) for storage in storages for _ in range(2)))
    assert [len(page.kvs) for page in pages] == [5000] * 6


async def test_conflicting_write_returns_the_current_object(storages: list[Storage]) -> None:
    first, second, third = storages
    key = first.prefix + b"default/one"
    created = await first.create(key, b"1")
    assert created.done
    seen = Object(b"1", created.revision)
    assert await second.create(key, b"2") == (created.revision, seen, False)

    updated = await second.update(key, b"2", seen)
    assert updated.done
    assert updated.revision > created.revision
    now = Object(b"2", updated.revision)
    assert await third.update(key, b"3", seen) == (updated.revision, now, False)
    assert await third.delete(key, seen) == (updated.revision, now, False)

    deleted = await third.delete(key, now)
    assert deleted.done
    assert await first.delete(key, now) == (deleted.revision, None, False)
    assert await first.get(key) is None


async def test_watch_continues_from_the_revision_of_the_list(storages: list[Storage]) -> None:
    first, second, third = storages
    key = first.prefix + b"default/one"
    created = await first.create(key, b"1")
    listed = await second.list()
    before = listed.objects[key]
    updated = await first.update(key, b"2", before)
    watching = BackgroundWatch(third, listed.revision)
    deleted = await first.delete(key, Object(b"2", updated.revision))
    now = Object(b"2", updated.revision)
    assert before == Object(b"1", created.revision)
    assert await watching.changes(2) == [
        (key, now, updated.revision, before),
        (key, None, deleted.revision, now),
    ]
    await watching.end()


async def test_idle_watch_receives_progress_notifications(storages: list[Storage]) -> None:
    first, second, _ = storages
    watching = BackgroundWatch(first, (await first.list()).revision)
    elsewhere = Storage(second.client, prefix_of("elsewhere"))
    written = await elsewhere.create(elsewhere.prefix + first.prefix, b"")
    reply = await watching.next()
    while reply.header.revision < written.revision:
        reply = await watching.next()
    assert not reply.events
    await watching.end()


async def test_one_api_server_compacts_in_each_round(storages: list[Storage]) -> None:
    compactors = [Compactor(storage.client) for storage in storages]
    key = storages[0].prefix + b"default/one"
    await storages[0].create(key, b"1")
    page = await storages[0].page(1)
    await storages[0].create(key + b"-more", b"2")
    for compactor in compactors:
        assert await compactor.round() == 0  # the first round only learns the key's version
    to = max(compactor.revision for compactor in compactors)
    rounds = await asyncio.gather(*(compactor.round() for compactor in compactors))
    assert sorted(rounds)[:2] == [0, 0]
    assert page.header.revision < max(rounds) <= to

    with pytest.raises(grpc.aio.AioRpcError, match="compacted") as refused:
        await storages[1].page(1, page.header.revision, key)
    assert (refused.value.code(), refused.value.details()) == (grpc.StatusCode.OUT_OF_RANGE, COMPACTED)
    watching = BackgroundWatch(storages[1], page.header.revision)
    with pytest.raises(TooOld, match=str(max(rounds))):
        await watching.next()


async def test_objects_with_the_same_ttl_share_a_lease(storages: list[Storage]) -> None:
    first, second, third = storages
    leases = Leases(first.client, monotonic)
    held = [await leases.lease(3600) for _ in range(1001)]
    assert len(set(held)) == 2
    assert held[:1000] == held[:1] * 1000
    for number in range(20):
        await second.create(second.prefix + b"default/%02d" % number, b"", held[0])
    watching = BackgroundWatch(third, (await third.list()).revision)
    reply = await first.client.call("LeaseRevoke", ID=held[0])
    gone = await watching.changes(20)
    assert [key for key, *_ in gone] == [third.prefix + b"default/%02d" % number for number in range(20)]
    assert {(now, revision) for _, now, revision, _ in gone} == {(None, reply.header.revision)}
    await watching.end()


@pytest.mark.parametrize("system", ["raftkv", pytest.param("etcd", marks=pytest.mark.long)])
def test_every_watcher_sees_every_change_once_and_in_order(system: str, tmp_path: Path, long: bool) -> None:
    found, done = soak(system, tmp_path, Size(10_000 if long else 200))
    assert found == [], done


def test_nothing_is_missed_while_leaders_are_killed(tmp_path: Path, long: bool) -> None:
    found, done = soak("raftkv", tmp_path, Size(3000, kills=5) if long else Size(100, kills=1))
    assert found == [], done

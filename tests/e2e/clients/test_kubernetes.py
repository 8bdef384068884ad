"""Imitated Kubernetes API servers: the load that tests/e2e/test_kube_apiserver.py does not reach."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from itertools import cycle
from pathlib import Path

import pytest

from tests.e2e.apiserver import Storage, prefix_of
from tests.e2e.grpc_api import Client
from tests.e2e.kubernetes import Size, soak

pytestmark = pytest.mark.e2e


@pytest.fixture
async def storages(urls: list[str], name: bytes) -> AsyncIterator[list[Storage]]:
    """One resource in three API servers, on different members if there are enough."""
    prefix = prefix_of(name[:-1].decode())
    async with AsyncExitStack() as stack:
        clients = [Client(url) for url, _ in zip(cycle(urls), range(3), strict=False)]
        for client in clients:
            stack.push_async_callback(client.close)
        yield [Storage(client, prefix) for client in clients]


async def test_lists_of_many_megabytes_are_complete(storages: list[Storage]) -> None:
    """The first list of a large resource is one page of up to 10,000 objects."""
    prefix, value = storages[0].prefix, bytes(2000)
    for first in range(0, 5000, 100):
        puts = [{"key": prefix + b"%d" % number, "value": value} for number in range(first, first + 100)]
        await storages[0].client.call("Txn", success=[{"request_put": put} for put in puts])
    pages = await asyncio.gather(*(storage.page(10_000) for storage in storages for _ in range(2)))
    assert [len(page.kvs) for page in pages] == [5000] * 6


@pytest.mark.parametrize("system", ["raftkv", pytest.param("etcd", marks=pytest.mark.long)])
def test_every_watcher_sees_every_change_once_and_in_order(system: str, tmp_path: Path, long: bool) -> None:
    found, done = soak(system, tmp_path, Size(10_000 if long else 200))
    assert found == [], done


@pytest.mark.long
def test_nothing_is_missed_while_leaders_are_killed(tmp_path: Path, long: bool) -> None:
    found, done = soak("raftkv", tmp_path, Size(3000, kills=5) if long else Size(100, kills=1))
    assert found == [], done

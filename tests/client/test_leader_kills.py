"""The Python client against a cluster whose leader is killed repeatedly."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from itertools import count

import pytest

from raftkv.client import Client, OutcomeUnknown, Unreachable, ops
from raftkv.client.lock import Held
from raftkv.lab.cluster import LocalCluster, free_ports

KILLS = 2
WRITERS = 4
HOLDERS = 3


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    directory = tmp_path_factory.mktemp("client") / "cluster"
    cluster = LocalCluster.open_or_create(directory, 3, free_ports(6))
    cluster.up()
    yield cluster
    cluster.down()


@pytest.fixture
async def client(cluster: LocalCluster) -> AsyncIterator[Client]:
    async with Client([member.client_url for member in cluster.layout.members], timeout=20) as client:
        yield client


async def kill_the_leader(cluster: LocalCluster) -> None:
    """Kill the leader, and restart it once another member leads."""
    view = await asyncio.to_thread(cluster.wait_healthy)
    await asyncio.to_thread(cluster.kill, view.leader)
    while (await asyncio.to_thread(cluster.look)).leader in ("", view.leader):
        await asyncio.sleep(0.05)  # poll: the election happens in other processes
    await asyncio.to_thread(cluster.restart, view.leader)


class Writers:
    """Writes each key once, and records whether it was acknowledged or its outcome is unknown."""

    def __init__(self) -> None:
        self.acknowledged: dict[str, int] = {}
        self.in_doubt: set[str] = set()
        self.over = False
        self._keys = (f"k/{number:05d}" for number in count())

    async def write(self, client: Client) -> None:
        while not self.over:
            key = next(self._keys)
            try:
                self.acknowledged[key] = (await client.put(key, key)).revision
            except OutcomeUnknown:
                self.in_doubt.add(key)
            await asyncio.sleep(0.01)


async def follow(urls: list[str], prefix: str, last: str) -> list[tuple[str, int]]:
    """Return the key and revision of every watch event, up to the one for ``last``."""
    seen: list[tuple[str, int]] = []
    async with Client(urls) as client, client.watch(prefix, prefix=True, start_revision=1) as watch:
        while not seen or seen[-1][0] != last:
            event = await anext(watch)
            seen.append((event.key.decode(), event.revision))
    return seen


@pytest.mark.e2e
@pytest.mark.smoke
async def test_every_write_is_watched_once_and_in_order_while_leaders_are_killed(
    cluster: LocalCluster, client: Client
) -> None:
    urls = [member.client_url for member in cluster.layout.members]
    writers = Writers()
    # Each watch starts at a different member, so that every kill disconnects one.
    following = [asyncio.create_task(follow(urls[n:] + urls[:n], "k/", "k/last")) for n in range(3)]
    writing = [asyncio.create_task(writers.write(client)) for _ in range(WRITERS)]
    for _ in range(KILLS):
        await kill_the_leader(cluster)
    writers.over = True
    await asyncio.gather(*writing)
    await client.put("k/last")
    async with asyncio.timeout(60):
        seen, *others = await asyncio.gather(*following)

    assert len(writers.acknowledged) > 10 * len(writers.in_doubt)
    assert [revision for _, revision in seen] == sorted(revision for _, revision in seen)
    assert len({key for key, _ in seen}) == len(seen), "an event was duplicated, or a write was applied twice"
    assert writers.acknowledged.items() <= dict(seen).items()
    assert {key for key, _ in seen} - writers.acknowledged.keys() <= writers.in_doubt | {"k/last"}
    found = await client.get_prefix("k/")
    assert sorted(seen) == [(pair.key.decode(), pair.mod_revision) for pair in found.kvs]
    assert others == [seen, seen]


class LockHolders:
    """Tracks the current holders of a lock, and those whose fenced write succeeded."""

    def __init__(self) -> None:
        self.inside: list[Held] = []
        self.written: list[int] = []
        self.over = False

    async def take(self, client: Client, number: int) -> None:
        while not self.over:
            with suppress(OutcomeUnknown, Unreachable):
                async with client.lock("lock", ttl=5) as held:
                    self.inside.append(held)
                    try:
                        await self._inside(client, number, held)
                    finally:
                        self.inside.remove(held)

    async def _inside(self, client: Client, number: int, held: Held) -> None:
        assert [other for other in self.inside if not other.lost.is_set()] in ([held], [])
        await asyncio.sleep(0.1)  # held long enough to meet a second owner or a kill
        write = client.txn().when(held.is_held()).then(ops.put("turn", str(number)))
        if (await write.commit()).succeeded:
            self.written.append(number)


@pytest.mark.e2e
async def test_lock_is_exclusive_while_leaders_are_killed(cluster: LocalCluster, client: Client) -> None:
    turns = LockHolders()
    taking = [asyncio.create_task(turns.take(client, number)) for number in range(HOLDERS)]
    for _ in range(KILLS):
        await kill_the_leader(cluster)
    turns.over = True
    async with asyncio.timeout(60):
        await asyncio.gather(*taking)
    assert set(turns.written) == set(range(HOLDERS))
    done = await client.get("turn")
    assert done is not None
    assert done.version >= len(turns.written)

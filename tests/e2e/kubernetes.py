"""Soak test: simulated Kubernetes API servers must see every change, once and in order.

    python -m tests.e2e.kubernetes [--system raftkv|etcd] [--objects 10000] [--servers 5] [--resources 10]
        [--kills 0]

Controllers create, update and delete objects through the API servers while history is compacted. The watches
are repeatedly disconnected and resume at another member, some after a new list. Every watch's events are
compared with the acknowledged writes, and the exit code is 0 if they match.
"""

import argparse
import asyncio
import contextlib
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from itertools import cycle
from pathlib import Path
from random import Random
from time import monotonic
from typing import NamedTuple

import grpc

from raftkv.lab.cluster import LocalCluster
from tests.client.systems import etcd, raftkv
from tests.e2e.apiserver import Compactor, Leases, Storage, Write, prefix_of
from tests.e2e.grpc_api import Client
from tests.e2e.watch_caches import Cache, Ledger

SYSTEMS = {"raftkv": raftkv, "etcd": etcd}
PROGRESS = ("--experimental-watch-progress-notify-interval", "1s")
CONTROLLERS = 32
"""Number of concurrent writers."""

VALUE_BYTES = 1000
TTL = 3600
"""TTL in seconds of the first resource's objects, which expire like Kubernetes events."""

CUTS = 2
"""Number of times that each watch is disconnected."""

COMPACTIONS = 6
SECONDS = 60.0
"""Timeout for the watches to catch up after the last write."""


class ApiServer:
    """A simulated API server: a cache and a storage per resource, a lease manager and a compactor."""

    def __init__(self, urls: list[str], resources: list[str], ledger: Ledger, *, repeats: bool) -> None:
        self._client = Client(*urls, repeats=repeats)
        self.storages = [Storage(self._client, prefix_of(resource)) for resource in resources]
        self.caches = [Cache(cycle(urls), resource, ledger) for resource in resources]
        self.leases = Leases(self._client, monotonic)
        self.compactor = Compactor(self._client)

    async def revoke(self, lease: int) -> int:
        """Revoke a lease; return the revision that deleted its objects."""
        reply = await self._client.call("LeaseRevoke", ID=lease)
        return int(reply.header.revision)

    async def close(self) -> None:
        await self._client.close()


class Size(NamedTuple):
    """The size of a run, its seed, and the number of leaders to kill."""

    objects: int
    servers: int = 5
    resources: int = 10
    seed: int = 1
    kills: int = 0


class Soak:
    """One run in one event loop: writes, disconnections and compactions, then the comparison."""

    def __init__(self, urls: list[str], size: Size, kill: Callable[[], None]) -> None:
        self.ledger = Ledger()
        self.counts: Counter[str] = Counter()
        names = [f"resource{number}" for number in range(size.resources)]
        places = [number % len(urls) for number in range(size.servers)]
        self._servers = [
            ApiServer(urls[place:] + urls[:place], names, self.ledger, repeats=size.kills > 0)
            for place in places
        ]
        self.caches = [cache for server in self._servers for cache in server.caches]
        self._size = size
        self._kill = kill
        self._one_at_a_time = asyncio.Lock()
        self._rng = Random(size.seed)
        self._numbers = iter(range(size.objects))

    async def run(self) -> list[str]:
        """Return the differences between the watches and the writes. A cache's errors propagate."""
        try:
            async with asyncio.TaskGroup() as group:
                watching = [group.create_task(cache.run()) for cache in self.caches]
                began = monotonic()
                async with asyncio.TaskGroup() as controllers:
                    for _ in range(CONTROLLERS):
                        controllers.create_task(self._control())
                self.counts["ms"] = int(1000 * (monotonic() - began))
                if not self._size.kills:  # an indeterminate write leaves its key's lease unknown
                    await self._expire()
                with contextlib.suppress(TimeoutError):  # the comparison reports what is missing
                    async with asyncio.timeout(SECONDS):
                        await self._settle()
                for task in watching:
                    task.cancel()
            return [found async for found in self._differences()]
        finally:
            for server in self._servers:
                await server.close()

    async def _control(self) -> None:
        """Run one controller: create objects, and update or delete recently created ones."""
        for number in self._numbers:
            key, place = self._key(number)
            server = self._rng.choice(self._servers)
            lease = await self._lease(server, place)
            value = self._value()
            created = server.storages[place].create(key, value, lease)
            written = await self._written(key, value, lease, created)
            assert written is None or written.done, f"{key!r} already exists: {written}"
            await self._change(self._recent(number), delete=False)
            if number % 4 == 0:
                await self._change(self._recent(number), delete=True)
            await self._disturb(number)

    def _key(self, number: int) -> tuple[bytes, int]:
        """Return an object's key and the index of its resource."""
        place = number % len(self._servers[0].storages)
        return self._servers[0].storages[place].prefix + b"default/object-%06d" % number, place

    def _value(self) -> bytes:
        return self._rng.randbytes(VALUE_BYTES)

    def _recent(self, number: int) -> int:
        return number - self._rng.randrange(min(number + 1, 2 * CONTROLLERS))

    async def _lease(self, server: ApiServer, place: int) -> int:
        return await server.leases.lease(TTL) if place == 0 else 0

    async def _change(self, number: int, *, delete: bool) -> None:
        """Update or delete an object, starting from a possibly stale cached copy and retrying conflicts."""
        key, place = self._key(number)
        server = self._rng.choice(self._servers)
        storage = server.storages[place]
        seen = server.caches[place].objects.get(key) or await storage.get(key)
        lease = 0 if delete else await self._lease(server, place)
        while seen is not None:
            value = None if delete else self._value()
            change = storage.delete(key, seen) if value is None else storage.update(key, value, seen, lease)
            written = await self._written(key, value, lease, change)
            if written is None or written.done:
                return
            self.counts["conflicts"] += 1
            seen = written.other

    async def _written(
        self, key: bytes, value: bytes | None, lease: int, write: Awaitable[Write]
    ) -> Write | None:
        """Await a write and record it. Returns None if its outcome is unknown."""
        try:
            written = await write
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE:
                raise
            self.ledger.unknown.add((key, None if value is None else hash(value)))
            self.counts["unknown"] += 1
            return None
        if written.done:
            self.ledger.note(written.revision, key, value, lease)
        return written

    async def _disturb(self, number: int) -> None:
        """Do the disconnections, compactions and kills that are due. Every second disconnection relists."""
        for turn in self._due(number, CUTS * len(self.caches)):
            cache = self.caches[turn % len(self.caches)]
            if turn // len(self.caches) % 2:
                cache.forget()
            cache.cut()
        for _ in self._due(number, COMPACTIONS):
            self.ledger.compacted = max(server.compactor.revision for server in self._servers)
            rounds = await asyncio.gather(*map(compact, self._servers))
            assert sum(map(bool, rounds)) <= 1, f"more than one API server compacted: {rounds}"
            self.counts["compactions"] += any(rounds)
        for _ in self._due(number, self._size.kills):
            async with self._one_at_a_time:
                await asyncio.to_thread(self._kill)

    def _due(self, number: int, times: int) -> range:
        """Return which of ``times`` events, spread evenly over the run, are due at this object."""
        return range(times * number // self._size.objects, times * (number + 1) // self._size.objects)

    async def _expire(self) -> None:
        """Revoke the leases. All objects of a lease are deleted in one revision."""
        for server in self._servers:
            for lease in server.leases.granted:
                revision = await server.revoke(lease)
                for key in [key for key, (_, held) in self.ledger.leases.items() if held == lease]:
                    self.ledger.note(revision, key, None)

    async def _settle(self) -> None:
        """Wait until every cache has reached the current revision, by events or progress notifications."""
        now = (await self._servers[0].storages[0].page(1)).header.revision
        for cache in self.caches:
            await cache.reach(now)

    async def _differences(self) -> AsyncIterator[str]:
        lost = sum(cache.counts["lost"] for cache in self.caches) + self.counts["unknown"]
        if lost and not self._size.kills:
            yield f"{lost} calls failed, though no member was killed"
        self.ledger.learn(change for cache in self.caches for change in cache.told())
        for place, storage in enumerate(self._servers[0].storages):
            truth = self.ledger.of(storage.prefix)
            for server in self._servers:
                for stretch in server.caches[place].stretches:
                    for found in stretch.differences(truth):
                        yield f"{storage.prefix.decode()}: {found}"
                there, seen = await server.storages[place].count(), len(server.caches[place].objects)
                if there != seen:
                    yield f"{storage.prefix.decode()}: {there} objects stored, {seen} cached"

    def summary(self) -> str:
        """Return the statistics of the run."""
        counts = sum((cache.counts for cache in self.caches), self.counts)
        seconds = counts["ms"] / 1000
        changes = len(self.ledger.changes)
        return (
            f"{self._size.objects} objects, {len(self.caches)} watchers: {changes} changes "
            f"in {seconds:.1f} s ({changes / seconds:.0f}/s), {counts['changes']} watch events; "
            f"conflicts {counts['conflicts']}, lists {counts['lists']}, watches {counts['watches']}, "
            f"progress notifications {counts['progress']}, "
            f"compactions {counts['compactions']}, relists after compaction {counts['too old']}; "
            f"leaders killed {self._size.kills}, watches lost {counts['lost']}, "
            f"writes of unknown outcome {counts['unknown']}"
        )


async def compact(server: ApiServer) -> int:
    """Run a server's compaction round. As in Kubernetes, a failed round is not retried."""
    try:
        return await server.compactor.round()
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.UNAVAILABLE:
            raise
        return 0


def soak(system: str, directory: Path, size: Size) -> tuple[list[str], str]:
    """Run the soak test on a new cluster; return the differences and the statistics."""

    def kill() -> None:
        cluster = LocalCluster.open(directory / "cluster")
        leader = cluster.wait_healthy().leader
        cluster.kill(leader)
        cluster.restart(leader)

    async def run(urls: list[str]) -> tuple[list[str], str]:
        made = Soak(urls, size, kill)
        return await made.run(), made.summary()

    with SYSTEMS[system](directory, *PROGRESS) as urls:
        return asyncio.run(run(urls))


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--system", choices=list(SYSTEMS), default="raftkv", help="(default %(default)s)")
    parser.add_argument("--objects", type=int, default=10_000, help="(default %(default)s)")
    parser.add_argument("--servers", type=int, default=5, help="API servers (default %(default)s)")
    parser.add_argument("--resources", type=int, default=10, help="watches per server (default %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="random seed (default %(default)s)")
    parser.add_argument(
        "--kills", type=int, default=0, help="leaders to kill, raftkv only (default %(default)s)"
    )
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftkv-kubernetes-") as directory:
        size = Size(options.objects, options.servers, options.resources, options.seed, options.kills)
        found, done = soak(options.system, Path(directory), size)
    sys.stdout.write("\n".join([f"{options.system}: {done}", *found[:20], f"{len(found)} wrong", ""]))
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())

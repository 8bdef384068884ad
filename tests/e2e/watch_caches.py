"""The watch caches of simulated API servers, and the record of writes to check them against.

``tests.e2e.kubernetes`` fills both from a cluster and compares them.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import grpc

from tests.e2e.apiserver import Listed, Object, Storage, TooOld, changes, prefix_of, watch
from tests.e2e.grpc_api import Client

GONE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.INTERNAL)
"""Codes for a lost member. grpcio reports INTERNAL if a stream's first request was in flight."""


class Change(NamedTuple):
    """A change of one key. ``value`` is the value's hash, or None for a deletion."""

    revision: int
    key: bytes
    value: int | None


class Ledger:
    """The record of all acknowledged writes."""

    def __init__(self) -> None:
        self.changes: list[Change] = []
        self.leases: dict[bytes, tuple[int, int]] = {}
        """Key -> revision and lease of its last write."""
        self.unknown: set[tuple[bytes, int | None]] = set()
        """Key and value hash of each write with an unknown outcome."""
        self.compacted = 0
        """Revisions before this one may have been compacted."""

    def note(self, revision: int, key: bytes, value: bytes | None, lease: int = 0) -> None:
        self.changes.append(Change(revision, key, None if value is None else hash(value)))
        self.leases[key] = max(self.leases.get(key, (0, 0)), (revision, 0 if value is None else lease))

    def learn(self, seen: Iterable[Change]) -> None:
        """Add the indeterminate writes that some cache saw: they happened, so all caches must see them."""
        happened = {change for change in seen if (change.key, change.value) in self.unknown}
        self.changes += happened.difference(self.changes)

    def of(self, prefix: bytes) -> list[Change]:
        """Return the changes of a resource, in order."""
        return in_order(change for change in self.changes if change.key.startswith(prefix))


class Stretch:
    """The result of a list, and the events of the watches that continued from it."""

    def __init__(self, listed: Listed) -> None:
        self.revision = self.end = listed.revision
        self.objects = {
            key: Change(found.revision, key, hash(found.value)) for key, found in listed.objects.items()
        }
        self.changes: list[Change] = []

    def differences(self, truth: list[Change]) -> Iterator[str]:
        """Yield the differences from the resource's actual changes."""
        objects: dict[bytes, Change] = {}
        for change in truth:
            if change.revision <= self.revision:
                objects[change.key] = change
        there = {key: change for key, change in objects.items() if change.value is not None}
        if self.objects != there:
            yield f"list at {self.revision}: {shown(set(there.values()) ^ set(self.objects.values()))}"
        wanted = [change for change in truth if self.revision < change.revision <= self.end]
        if in_order(self.changes) != wanted:
            yield f"watch {self.revision + 1} to {self.end}: {shown(set(wanted) ^ set(self.changes))}"


def in_order(changes: Iterable[Change]) -> list[Change]:
    """Sort by revision, then by key."""
    return sorted(changes, key=lambda change: change[:2])


def shown(changes: set[Change]) -> str:
    return f"{len(changes)} differ, first {in_order(changes)[:3]}"


class Cache:
    """An API server's cache of one resource, updated by a watch whose events are checked for consistency."""

    def __init__(self, urls: Iterator[str], resource: str, ledger: Ledger) -> None:
        self.prefix = prefix_of(resource)
        self.objects: dict[bytes, Object] = {}
        self.revision = 0
        """The revision up to which the cache is complete."""
        self.stretches: list[Stretch] = []
        self.counts: Counter[str] = Counter()
        self._urls = urls
        self._ledger = ledger
        self._following: asyncio.Task[None] | None = None
        self._moved = asyncio.Event()

    async def run(self) -> None:
        """List and watch, resuming at the next member when disconnected.

        Raises AssertionError on bad events.
        """
        while True:
            client = Client(next(self._urls))
            self._following = asyncio.create_task(self._follow(client))
            try:
                await asyncio.wait([self._following])
                if not self._following.cancelled():
                    self._following.result()
            except TooOld:
                self.forget()
                self.counts["too old"] += 1
            except grpc.aio.AioRpcError as error:
                if error.code() not in GONE:
                    raise
                self.counts["lost"] += 1
            finally:
                self._following.cancel()
                await client.close()

    def cut(self) -> None:
        """Drop the connection."""
        if self._following is not None:
            self._following.cancel()

    def forget(self) -> None:
        """Relist on the next connection, as a restarted API server does."""
        self.revision = 0

    def told(self) -> Iterator[Change]:
        """Yield every change that the lists and watches reported."""
        for stretch in self.stretches:
            yield from stretch.objects.values()
            yield from stretch.changes

    async def reach(self, revision: int) -> None:
        """Wait until the cache is complete up to a revision."""
        while self.revision < revision:
            self._moved.clear()
            await self._moved.wait()

    async def _follow(self, client: Client) -> None:
        storage = Storage(client, self.prefix)
        if not self.revision:
            listed = await listed_by(storage)
            self.objects, self.revision = dict(listed.objects), listed.revision
            self.stretches.append(Stretch(listed))
            self.counts["lists"] += 1
        self.counts["watches"] += 1
        await watch(client, storage.prefix, self.revision, self.take)

    async def take(self, reply: Any) -> None:
        """Apply a watch response. Raises AssertionError if it contradicts the cache."""
        last = self.revision
        for key, now, revision, before in changes(reply):
            assert revision > self.revision, f"{key!r} at {revision} came after {self.revision}"
            assert revision >= last, f"{key!r} at {revision} came after {last}"
            known = self.objects.get(key)
            gone = before is None and revision <= self._ledger.compacted
            assert before == known or gone, f"{key!r} at {revision}: before it {before}, known {known}"
            if now is None:
                del self.objects[key]
            else:
                self.objects[key] = now
            self.stretches[-1].changes.append(Change(revision, key, None if now is None else hash(now.value)))
            last = revision
        if not reply.events:
            last = reply.header.revision
            assert last >= self.revision, f"progress went back from {self.revision} to {last}"
            self.counts["progress"] += 1
        self.counts["changes"] += len(reply.events)
        self.revision = self.stretches[-1].end = last
        self._moved.set()


async def listed_by(storage: Storage) -> Listed:
    """List all objects. Raises TooOld if the list's revision is compacted between two pages."""
    try:
        return await storage.list()
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.OUT_OF_RANGE:
            raise TooOld from error
        raise

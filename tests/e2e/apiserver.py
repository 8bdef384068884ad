"""A model of the etcd requests that kube-apiserver makes, for the soak test ``tests.e2e.kubernetes``.

It follows the behaviour of Kubernetes' storage layer, with bytes in place of objects.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, NamedTuple

from tests.e2e.grpc_api import Client, message

REGISTRY = b"/registry/"
COMPACT_KEY = b"compact_rev_key"
PAGE = 500
"""Objects per page when a Kubernetes reflector lists a resource."""

LEADER = ("hasleader", "true")
"""Metadata that makes a watch end when its member has no leader."""

LEASE_REUSE_SECONDS, LEASE_REUSE_PART, LEASE_OBJECTS = 60, 0.05, 1000


class Object(NamedTuple):
    """A value, and the revision of the write that made it: ``resourceVersion``."""

    value: bytes
    revision: int


class Listed(NamedTuple):
    """All objects of a resource as of one revision."""

    objects: dict[bytes, Object]
    revision: int


class Write(NamedTuple):
    """The result of a conditional write. If it was not ``done``, ``other`` is the current object or None."""

    revision: int
    other: Object | None = None
    done: bool = True


def prefix_of(resource: str) -> bytes:
    """Return the key prefix of a resource."""
    return REGISTRY + resource.encode() + b"/"


def end_of(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with a prefix that ends with a slash."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


class Storage:
    """The storage of one resource in one API server, with its own connection."""

    def __init__(self, client: Client, prefix: bytes) -> None:
        self.client = client
        self.prefix = prefix

    async def get(self, key: bytes) -> Object | None:
        reply = await self.client.call("Range", key=key, limit=1)
        return only(reply.kvs)

    async def count(self) -> int:
        reply = await self.client.call(
            "Range", key=self.prefix, range_end=end_of(self.prefix), count_only=True
        )
        return int(reply.count)

    async def page(self, limit: int, revision: int = 0, after: bytes = b"") -> Any:
        """Read the page that starts after the key ``after``, at the given revision."""
        start = after + b"\0" if after else self.prefix
        return await self.client.call(
            "Range", key=start, range_end=end_of(self.prefix), limit=limit, revision=revision
        )

    async def list(self, limit: int = PAGE) -> Listed:
        """Read everything, page by page, as of the first page's revision."""
        objects: dict[bytes, Object] = {}
        reply = await self.page(limit)
        revision = reply.header.revision
        while True:
            objects |= {pair.key: object_of(pair) for pair in reply.kvs}
            if not reply.more:
                return Listed(objects, revision)
            reply = await self.page(limit, revision, reply.kvs[-1].key)

    async def create(self, key: bytes, value: bytes, lease: int = 0) -> Write:
        """Write an object if it does not exist."""
        return await self._write(key, 0, {"request_put": {"key": key, "value": value, "lease": lease}})

    async def update(self, key: bytes, value: bytes, seen: Object, lease: int = 0) -> Write:
        """Write an object if it is still the one that was seen."""
        return await self._write(
            key, seen.revision, {"request_put": {"key": key, "value": value, "lease": lease}}
        )

    async def delete(self, key: bytes, seen: Object) -> Write:
        """Delete an object if it is still the one that was seen."""
        return await self._write(key, seen.revision, {"request_delete_range": {"key": key}})

    async def _write(self, key: bytes, expected: int, operation: dict[str, Any]) -> Write:
        reply = await self.client.call(
            "Txn",
            compare=[{"target": MOD, "result": EQUAL, "key": key, "mod_revision": expected}],
            success=[operation],
            failure=[{"request_range": {"key": key}}],
        )
        if reply.succeeded:
            return Write(reply.header.revision)
        return Write(reply.header.revision, only(reply.responses[0].response_range.kvs), done=False)


EQUAL, VERSION, MOD = 0, 0, 2
"""Compare.CompareResult and CompareTarget."""


def only(pairs: Any) -> Object | None:
    return object_of(pairs[0]) if pairs else None


def object_of(pair: Any) -> Object:
    return Object(pair.value, pair.mod_revision)


class Leases:
    """Lease manager: objects with similar TTLs share a lease for a while."""

    def __init__(self, client: Client, now: Callable[[], float]) -> None:
        self.granted: list[int] = []
        self._client = client
        self._now = now
        self._ends = 0.0
        self._objects = 0
        self._one_at_a_time = asyncio.Lock()

    async def lease(self, ttl: int) -> int:
        """Return the id of a lease that lives at least ``ttl`` seconds and little longer."""
        extra = min(int(ttl * LEASE_REUSE_PART), LEASE_REUSE_SECONDS)
        async with self._one_at_a_time:
            now = self._now()
            self._objects += 1
            fits = now + ttl < self._ends < now + ttl + extra
            if not fits or self._objects > LEASE_OBJECTS:
                self._ends, self._objects = now + ttl + extra, 1
                reply = await self._client.call("LeaseGrant", TTL=ttl + extra)
                self.granted.append(reply.ID)
            return self.granted[-1]


class Compactor:
    """The compactor of one API server. All compactors coordinate through the version of one key."""

    def __init__(self, client: Client) -> None:
        self.revision = 0
        """The revision that the next round compacts to."""
        self._client = client
        self._version = 0

    async def round(self) -> int:
        """Compact to the revision of the previous round.

        Returns that revision, or 0 in the first round or if another API server won this round.
        """
        before = self.revision
        put = {"request_put": {"key": COMPACT_KEY, "value": b"%d" % before}}
        reply = await self._client.call(
            "Txn",
            compare=[{"target": VERSION, "result": EQUAL, "key": COMPACT_KEY, "version": self._version}],
            success=[put],
            failure=[{"request_range": {"key": COMPACT_KEY}}],
        )
        self.revision = reply.header.revision
        if not reply.succeeded:
            self._version = reply.responses[0].response_range.kvs[0].version
            return 0
        self._version += 1
        if before:
            await self._client.call("Compact", revision=before)
        return before


class TooOld(Exception):
    """The watch's start revision has been compacted, so the caller must list again."""


async def watch(client: Client, prefix: bytes, revision: int, take: Callable[[Any], Awaitable[None]]) -> None:
    """Pass each watch response after ``revision`` to ``take``. Raises TooOld or a gRPC error."""
    stream = client.watch(LEADER)
    create = {
        "key": prefix,
        "range_end": end_of(prefix),
        "start_revision": revision + 1,
        "prev_kv": True,
        "progress_notify": True,
    }
    await stream.write(message("WatchRequest", create_request=create))
    while reply := await stream.read():
        if reply.canceled:
            raise TooOld(reply.compact_revision) if reply.compact_revision else AssertionError(reply)
        if not reply.created:
            await take(reply)
    raise AssertionError("the member ended the watch")


def changes(reply: Any) -> Iterator[tuple[bytes, Object | None, int, Object | None]]:
    """Yield each event's key, new object (None if deleted), revision and previous object."""
    for event in reply.events:
        now = None if event.type else object_of(event.kv)
        before = object_of(event.prev_kv) if event.HasField("prev_kv") else None
        yield event.kv.key, now, event.kv.mod_revision, before

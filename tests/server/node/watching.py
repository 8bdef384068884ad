"""Watch streams on real nodes, and the events that they should receive."""

import asyncio
from collections.abc import AsyncIterator

from raftkv.schema.watch import WatchCreateRequest, WatchRequest
from raftkv.server.node.node import Node
from raftkv.server.service import WatchService
from raftkv.server.state.mvcc.bounds import Bounds, bounds
from raftkv.server.state.mvcc.versions import KEY, MOD, Version

Received = list[tuple[int, bytes]]
"""(revision, key) of each event."""


class Watching:
    """One stream with one watch. A slow one reads further replies only once ``go_on`` is set."""

    def __init__(self, service: WatchService, key: bytes, end: bytes, start: int, *, slow: bool) -> None:
        self._bounds: Bounds = bounds(key, end)
        self._request = WatchRequest(WatchCreateRequest(key, end, start))
        self._service = service
        self._start = start
        self.slow = slow
        self.go_on = asyncio.Event()
        self.reported: Received = []
        self.compacted = 0
        self.created = asyncio.Event()
        self._task = asyncio.create_task(self._take())

    async def _requests(self) -> AsyncIterator[WatchRequest]:
        yield self._request

    async def _take(self) -> None:
        async for replies in self._service.watch(self._requests()):
            for reply in replies:
                if reply.response.created:
                    self.created.set()
                self.compacted = reply.response.compact_revision or self.compacted
                versions = reply.changes.versions if reply.changes is not None else []
                self.reported += [(version[MOD], version[KEY]) for version in versions]
            if self.slow:
                await self.go_on.wait()

    def expected(self, changes: list[Version]) -> Received:
        start, end = self._bounds
        return [
            (version[MOD], version[KEY])
            for version in changes
            if version[MOD] >= self._start and start <= version[KEY] and (end is None or version[KEY] < end)
        ]

    async def until_received(self, changes: list[Version]) -> None:
        """Wait until at least the expected number of events has arrived."""
        self.go_on.set()
        wanted = len(self.expected(changes))
        while len(self.reported) < wanted and not self._task.done():
            await asyncio.sleep(0.01)

    async def stop(self) -> None:
        self._task.cancel()
        await asyncio.wait({self._task})


def changes_of(node: Node) -> list[Version]:
    """Return all changes that a node's store has not compacted."""
    return node.machine.store.table.changes.read((0, 0), node.machine.store.revision, 1_000_000)

"""A client of the watch service."""

import asyncio
from collections.abc import AsyncIterator

from raftkv import errors
from raftkv.schema.watch import (
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from raftkv.server.service import WatchService
from raftkv.server.service.watch_replies import WatchReply
from tests.server.service.fake_node import FakeNode

PROGRESS = WatchRequest(progress_request=WatchProgressRequest())


def create(key: bytes = b"k", range_end: bytes = b"", start: int = 0, **options: object) -> WatchRequest:
    return WatchRequest(create_request=WatchCreateRequest(key, range_end, start, **options))


def cancel(watch_id: int) -> WatchRequest:
    return WatchRequest(cancel_request=WatchCancelRequest(watch_id))


class Client:
    """The client side of one stream, which reads replies one at a time."""

    def __init__(self, node: FakeNode, service: WatchService | None = None) -> None:
        self._node = node
        self._requests: asyncio.Queue[WatchRequest | errors.RaftKvError | None] = asyncio.Queue()
        service = service or WatchService(node)  # type: ignore[arg-type]
        self._replies = service.watch(self._incoming())
        self._ready: list[WatchReply] = []

    async def _incoming(self) -> AsyncIterator[WatchRequest]:
        while (request := await self._requests.get()) is not None:
            if isinstance(request, errors.RaftKvError):
                raise request
            yield request

    def send(self, *requests: WatchRequest | errors.RaftKvError | None) -> None:
        for request in requests:
            self._requests.put_nowait(request)

    async def take(self) -> WatchReply:
        if not self._ready:
            self._ready = await anext(self._replies)
        return self._ready.pop(0)

    async def reply(self) -> WatchResponse:
        async with asyncio.timeout(5):
            return (await self.take()).message()

    async def replies(self, count: int) -> list[WatchResponse]:
        return [await self.reply() for _ in range(count)]

    async def is_silent(self) -> bool:
        """Return whether no reply is pending, by checking that a marker request is answered next."""
        self.send(create(b"mark", watch_id=999), cancel(999))
        reply = await self.reply()
        return reply.watch_id == 999 and (await self.reply()).canceled

    async def close(self) -> None:
        await self._replies.aclose()

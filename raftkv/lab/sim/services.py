"""A simulated member's client API: its services, called without HTTP or gRPC, and its response streams."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from raftkv.lab.sim.loop import SimLoop
from raftkv.schema.election import CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from raftkv.schema.lock import LockRequest, UnlockRequest
from raftkv.schema.watch import WatchCreateRequest, WatchRequest, WatchResponse
from raftkv.server.node.node import Node
from raftkv.server.service import ElectionService, Events, KvService, LeaseService, LockService, WatchService
from raftkv.server.service.watch_replies import FragmentSizes, WatchReply
from raftkv.server.state.mvcc.store import Store

Streamed = WatchCreateRequest | LeaderRequest
"""The requests that open a response stream."""

FRAGMENT_BYTES = 200
"""Size in bytes above which a watch response is fragmented; small, so that short runs fragment."""

BLOCKING_REQUESTS = (LockRequest, CampaignRequest)
"""Requests that block on other clients. They are cancelled when the client gives up, as on a disconnect."""


class Services:
    """The services of one incarnation of a member."""

    def __init__(self, node: Node) -> None:
        self._node = node
        kv, leases, events = KvService(node), LeaseService(node), Events(node)
        locks, elections = LockService(kv, leases, events), ElectionService(kv, leases, events)
        self._leases, self._elections = leases, elections
        self._watch = WatchService(node)
        self._methods: dict[type, Callable[[Any], Awaitable[Any]]] = {
            RangeRequest: kv.range,
            PutRequest: kv.put,
            DeleteRangeRequest: kv.delete_range,
            TxnRequest: kv.txn,
            CompactionRequest: kv.compact,
            LeaseGrantRequest: leases.grant,
            LeaseRevokeRequest: leases.revoke,
            LeaseKeepAliveRequest: self._keep_alive,
            LeaseTimeToLiveRequest: leases.time_to_live,
            LeaseLeasesRequest: leases.leases,
            LockRequest: locks.lock,
            UnlockRequest: locks.unlock,
            CampaignRequest: elections.campaign,
            ProclaimRequest: elections.proclaim,
            LeaderRequest: elections.leader,
            ResignRequest: elections.resign,
        }

    async def serve(self, message: Any) -> Any:
        """Handle a unary request."""
        return await self._methods[type(message)](message)

    async def _keep_alive(self, request: LeaseKeepAliveRequest) -> Any:
        async with aclosing(self._leases.keep_alive(_only(request))) as answers:
            return await anext(answers)

    async def feed(self, request: Streamed, send: Callable[[Any], Awaitable[None]]) -> None:
        """Handle a streaming request, passing each response to ``send`` until the stream ends."""
        if isinstance(request, LeaderRequest):
            async with aclosing(self._elections.observe(request)) as leaders:
                async for leader in leaders:
                    await send(leader)
            return
        create = WatchRequest(create_request=request)
        async with aclosing(self._watch.watch(_only(create))) as stream:
            async for replies in stream:
                for reply in replies:
                    for piece in _fragments(reply, self._node.machine.store):
                        await send(piece)


def _fragments(reply: WatchReply, store: Store) -> Iterator[WatchResponse]:
    """Yield a watch response, split into fragments if the watch allows that."""
    response = reply.message(store)
    if reply.fragment and response.events:
        events = response.events
        sizes = FragmentSizes(replace(response, events=[]), FRAGMENT_BYTES)
        begin = 0
        for place, event in enumerate(events):
            if not sizes.fits(event):
                yield replace(response, events=events[begin:place], fragment=True)
                begin = place
        response = replace(response, events=events[begin:])
    yield response


async def _only(request: Any) -> AsyncIterator[Any]:
    yield request


WINDOW = 8
"""Responses that a member may send ahead of the client's reads. Beyond that, ``send`` blocks."""


class Stream:
    """An ordered stream of responses from a member to a client, each delayed by ``seconds``.

    The future ``over`` completes when the stream ends, with its error if there is one.
    """

    def __init__(self, loop: SimLoop, seconds: float) -> None:
        self.over: asyncio.Future[Any] = loop.create_future()
        self._loop = loop
        self._seconds = seconds
        self._arrived: deque[Any] = deque()
        self._sent = 0
        self._reader: asyncio.Future[None] | None = None
        self._writer: asyncio.Future[None] | None = None
        self.over.add_done_callback(self._ended)

    async def send(self, response: Any) -> None:
        """Send a response from the member, and wait while the window is full."""
        self._sent += 1
        self._loop.call_world_at(self._loop.now + self._seconds, self._arrive, response)
        while self._sent >= WINDOW and not self.over.done():
            self._writer = self._loop.create_future()
            await self._writer

    def _arrive(self, response: Any) -> None:
        if not self.over.done():
            self._arrived.append(response)
            self._wake_reader()

    def _taken(self) -> None:
        self._sent -= 1
        if self._writer is not None and not self._writer.done():
            self._writer.set_result(None)

    def _ended(self, over: "asyncio.Future[Any]") -> None:
        if not over.cancelled():
            over.exception()  # mark it as retrieved, since the client may be gone
        self._wake_reader()

    def _wake_reader(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)

    async def responses(self) -> AsyncGenerator[Any, None]:
        """Yield the responses, then raise the stream's error if it has one."""
        while True:
            while self._arrived:
                response = self._arrived.popleft()
                self._loop.call_world_at(self._loop.now + self._seconds, self._taken)
                yield response
            if self.over.done():
                await self.over
                return
            self._reader = self._loop.create_future()
            await self._reader

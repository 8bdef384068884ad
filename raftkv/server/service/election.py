"""etcd's Election service: one leader per name, for as long as the leader's lease lives."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace

from raftkv.errors import ElectionNoLeader, ElectionNotLeader, LeaderKeyMissing, RaftKvError
from raftkv.schema.election import (
    CampaignRequest,
    CampaignResponse,
    LeaderKey,
    LeaderRequest,
    LeaderResponse,
    ProclaimRequest,
    ProclaimResponse,
    ResignRequest,
    ResignResponse,
)
from raftkv.schema.kv import (
    KeyValue,
    PutRequest,
    RequestOp,
    ResponseHeader,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.watch import EventType
from raftkv.server.service.concurrency import Events, WaitQueue, created_at, header_of, lease_or_new
from raftkv.server.service.kv import KvService
from raftkv.server.service.lease import LeaseService


class ElectionService:
    """The Election service of one member."""

    def __init__(self, kv: KvService, leases: LeaseService, events: Events) -> None:
        self._kv = kv
        self._leases = leases
        self._events = events

    async def campaign(self, request: CampaignRequest) -> CampaignResponse:
        """Join an election and return once elected.

        If the candidate has already joined, its value is updated. Raises the errors of the KV and Lease
        services.
        """
        lease = await lease_or_new(request.lease, self._leases)
        queue = self._queue(request.name)
        ticket = await queue.enter(lease, request.value)
        leader = LeaderKey(request.name, ticket.key, ticket.revision, lease)
        if ticket.found is not None and ticket.found.value != request.value:
            try:
                await self._replace(leader, lease, request.value)
            except RaftKvError:
                await self._resign(leader)
                raise
        await queue.wait_for_front(ticket)
        return CampaignResponse(ticket.header, leader)

    async def proclaim(self, request: ProclaimRequest) -> ProclaimResponse:
        """Update the leader's value. Raises LeaderKeyMissing, ElectionNotLeader."""
        if request.leader is None:
            raise LeaderKeyMissing
        lease = await lease_or_new(request.leader.lease, self._leases)
        return ProclaimResponse(await self._replace(request.leader, lease, request.value))

    async def leader(self, request: LeaderRequest) -> LeaderResponse:
        """Return the current leader. Raises ElectionNoLeader."""
        first = await self._queue(request.name).first()
        if not first.kvs:
            raise ElectionNoLeader
        return LeaderResponse(first.header, first.kvs[0])

    async def observe(self, request: LeaderRequest) -> AsyncGenerator[LeaderResponse]:
        """Yield the current leader, then each new value and each new leader.

        Waits while there is no leader.
        """
        queue = self._queue(request.name)
        while True:
            header, kv = await self._next_leader(queue)
            yield LeaderResponse(header, kv)
            async with aclosing(self._events.of(kv.key, b"", header.revision + 1)) as events:
                async for changed, event in events:
                    if event.type == EventType.DELETE:
                        break
                    yield LeaderResponse(changed, event.kv)

    async def resign(self, request: ResignRequest) -> ResignResponse:
        """Give up leadership; does nothing if it is already lost. Raises LeaderKeyMissing."""
        if request.leader is None:
            raise LeaderKeyMissing
        return ResignResponse(header_of(await self._resign(request.leader)))

    async def _next_leader(self, queue: WaitQueue) -> tuple[ResponseHeader, KeyValue]:
        first = await queue.first()
        if first.kvs:
            return header_of(first), first.kvs[0]
        revision = header_of(first).revision
        async with aclosing(self._events.of(queue.prefix, queue.end, revision)) as events:
            async for header, event in events:
                if event.type == EventType.PUT and event.kv is not None:
                    # ``observe`` continues from the revision after this put.
                    return replace(header, revision=event.kv.mod_revision), event.kv
        raise AssertionError("a watch ended without an error")

    async def _replace(self, leader: LeaderKey, lease: int, value: bytes) -> ResponseHeader:
        put = RequestOp(request_put=PutRequest(leader.key, value, lease))
        response = await self._kv.txn(TxnRequest([created_at(leader.key, leader.rev)], [put]))
        if not response.succeeded:
            raise ElectionNotLeader
        return header_of(response)

    async def _resign(self, leader: LeaderKey) -> TxnResponse:
        return await self._queue(leader.name).withdraw(leader.key, leader.rev)

    def _queue(self, name: bytes) -> WaitQueue:
        return WaitQueue(name, self._kv, self._events)

"""The wait queue behind locks and elections, as in etcd's ``concurrency`` package.

Both are built from keys, leases and watches. Each contender puts the key ``NAME/<lease id in hex>``, attached
to its lease, and becomes the owner once no older key is left under that prefix. An owner that dies loses the
lock when its lease expires.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from typing import NamedTuple

from raftkv.errors import (
    AuthOldRevision,
    Compacted,
    InvalidAuthToken,
    LoginRequired,
    PermissionDenied,
    RaftKvError,
    UserEmpty,
)
from raftkv.schema.kv import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.schema.watch import Event, EventType, WatchCreateRequest, WatchRequest, WatchResponse
from raftkv.server.auth.principal import acting_as
from raftkv.server.node.node import Node
from raftkv.server.service.kv import KvService
from raftkv.server.service.lease import LeaseService
from raftkv.server.service.watch import WatchService, error_of
from raftkv.server.state.auth.store import MEMBER
from raftkv.server.state.mvcc.slicing import SLICE_KEYS

SESSION_TTL_SECONDS = 60
"""TTL of the lease granted to a request that names none. Nothing renews that lease."""


class Ticket(NamedTuple):
    """A contender's place in a queue: its key, its create revision, and the enqueuing txn's header.

    ``found`` is the existing key-value pair if the contender was already queued.
    """

    key: bytes
    revision: int
    header: ResponseHeader
    found: KeyValue | None


class QueueView(NamedTuple):
    """One read of a queue: a ticket's predecessor, and whether the ticket still exists."""

    header: ResponseHeader
    older: KeyValue | None
    is_queued: bool


class WaitResult(NamedTuple):
    """The result of a wait: no older key is left.

    ``header`` belongs to the read that found this, not to the enqueuing txn: the predecessor may have left
    between the two. ``is_queued`` is false if the ticket's key was deleted, and then nothing is owned.
    """

    header: ResponseHeader
    is_queued: bool


class Events:
    """Source of watch events for server-side calls that wait for a change."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._service = WatchService(node)

    async def of(
        self, key: bytes, range_end: bytes, start_revision: int
    ) -> AsyncGenerator[tuple[ResponseHeader, Event]]:
        """Yield each event in a range from a revision on, with the header of its watch response.

        Never returns. Raises Compacted, LoginRequired, and the errors of a caller who may not read the range.
        """
        create = WatchRequest(WatchCreateRequest(key, range_end, start_revision))
        async with aclosing(self._service.watch(_only(create))) as stream:
            async for replies in stream:
                for reply in replies:
                    if reply.response.canceled:
                        raise error_of(reply.response)
                    header = header_of(reply.response)
                    for count, event in enumerate(reply.events(), 1):
                        yield header, event
                        if count % SLICE_KEYS == 0:  # one revision may have a million events
                            await self._node.scheduler.next()


async def _only(request: WatchRequest) -> AsyncIterator[WatchRequest]:
    yield request


class WaitQueue:
    """The keys under ``NAME/``, ordered by create revision."""

    def __init__(self, name: bytes, kv: KvService, events: Events) -> None:
        self._kv = kv
        self._events = events
        self.prefix = name + b"/"
        self.end = name + bytes([ord("/") + 1])

    async def enter(self, lease: int, value: bytes) -> Ticket:
        """Put the key for a lease, unless it already exists."""
        key = self.prefix + b"%x" % lease
        response = await self._kv.txn(
            TxnRequest(
                compare=[created_at(key, 0)],
                success=[RequestOp(request_put=PutRequest(key, value, lease))],
                failure=[RequestOp(request_range=RangeRequest(key))],
            )
        )
        header = header_of(response)
        if response.succeeded:
            return Ticket(key, header.revision, header, None)
        existing = response.responses[0].response_range
        assert existing is not None, "a range operation has a range response"
        return Ticket(key, existing.kvs[0].create_revision, header, existing.kvs[0])

    async def wait_for_front(self, ticket: Ticket) -> WaitResult:
        """Wait until no older key is left, and report whether the ticket still exists.

        If the wait is cancelled or fails, the ticket's key is deleted. A key that was created again under the
        same lease is left alone, because it may own the lock by now.
        """
        try:
            view = await self._read(ticket)
            while view.older is not None:
                await self._wait_deleted(view.older.key, view.header.revision + 1)
                view = await self._read(ticket)
        except AuthOldRevision, InvalidAuthToken, PermissionDenied, UserEmpty:
            # After these errors a client may log in and return with the same lease. That is safe only if
            # the key is certainly gone, so the error of a failed withdrawal takes their place.
            await self._leave(ticket)
            raise
        except asyncio.CancelledError, RaftKvError:
            with suppress(RaftKvError):
                await self._leave(ticket)
            raise
        return WaitResult(view.header, view.is_queued)

    async def _leave(self, ticket: Ticket) -> None:
        with acting_as(lambda: MEMBER):  # the caller's token or permissions may be gone by now
            await self.withdraw(ticket.key, ticket.revision)

    async def withdraw(self, key: bytes, revision: int) -> TxnResponse:
        """Delete ``key`` if it was created at ``revision``."""
        delete = RequestOp(request_delete_range=DeleteRangeRequest(key))
        return await self._kv.txn(TxnRequest([created_at(key, revision)], [delete]))

    async def first(self) -> RangeResponse:
        """Read the oldest key in the queue, if any."""
        return await self._kv.range(self._by_age(SortOrder.ASCEND))

    async def _read(self, ticket: Ticket) -> QueueView:
        """Read a ticket's predecessor and the ticket's own key at the same revision."""
        before = self._by_age(SortOrder.DESCEND)
        before.max_create_revision = ticket.revision - 1
        reads = [RequestOp(request_range=before), RequestOp(request_range=RangeRequest(ticket.key))]
        response = await self._kv.txn(TxnRequest(success=reads), of_waiter=True)
        older, own = (op.response_range.kvs if op.response_range else [] for op in response.responses)
        is_queued = bool(own) and own[0].create_revision == ticket.revision
        return QueueView(header_of(response), older[0] if older else None, is_queued)

    def _by_age(self, order: SortOrder) -> RangeRequest:
        return RangeRequest(self.prefix, self.end, limit=1, sort_order=order, sort_target=SortTarget.CREATE)

    async def _wait_deleted(self, key: bytes, revision: int) -> None:
        with suppress(Compacted, LoginRequired):  # the caller reads the queue again
            async with aclosing(self._events.of(key, b"", revision)) as events:
                async for _, event in events:
                    if event.type == EventType.DELETE:
                        return


async def lease_or_new(lease: int, leases: LeaseService) -> int:
    """Return ``lease``, or grant a new one if it is 0."""
    return lease or (await leases.grant(LeaseGrantRequest(TTL=SESSION_TTL_SECONDS))).ID


def created_at(key: bytes, revision: int) -> Compare:
    """Return a compare that holds if ``key`` was created at ``revision``; 0 means that it does not exist."""
    return Compare(CompareResult.EQUAL, CompareTarget.CREATE, key, create_revision=revision)


def header_of(response: TxnResponse | RangeResponse | WatchResponse) -> ResponseHeader:
    """Return a response's header, which is never None."""
    assert response.header is not None, "a reply without a header"
    return response.header

"""The harness's own requests to nodes, which bypass the proxies: status polls and administrative changes."""

import asyncio
from typing import Any

import aiohttp

from raftkv.client.endpoint import Endpoint
from raftkv.lab.chaos.systems.etcd.credentials import connections, current_credentials
from raftkv.lab.chaos.systems.etcd.ports import route_of
from raftkv.lab.cluster.fault_client import FaultClient
from raftkv.schema.cluster import (
    Member,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberListResponse,
    MemberPromoteRequest,
    MemberRemoveRequest,
)
from raftkv.schema.kv import (
    CompactionRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.maintenance import DefragmentRequest, MoveLeaderRequest, StatusRequest, StatusResponse

STATUS_SECONDS = 0.5
CHANGE_SECONDS = 5.0


class AdminClient:
    """Client for administrative requests. Each is sent once, and raises the errors of ``raftkv.client``."""

    def __init__(self, url: str) -> None:
        self._polling = connections([url], STATUS_SECONDS)
        self._changing = connections([url], CHANGE_SECONDS)
        self._session: aiohttp.ClientSession | None = None

    async def open(self) -> None:
        """Create the connection pools, without sending anything."""
        await asyncio.gather(self._polling.open(), self._changing.open())
        tls = current_credentials.get().tls
        connector = aiohttp.TCPConnector(ssl=True if tls is None else tls.context())
        self._session = aiohttp.ClientSession(connector=connector)

    async def close(self) -> None:
        """Close all connections."""
        await asyncio.gather(self._polling.close(), self._changing.close())
        if self._session is not None:
            await self._session.close()

    def fault_client(self, url: str, token: str) -> FaultClient:
        """Return a client for the fault endpoint of a raftkv node that runs with ``--chaos``."""
        assert self._session is not None, "the client is not open"
        return FaultClient(self._session, url, token)

    async def status(self, url: str) -> StatusResponse:
        """Fetch a node's status, waiting at most half a second."""
        where = Endpoint.parse(url)
        return await self._polling.ask(where, "/v3/maintenance/status", StatusRequest(), StatusResponse)

    async def status_patiently(self, url: str) -> StatusResponse:
        """Fetch a node's status, waiting as long as for a change."""
        reply: StatusResponse = await self._change(url, StatusRequest())
        return reply

    async def members(self, url: str) -> list[Member]:
        """Return a node's local view of the member list."""
        reply: MemberListResponse = await self._change(url, MemberListRequest(linearizable=False))
        return reply.members

    async def add(self, url: str, peer_url: str, *, learner: bool) -> int:
        """Add a member and return its id."""
        request = MemberAddRequest(peerURLs=[peer_url], isLearner=learner)
        reply: MemberAddResponse = await self._change(url, request)
        return reply.member.ID if reply.member is not None else 0

    async def remove(self, url: str, member: int) -> None:
        """Remove a member from the cluster."""
        await self._change(url, MemberRemoveRequest(ID=member))

    async def promote(self, url: str, member: int) -> None:
        """Promote a learner to a voter."""
        await self._change(url, MemberPromoteRequest(ID=member))

    async def transfer(self, url: str, member: int) -> None:
        """Make the leader at ``url`` transfer leadership to ``member``."""
        await self._change(url, MoveLeaderRequest(targetID=member))

    async def defragment(self, url: str) -> None:
        """Defragment a node. raftkv takes a snapshot and truncates its log."""
        await self._change(url, DefragmentRequest())

    async def compact(self, url: str, revision: int) -> None:
        """Compact the history before ``revision``."""
        await self._change(url, CompactionRequest(revision=revision, physical=True))

    async def read(self, url: str, request: RangeRequest) -> list[KeyValue]:
        """Return the keys of a range."""
        reply: RangeResponse = await self._change(url, request)
        return list(reply.kvs)

    async def put(self, url: str, key: bytes) -> int:
        """Write a key with an empty value, and return the revision of that write."""
        revision: int = (await self._change(url, PutRequest(key=key))).header.revision
        return revision

    async def delete_all(self, url: str, last_revision: int) -> bool:
        """Delete all keys, unless one has changed after ``last_revision``. Return whether that was done."""
        unchanged = Compare(
            CompareResult.LESS, CompareTarget.MOD, b"\0", range_end=b"\0", mod_revision=last_revision + 1
        )
        delete = RequestOp(request_delete_range=DeleteRangeRequest(key=b"\0", range_end=b"\0"))
        reply: TxnResponse = await self._change(url, TxnRequest(compare=[unchanged], success=[delete]))
        return reply.succeeded

    async def _change(self, url: str, request: Any) -> Any:
        route = route_of(request)
        return await self._changing.ask(Endpoint.parse(url), route.path, request, route.reply)

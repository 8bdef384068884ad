"""The harness's own requests to nodes, which bypass the proxies: status polls and administrative changes."""

import asyncio
from typing import Any, TypeVar

import aiohttp

from raftkv.client.endpoint import Endpoint
from raftkv.lab.chaos.systems.etcd.credentials import connections, current_credentials
from raftkv.lab.cluster.fault_client import FaultClient
from raftkv.schema.cluster import (
    Member,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberListResponse,
    MemberPromoteRequest,
    MemberPromoteResponse,
    MemberRemoveRequest,
    MemberRemoveResponse,
)
from raftkv.schema.kv import CompactionRequest, CompactionResponse
from raftkv.schema.maintenance import (
    DefragmentRequest,
    DefragmentResponse,
    MoveLeaderRequest,
    MoveLeaderResponse,
    StatusRequest,
    StatusResponse,
)

STATUS_SECONDS = 0.5
CHANGE_SECONDS = 5.0

M = TypeVar("M")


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

    async def members(self, url: str) -> list[Member]:
        """Return a node's local view of the member list."""
        request = MemberListRequest(linearizable=False)
        return (await self._change(url, "/v3/cluster/member/list", request, MemberListResponse)).members

    async def add(self, url: str, peer_url: str, *, learner: bool) -> int:
        """Add a member and return its id."""
        request = MemberAddRequest(peerURLs=[peer_url], isLearner=learner)
        reply = await self._change(url, "/v3/cluster/member/add", request, MemberAddResponse)
        return reply.member.ID if reply.member is not None else 0

    async def remove(self, url: str, member: int) -> None:
        """Remove a member from the cluster."""
        request = MemberRemoveRequest(ID=member)
        await self._change(url, "/v3/cluster/member/remove", request, MemberRemoveResponse)

    async def promote(self, url: str, member: int) -> None:
        """Promote a learner to a voter."""
        request = MemberPromoteRequest(ID=member)
        await self._change(url, "/v3/cluster/member/promote", request, MemberPromoteResponse)

    async def transfer(self, url: str, member: int) -> None:
        """Make the leader at ``url`` transfer leadership to ``member``."""
        request = MoveLeaderRequest(targetID=member)
        await self._change(url, "/v3/maintenance/transfer-leadership", request, MoveLeaderResponse)

    async def defragment(self, url: str) -> None:
        """Defragment a node. raftkv takes a snapshot and truncates its log."""
        await self._change(url, "/v3/maintenance/defragment", DefragmentRequest(), DefragmentResponse)

    async def compact(self, url: str, revision: int) -> None:
        """Compact the history before ``revision``."""
        request = CompactionRequest(revision=revision, physical=True)
        await self._change(url, "/v3/kv/compaction", request, CompactionResponse)

    async def _change(self, url: str, path: str, request: Any, reply: type[M]) -> M:
        return await self._changing.ask(Endpoint.parse(url), path, request, reply)

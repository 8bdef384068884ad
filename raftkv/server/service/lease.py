"""etcd's Lease service: grant, revoke, keep-alive, time to live and list.

Grants and revocations go through the log. Only the leader knows a lease's remaining time, so other members
forward keep-alives and time-to-live requests to it.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence

from raftkv.errors import TooManyLeases
from raftkv.schema.kv import ResponseHeader
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseLeasesRequest,
    LeaseLeasesResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    LeaseStatus,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from raftkv.server.node.node import Node
from raftkv.server.node.questions import KeepAlive, TimeToLive
from raftkv.server.service.guard import authorize
from raftkv.server.service.header import fill_header
from raftkv.server.service.learner import check_learner
from raftkv.server.service.lease_permissions import RenewalCheck
from raftkv.server.service.principal import current_principal
from raftkv.server.state.auth.permissions import check_read
from raftkv.server.state.mvcc import validate
from raftkv.server.state.mvcc.bounds import bounds

LIST_SLICE_LEASES = 2000
"""Leases listed per slice, about 1 ms."""

CHECK_SLICE_KEYS = 500
"""Keys checked for read permission per slice, about 1 ms."""


class LeaseService:
    """The Lease service of one member.

    All methods raise NodeStopped. ``grant`` and ``revoke`` raise RequestError (rejected, no effect),
    RequestTimedOut (outcome unknown), or NoSpace and TooManyRequests (definitely not applied). ``keep_alive``
    and ``time_to_live`` raise NoLeader, RequestTimedOut and PermissionDenied.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._renewals = RenewalCheck(node)

    async def grant(self, request: LeaseGrantRequest) -> LeaseGrantResponse:
        """Grant a lease. A TTL below the minimum is raised to it; an id is chosen if the request has none."""
        if not self._node.quota.admits(request):
            await self._node.quota.refuse()
        self._node.machine.alarms.check(request)  # as in etcd, alarms take precedence
        validate.check_grant(request)
        if len(self._node.machine.leases) >= self._node.config.max_leases:
            raise TooManyLeases
        seconds = max(request.TTL, self._node.config.min_lease_ttl)
        lease = request.ID or self._node.new_lease_id()
        response: LeaseGrantResponse = await self._node.propose(
            LeaseGrantRequest(seconds, lease), current_principal()
        )
        fill_header(response.header, self._node)
        return response

    async def revoke(self, request: LeaseRevokeRequest) -> LeaseRevokeResponse:
        """Revoke a lease and delete its keys."""
        response: LeaseRevokeResponse = await self._node.propose(request, current_principal())
        fill_header(response.header, self._node)
        return response

    async def keep_alive(
        self, requests: AsyncIterator[LeaseKeepAliveRequest]
    ) -> AsyncGenerator[LeaseKeepAliveResponse, None]:
        """Renew a lease for each request. An unknown or expired lease gets TTL 0, which is not an error.

        As in etcd, the header is taken before the renewal. So a lease that is seen revoked at some revision
        was not renewed after that revision.
        """
        async for request in requests:
            check_learner(self._node, request)
            authorize(self._node, request)
            yield await self.keep_alive_once(request)

    async def keep_alive_once(self, request: LeaseKeepAliveRequest) -> LeaseKeepAliveResponse:
        """Renew one lease. The caller needs write permission on all its keys: see also ``keep_alive``."""
        header = self._header()
        if self._node.machine.auth.enabled:
            await self._renewals.check(request.ID)
        seconds = await self._node.ask_leader_again(KeepAlive(request.ID))
        return LeaseKeepAliveResponse(header, request.ID, seconds)

    async def time_to_live(self, request: LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse:
        """Return a lease's remaining seconds and, on request, its attached keys."""
        left, granted = await self._node.ask_leader_again(TimeToLive(request.ID))
        keys: list[bytes] = []
        if request.keys and granted:
            await self._node.read_barrier()
            keys = self._node.machine.store.table.attachments.unsorted_keys_of(request.ID)
            await self._check_keys(keys)
        return LeaseTimeToLiveResponse(self._header(), request.ID, left, granted, keys)

    async def leases(self, request: LeaseLeasesRequest) -> LeaseLeasesResponse:
        """List the leases that this member knows. The leader sorts them by expiry time."""
        leases = await self._node.leases_in_order()
        listed: list[LeaseStatus] = []
        for start in range(0, len(leases), LIST_SLICE_LEASES):
            for lease in leases[start : start + LIST_SLICE_LEASES] if self._node.machine.auth.enabled else ():
                await self._check_keys(self._node.machine.store.table.attachments.unsorted_keys_of(lease))
            listed += [LeaseStatus(lease) for lease in leases[start : start + LIST_SLICE_LEASES]]
            await asyncio.sleep(0)
        return LeaseLeasesResponse(self._header(), listed)

    async def _check_keys(self, keys: Sequence[bytes]) -> None:
        """Raise PermissionDenied unless the caller may read all of ``keys``. Runs in slices."""
        for start in range(0, len(keys), CHECK_SLICE_KEYS):
            ranges = self._node.machine.auth.ranges_of(current_principal())
            if ranges is None:
                return
            for key in keys[start : start + CHECK_SLICE_KEYS]:
                check_read(ranges, bounds(key, b""))
            await asyncio.sleep(0)

    def _header(self) -> ResponseHeader:
        header = ResponseHeader(revision=self._node.machine.store.revision)
        fill_header(header, self._node)
        return header

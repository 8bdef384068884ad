"""etcd's Lease service: grant, revoke, keep-alive, time to live and list.

Grants and revocations go through the log. Only the leader knows a lease's remaining time, so other members
forward keep-alives and time-to-live requests to it.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Sequence
from itertools import repeat, takewhile
from typing import Any

from raftkv.errors import NotLeader, PermissionDenied, TooManyLeases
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
from raftkv.server.auth.principal import current_principal
from raftkv.server.node.leader_rpc import KeepAlive, KeepAliveBatch, TimeToLive
from raftkv.server.node.node import Node
from raftkv.server.node.renewals import RenewalBatcher
from raftkv.server.service.checks import authorize, check_learner
from raftkv.server.service.header import current_header, fill_header
from raftkv.server.state.auth.permissions import (
    Ranges,
    check_read,
    check_request,
    find_unwritable_key,
    has_many_unchecked_keys,
)
from raftkv.server.state.mvcc import validate
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.slicing import Pauses
from raftkv.server.state.mvcc.versions import LEASE

LIST_SLICE_LEASES = 2000
"""Leases listed per slice, about 1 ms."""

CHECK_SLICE_KEYS = 500
"""Keys checked for read permission per slice, about 1 ms."""

KEYS_PER_SLICE = 1000
"""Keys checked in one turn of the event loop. A lease with more unchecked keys is scanned in slices."""

MAX_DENIALS = 1000
"""Remembered denials; beyond this number all are forgotten."""


class LeaseService:
    """The Lease service of one member.

    All methods raise NodeStopped. ``grant`` and ``revoke`` raise RequestError (rejected, no effect),
    RequestTimedOut (outcome unknown), or NoSpace and TooManyRequests (definitely not applied). ``keep_alive``
    and ``time_to_live`` raise NoLeader, RequestTimedOut and PermissionDenied. A renewal that must clear a
    checkpoint is a write, and can also raise TooManyRequests and NoSpace.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._renewals = RenewalCheck(node)
        self._batcher = RenewalBatcher(lambda _, leases, __: self._renew_all(leases))

    async def grant(self, request: LeaseGrantRequest) -> LeaseGrantResponse:
        """Grant a lease. A TTL below the minimum is raised to it; an id is chosen if the request has none."""
        if not self._node.quota.admits(request):
            await self._node.quota.refuse(request)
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
    ) -> AsyncGenerator[LeaseKeepAliveResponse]:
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
        header = current_header(self._node)
        if self._node.machine.auth.enabled:
            await self._renewals.check(request.ID)
        seconds = await self._node.forward_to_leader_with_retry(KeepAlive(request.ID))
        return LeaseKeepAliveResponse(header, request.ID, seconds)

    async def time_to_live(self, request: LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse:
        """Return a lease's remaining seconds and, on request, its attached keys."""
        left, granted = await self._node.forward_to_leader_with_retry(TimeToLive(request.ID))
        keys: list[bytes] = []
        if request.keys and granted:
            await self._node.read_barrier()
            keys = self._node.machine.store.table.attachments.unsorted_keys_of(request.ID)
            await self._check_keys(keys)
        return LeaseTimeToLiveResponse(current_header(self._node), request.ID, left, granted, keys)

    async def answer_queries(
        self, requests: Iterable[LeaseTimeToLiveRequest]
    ) -> Callable[[LeaseTimeToLiveRequest], LeaseTimeToLiveResponse]:
        """Like ``time_to_live`` without keys, for requests that have arrived together at the leader.

        Returns the function that answers each, which must be called before the next ``await``. If this member
        has stepped down meanwhile, each lease gets the next leader's answer, or its own error.
        """
        node, began = self._node, asyncio.get_running_loop().time()
        try:
            query = await node.lessor.confirm_for_queries()
        except NotLeader:
            query = await self._forward_queries([request.ID for request in requests], began)
        header = current_header(node)
        return lambda request: LeaseTimeToLiveResponse(header, request.ID, *query(request.ID))

    async def _forward_queries(self, leases: list[int], began: float) -> Callable[[int], tuple[int, int]]:
        forward = self._node.forward_to_leader_with_retry
        queries = {
            lease: asyncio.create_task(forward(TimeToLive(lease), began)) for lease in dict.fromkeys(leases)
        }
        await asyncio.gather(*queries.values(), return_exceptions=True)
        return lambda lease: queries[lease].result()

    async def leases(self, request: LeaseLeasesRequest) -> LeaseLeasesResponse:
        """List the leases that this member knows. The leader sorts them by expiry time."""
        leases = await self._node.leases_by_deadline()
        listed: list[LeaseStatus] = []
        for start in range(0, len(leases), LIST_SLICE_LEASES):
            part = leases[start : start + LIST_SLICE_LEASES]
            if self._node.machine.auth.enabled:
                for lease in part:
                    await self._check_keys(self._node.machine.store.table.attachments.unsorted_keys_of(lease))
            listed += [LeaseStatus(lease) for lease in part]
            await asyncio.sleep(0)
        return LeaseLeasesResponse(current_header(self._node), listed)

    async def _check_keys(self, keys: Sequence[bytes]) -> None:
        """Raise PermissionDenied unless the caller may read all of ``keys``. Runs in slices."""
        for start in range(0, len(keys), CHECK_SLICE_KEYS):
            ranges = self._node.machine.auth.ranges_of(current_principal())
            if ranges is None:
                return
            for key in keys[start : start + CHECK_SLICE_KEYS]:
                check_read(ranges, bounds(key, b""))
            await asyncio.sleep(0)

    # ---------------------------------------------------------------- batched keepalives

    async def keep_alive_shared(self, request: LeaseKeepAliveRequest) -> LeaseKeepAliveResponse:
        """Like ``keep_alive_once``, but the leader renews the leases of concurrent calls in one batch."""
        node = self._node
        if node.leader == node.member_id and not node.machine.auth.enabled:
            header = current_header(node)
            if (ttl := await self._batcher.renew(node.member_id, request.ID)) is not None:
                return LeaseKeepAliveResponse(header, request.ID, ttl)
        return await self.keep_alive_once(request)

    async def keep_alive_batches(
        self, batches: AsyncIterator[list[LeaseKeepAliveRequest]]
    ) -> AsyncGenerator[tuple[LeaseKeepAliveResponse, ...]]:
        """Like ``keep_alive``, for requests that arrived together: they share a confirmation of leadership.

        From the first lease that has to wait for a log entry, the rest of a batch is renewed one by one. So
        is every batch whose permissions have to be checked.
        """
        node = self._node
        async for requests in batches:
            renewed: tuple[LeaseKeepAliveResponse, ...] = ()
            if len(requests) > 1 and not (node.machine.auth.enabled or node.is_learner):
                header, leases = current_header(node), [request.ID for request in requests]
                ttls = await self._renew_all(leases)
                known = takewhile(lambda ttl: ttl is not None, ttls)
                renewed = tuple(map(LeaseKeepAliveResponse, repeat(header), leases, known))
                yield renewed
            for request in requests[len(renewed) :]:
                check_learner(node, request)
                authorize(node, request)
                yield (await self.keep_alive_shared(request),)

    def _renew_all(self, leases: list[int]) -> Awaitable[Any]:
        """Return what ``KeepAliveBatch`` does: a TTL, or None, for each lease."""
        return self._node.forward_to_leader_with_retry(KeepAliveBatch(leases))


class RenewalCheck:
    """Authorizes keep-alives: as in etcd, the caller needs write permission on every key of the lease.

    ``Ranges.leases`` records up to which revision a user may write a lease's keys, so a repeated keepalive
    looks only at the keys written since.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._scanning = asyncio.Lock()  # a scan copies the list of keys, so only one runs at a time
        self._denials: dict[tuple[str, int], bytes] = {}  # user and lease -> the key at which a scan failed

    async def check(self, lease: int) -> None:
        """Raise PermissionDenied unless the caller may renew a lease.

        Also raises what ``Node.read_barrier`` and ``AuthStore.check_user`` raise.
        """
        if self._ranges() is None:
            return
        await self._catch_up()
        if self._check_quickly(lease):
            return
        async with self._scanning:
            if not self._check_quickly(lease):
                await self._scan(lease)

    async def _catch_up(self) -> None:
        """Pass a read barrier: the leader renews without knowing the caller, and this member may lag.

        A member that cannot write its log cannot catch up. It decides on the state that it has, as etcd
        always does, because waiting would let the lease of a live client expire.
        """
        node = self._node
        barrier = asyncio.ensure_future(node.read_barrier())
        try:
            while not barrier.done():
                await asyncio.wait({barrier}, timeout=node.config.heartbeat_interval / 1000)
                if not barrier.done() and (node.is_disk_stalled or not node.wal.has_space):
                    return
            barrier.result()
        finally:
            barrier.cancel()

    def _ranges(self) -> Ranges | None:
        return self._node.machine.auth.ranges_of(current_principal())

    def _check_quickly(self, lease: int) -> bool:
        """Return True if the renewal is allowed, False if only a scan can tell. Raises PermissionDenied."""
        ranges, store = self._ranges(), self._node.machine.store
        if ranges is None:
            return True
        denied = self._denials.get((current_principal().user, lease))
        if denied is not None and denied not in ranges.write:
            version = store.table.live(denied)
            if version is not None and version[LEASE] == lease:
                raise PermissionDenied
        if has_many_unchecked_keys(ranges, lease, store, KEYS_PER_SLICE):
            return False
        check_request(ranges, LeaseRevokeRequest(lease), store)  # a revocation needs the same permission
        return True

    async def _scan(self, lease: int) -> None:
        """Check the keys that the lease has now against the permissions that the caller has now."""
        ranges, store, user = self._ranges(), self._node.machine.store, current_principal().user
        assert ranges is not None, "root needs no scan"
        scan = Pauses(find_unwritable_key(ranges, lease, store, KEYS_PER_SLICE))
        for _ in scan:
            await asyncio.sleep(0)
        if scan.result is not None:
            if len(self._denials) >= MAX_DENIALS:
                self._denials.clear()
            self._denials[user, lease] = scan.result
            raise PermissionDenied

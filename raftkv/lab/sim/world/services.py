"""A simulated member's client API: its services, called without HTTP or gRPC, and its response streams."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, aclosing
from copy import deepcopy
from dataclasses import dataclass, field, replace
from typing import Any

from raftkv.lab.sim.world.loop import SimLoop
from raftkv.schema import auth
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
from raftkv.schema.maintenance import (
    AlarmRequest,
    DefragmentRequest,
    HashKVRequest,
    HashRequest,
    SnapshotRequest,
    SnapshotResponse,
    StatusRequest,
)
from raftkv.schema.watch import WatchCreateRequest, WatchRequest, WatchResponse
from raftkv.server.auth.principal import acting_as
from raftkv.server.config import Config
from raftkv.server.node.node import Node
from raftkv.server.service import (
    AuthService,
    ElectionService,
    Events,
    KvService,
    LeaseService,
    LockService,
    MaintenanceService,
    WatchService,
)
from raftkv.server.service.checks import authorize
from raftkv.server.service.watch_replies import FragmentSizes, WatchReply
from raftkv.server.state.auth.store import ANONYMOUS, Principal
from raftkv.server.state.mvcc.store import Store


@dataclass(slots=True, eq=False)
class ApiCall:
    """One request, its result, and the log indexes that bound the state which it may have seen.

    ``floor`` is the highest index that any member had applied when the request was sent, and ``ceiling`` the
    commit index when the result arrived. ``before`` and ``after`` are the serving member's applied index on
    arrival and on completion. ``config`` is that member's, or None if the request never arrived. ``result``
    is the response or the error, or None while the outcome is unknown.
    """

    request: Any
    user: str
    client: int
    member: int
    begun: float
    floor: int
    before: int = 0
    after: int = 0
    ceiling: int = 0
    ended: float | None = None
    config: Config | None = None
    result: Any = None


@dataclass(slots=True, eq=False)
class Duplex:
    """The client's half of a bidirectional stream. ``kind`` is WatchRequest or LeaseKeepAliveRequest."""

    kind: type
    user: str
    calls: asyncio.Queue[ApiCall] = field(default_factory=asyncio.Queue)


Streamed = WatchCreateRequest | LeaderRequest | Duplex
"""The requests that open a response stream."""

FRAGMENT_BYTES = 200
"""Size in bytes above which a watch response is fragmented; small, so that short runs fragment."""

BLOCKING_REQUESTS = (LockRequest, CampaignRequest)
"""Requests that block on other clients. They are cancelled when the client gives up, as on a disconnect."""


def password_hash(password: str) -> str:
    """Return the stand-in for a bcrypt hash, which needs a thread and a random salt."""
    return f"hash of {password}"


class _AuthService(AuthService):
    async def _hash(self, password: str) -> str:
        return password_hash(password)


def _auth_methods(service: AuthService) -> dict[type, Callable[[Any], Awaitable[Any]]]:
    return {
        auth.AuthEnableRequest: service.enable,
        auth.AuthDisableRequest: service.disable,
        auth.AuthStatusRequest: service.status,
        auth.AuthUserAddRequest: service.user_add,
        auth.AuthUserGetRequest: service.user_get,
        auth.AuthUserListRequest: service.user_list,
        auth.AuthUserDeleteRequest: service.user_delete,
        auth.AuthUserChangePasswordRequest: service.user_change_password,
        auth.AuthUserGrantRoleRequest: service.user_grant_role,
        auth.AuthUserRevokeRoleRequest: service.user_revoke_role,
        auth.AuthRoleAddRequest: service.role_add,
        auth.AuthRoleGetRequest: service.role_get,
        auth.AuthRoleListRequest: service.role_list,
        auth.AuthRoleDeleteRequest: service.role_delete,
        auth.AuthRoleGrantPermissionRequest: service.role_grant_permission,
        auth.AuthRoleRevokePermissionRequest: service.role_revoke_permission,
    }


class Services:
    """The services of one incarnation of a member."""

    def __init__(self, node: Node) -> None:
        self._node = node
        kv, leases, events = KvService(node), LeaseService(node), Events(node)
        locks, elections = LockService(kv, leases, events), ElectionService(kv, leases, events)
        self._leases, self._elections = leases, elections
        self._watch = WatchService(node)
        maintenance = self._maintenance = MaintenanceService(node)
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
            AlarmRequest: maintenance.alarm,
            StatusRequest: maintenance.status,
            HashRequest: maintenance.hash,
            HashKVRequest: maintenance.hash_kv,
            DefragmentRequest: maintenance.defragment,
            SnapshotRequest: self._backup,
            **_auth_methods(_AuthService(node)),
        }

    async def serve(self, message: Any) -> Any:
        """Handle a unary request."""
        if isinstance(message, ApiCall):
            return await self._serve_call(message)
        return await self._methods[type(message)](message)

    async def _serve_call(self, call: ApiCall) -> Any:
        """Handle a request as its user, and record the applied indexes between which it ran."""
        self._receive(call)
        try:
            with self._as_user(call.user):
                authorize(self._node, call.request)
                return await self._methods[type(call.request)](call.request)
        finally:
            call.after = self._applied_index

    @property
    def _applied_index(self) -> int:
        return max(self._node.applied_index, self._node.machine.applied_index)

    def _receive(self, call: ApiCall) -> None:
        call.before, call.config = self._applied_index, self._node.config

    def _as_user(self, user: str) -> AbstractContextManager[None]:
        """Act as a client with a valid simple token, which always has the member's current auth revision."""
        return acting_as(lambda: Principal(user, self._node.machine.auth.revision) if user else ANONYMOUS)

    async def _keep_alive(self, request: LeaseKeepAliveRequest) -> Any:
        async with aclosing(self._leases.keep_alive(_only(request))) as answers:
            return await anext(answers)

    async def _backup(self, request: SnapshotRequest) -> SnapshotResponse:
        """Return a whole backup stream as one response."""
        async with aclosing(self._maintenance.snapshot(request)) as chunks:
            return SnapshotResponse(blob=b"".join([chunk.blob async for chunk in chunks]))

    async def feed(self, request: Streamed, send: Callable[[Any], Awaitable[None]]) -> None:
        """Handle a streaming request, passing each response to ``send`` until the stream ends."""
        if isinstance(request, LeaderRequest):
            await _send_all(self._elections.observe(request), send)
        elif isinstance(request, WatchCreateRequest):
            create = WatchRequest(create_request=request)
            await self._feed_watches(_only(create), [create], send)
        else:
            with self._as_user(request.user):
                if request.kind is WatchRequest:
                    seen: list[WatchRequest] = []
                    await self._feed_watches(self._requests_of(request, seen), seen, send)
                else:
                    await _send_all(self._leases.keep_alive(self._requests_of(request, [])), send)

    async def _requests_of(self, stream: Duplex, seen: list[Any]) -> AsyncIterator[Any]:
        while True:
            call = await stream.calls.get()
            self._receive(call)
            seen.append(call.request)
            yield deepcopy(call.request)  # the watch service fills in defaults

    async def _feed_watches(
        self,
        requests: AsyncIterator[WatchRequest],
        seen: list[WatchRequest],
        send: Callable[[Any], Awaitable[None]],
    ) -> None:
        async with aclosing(self._watch.watch(requests)) as stream:
            async for replies in stream:
                for reply in replies:
                    for piece in _fragments(reply, self._node.machine.store):
                        self.watch_sent(seen, piece)
                        await send(piece)

    def watch_sent(self, requests: list[WatchRequest], response: WatchResponse) -> None:
        """Publish a response of a watch stream. ``requests`` is that stream's one list of its requests."""


async def _send_all(responses: AsyncGenerator[Any, None], send: Callable[[Any], Awaitable[None]]) -> None:
    async with aclosing(responses):
        async for response in responses:
            await send(response)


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

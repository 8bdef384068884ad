"""The table that maps each API call to a service method, shared by the JSON gateway and gRPC.

``Routes.answer`` authenticates the caller, runs the checks that apply to every call, and calls the method.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, Generic, NamedTuple, TypeAlias, TypeVar

from raftkv.errors import InvalidAuthToken, NodeStopped, NoLeader, RaftKvError
from raftkv.schema import auth as schema
from raftkv.schema.cluster import (
    MemberAddRequest,
    MemberListRequest,
    MemberPromoteRequest,
    MemberRemoveRequest,
    MemberUpdateRequest,
)
from raftkv.schema.election import CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest
from raftkv.schema.kv import (
    CompactionRequest,
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseLeasesResponse,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from raftkv.schema.lock import LockRequest, UnlockRequest
from raftkv.schema.maintenance import (
    AlarmRequest,
    DefragmentRequest,
    DowngradeRequest,
    HashKVRequest,
    HashRequest,
    MoveLeaderRequest,
    SnapshotRequest,
    StatusRequest,
)
from raftkv.schema.watch import WatchRequest
from raftkv.server.api.call_metrics import RANGE_STREAM, CallCounts, CallMetrics
from raftkv.server.api.call_options import CallOptions, check_deadline
from raftkv.server.api.status import CallFailed, status_of
from raftkv.server.auth.principal import Caller, acting_as, with_client_address
from raftkv.server.node.node import Node
from raftkv.server.runtime.streams import OpenStreams
from raftkv.server.service import (
    AuthService,
    ClusterService,
    ElectionService,
    Events,
    KvService,
    LeaseService,
    LockService,
    MaintenanceService,
    WatchService,
)
from raftkv.server.service.checks import NEEDS_NO_TOKEN, authorize, check_learner
from raftkv.server.state.auth.store import ANONYMOUS, Principal

R = TypeVar("R")
Unary: TypeAlias = Callable[[R], Awaitable[object]]
"""A service method that takes a request of class ``R`` and returns one response."""

ServerStream: TypeAlias = Callable[[R], AsyncGenerator[object, None]]
"""A service method that takes a request of class ``R`` and yields many responses."""

CONCURRENCY_REQUESTS = (
    LockRequest,
    UnlockRequest,
    CampaignRequest,
    ProclaimRequest,
    LeaderRequest,
    ResignRequest,
)

SNAPSHOT_PATH = "/v3/maintenance/snapshot"

SMALL_RESPONSE_ITEMS = 16
"""A response with at most this many items is encoded in one piece, and a larger one in time slices."""


class Route(NamedTuple, Generic[R]):
    """A unary call: its request class, its service method and its counters."""

    request: type[R]
    call: Unary[R]
    counts: CallCounts = CallCounts()


class StreamRoute(NamedTuple):
    """A server-streaming call: one request, many responses."""

    request: type
    call: ServerStream[Any]
    counts: CallCounts = CallCounts()


class DuplexRoute(NamedTuple):
    """A bidirectional call: ``call`` turns a stream of requests into a stream of responses.

    If each request has exactly one response, ``once`` serves a stream that consists of a single request,
    and ``batched`` turns a stream of lists of requests into a stream of tuples of responses.
    """

    request: type
    call: Callable[[AsyncIterator[Any]], AsyncGenerator[Any, None]]
    counts: CallCounts = CallCounts()
    once: Unary[Any] | None = None
    batched: Callable[[AsyncIterator[list[Any]]], AsyncGenerator[tuple[Any, ...], None]] | None = None


AnyRoute: TypeAlias = Route[Any] | StreamRoute | DuplexRoute


class Routes:
    """A member's routes, keyed by their path in etcd's JSON gateway.

    ``clock`` returns Unix time. ``calls`` holds the call metrics. The route of ``SNAPSHOT_PATH`` streams a
    backup in raftkv's format, and ``etcd_snapshot`` one in etcd's. ``range_stream`` has no path.
    """

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        self._node = node
        self.calls = CallMetrics(node.metrics)
        kv, lease = KvService(node), LeaseService(node)
        maintenance = MaintenanceService(node)
        routes = self._plain(kv, lease, ClusterService(node, clock), maintenance)
        routes |= self._concurrency(kv, lease) | self._auth(AuthService(node))
        for name in ("revoke", "timetolive", "leases"):
            routes[f"/v3/kv/lease/{name}"] = routes[f"/v3/lease/{name}"]
        self.by_path = {path: route._replace(counts=self.calls.of(path)) for path, route in routes.items()}
        self.etcd_snapshot = StreamRoute(
            SnapshotRequest, maintenance.etcd_snapshot, self.calls.of(SNAPSHOT_PATH)
        )
        self.range_stream = StreamRoute(RangeRequest, kv.range_stream, self.calls.methods[RANGE_STREAM])

    def _plain(
        self, kv: KvService, lease: LeaseService, cluster: ClusterService, maintenance: MaintenanceService
    ) -> dict[str, AnyRoute]:
        return {
            "/v3/kv/range": Route(RangeRequest, kv.range),
            "/v3/kv/put": Route(PutRequest, kv.put),
            "/v3/kv/deleterange": Route(DeleteRangeRequest, kv.delete_range),
            "/v3/kv/txn": Route(TxnRequest, kv.txn),
            "/v3/kv/compaction": Route(CompactionRequest, kv.compact),
            "/v3/lease/grant": Route(LeaseGrantRequest, lease.grant),
            "/v3/lease/revoke": Route(LeaseRevokeRequest, lease.revoke),
            "/v3/lease/timetolive": Route(LeaseTimeToLiveRequest, lease.time_to_live),
            "/v3/lease/leases": Route(LeaseLeasesRequest, lease.leases),
            "/v3/lease/keepalive": DuplexRoute(
                LeaseKeepAliveRequest,
                lease.keep_alive,
                once=lease.keep_alive_shared,
                batched=lease.keep_alive_batches,
            ),
            "/v3/cluster/member/list": Route(MemberListRequest, cluster.member_list),
            "/v3/cluster/member/add": Route(MemberAddRequest, cluster.member_add),
            "/v3/cluster/member/remove": Route(MemberRemoveRequest, cluster.member_remove),
            "/v3/cluster/member/update": Route(MemberUpdateRequest, cluster.member_update),
            "/v3/cluster/member/promote": Route(MemberPromoteRequest, cluster.member_promote),
            "/v3/maintenance/alarm": Route(AlarmRequest, maintenance.alarm),
            "/v3/maintenance/status": Route(StatusRequest, maintenance.status),
            "/v3/maintenance/defragment": Route(DefragmentRequest, maintenance.defragment),
            "/v3/maintenance/hash": Route(HashRequest, maintenance.hash),
            "/v3/maintenance/hashkv": Route(HashKVRequest, maintenance.hash_kv),
            "/v3/maintenance/transfer-leadership": Route(MoveLeaderRequest, maintenance.move_leader),
            "/v3/maintenance/downgrade": Route(DowngradeRequest, maintenance.downgrade),
            SNAPSHOT_PATH: StreamRoute(SnapshotRequest, maintenance.snapshot),
            "/v3/watch": DuplexRoute(WatchRequest, WatchService(self._node).watch),
        }

    def _concurrency(self, kv: KvService, leases: LeaseService) -> dict[str, AnyRoute]:
        events, streams = Events(self._node), self._node.streams
        lock, election = LockService(kv, leases, events), ElectionService(kv, leases, events)
        return {
            "/v3/lock/lock": Route(LockRequest, _blocking_call(lock.lock, streams)),
            "/v3/lock/unlock": Route(UnlockRequest, _concurrency_call(lock.unlock)),
            "/v3/election/campaign": Route(CampaignRequest, _blocking_call(election.campaign, streams)),
            "/v3/election/proclaim": Route(ProclaimRequest, _concurrency_call(election.proclaim)),
            "/v3/election/leader": Route(LeaderRequest, _concurrency_call(election.leader)),
            "/v3/election/observe": StreamRoute(LeaderRequest, _concurrency_stream(election.observe)),
            "/v3/election/resign": Route(ResignRequest, _concurrency_call(election.resign)),
        }

    def _auth(self, auth: AuthService) -> dict[str, AnyRoute]:
        calls: dict[str, AnyRoute] = {
            "enable": Route(schema.AuthEnableRequest, auth.enable),
            "disable": Route(schema.AuthDisableRequest, auth.disable),
            "status": Route(schema.AuthStatusRequest, auth.status),
            "authenticate": Route(schema.AuthenticateRequest, auth.authenticate),
            "user/add": Route(schema.AuthUserAddRequest, auth.user_add),
            "user/get": Route(schema.AuthUserGetRequest, auth.user_get),
            "user/list": Route(schema.AuthUserListRequest, auth.user_list),
            "user/delete": Route(schema.AuthUserDeleteRequest, auth.user_delete),
            "user/changepw": Route(schema.AuthUserChangePasswordRequest, auth.user_change_password),
            "user/grant": Route(schema.AuthUserGrantRoleRequest, auth.user_grant_role),
            "user/revoke": Route(schema.AuthUserRevokeRoleRequest, auth.user_revoke_role),
            "role/add": Route(schema.AuthRoleAddRequest, auth.role_add),
            "role/get": Route(schema.AuthRoleGetRequest, auth.role_get),
            "role/list": Route(schema.AuthRoleListRequest, auth.role_list),
            "role/delete": Route(schema.AuthRoleDeleteRequest, auth.role_delete),
            "role/grant": Route(schema.AuthRoleGrantPermissionRequest, auth.role_grant_permission),
            "role/revoke": Route(schema.AuthRoleRevokePermissionRequest, auth.role_revoke_permission),
        }
        return {f"/v3/auth/{name}": route for name, route in calls.items()}

    def answer(self, route: Route[R], message: R, options: CallOptions) -> Awaitable[object]:
        """Call a unary route; await the result immediately. Raises RaftKvError or TimeoutError.

        This is deliberately not a coroutine: each coroutine in the chain costs time whenever the call
        suspends and resumes.
        """
        if self._node.machine.auth.enabled and not isinstance(message, NEEDS_NO_TOKEN):
            return self._answer_user(route, message, options)
        if options.address:
            return self._answer_login(route, message, options)
        return self.invoke(route.call, message, options)

    async def _answer_user(self, route: Route[R], message: R, options: CallOptions) -> object:
        caller, options = await self._caller_for(message, options)
        with acting_as(caller):
            return await self.invoke(route.call, message, options)

    async def _answer_login(self, route: Route[R], message: R, options: CallOptions) -> object:
        with with_client_address(options.address):
            return await self.invoke(route.call, message, options)

    async def _caller_for(self, message: object, options: CallOptions) -> tuple[Caller, CallOptions]:
        """Like ``caller_of``, but a lock or election call reports an invalid token with code Unknown."""
        try:
            return await self.caller_of(options)
        except InvalidAuthToken as error:
            if isinstance(message, CONCURRENCY_REQUESTS):
                raise _as_unknown(error) from error
            raise

    def invoke(self, call: Unary[R], message: R, options: CallOptions) -> Awaitable[object]:
        """Check a request and pass it to ``call``, under its timeout. The caller is already authenticated."""
        self.check(message)
        if options.needs_leader and not self._node.has_leader:
            raise NoLeader
        return call(message) if options.seconds is None else _within(options.seconds, call, message)

    def check(self, message: object) -> None:
        """Raise RequestError if access is denied, or if a learner cannot serve this request."""
        check_learner(self._node, message)
        authorize(self._node, message)

    async def caller_of(self, options: CallOptions) -> tuple[Caller, CallOptions]:
        """Authenticate a call. Return a function that gives its principal, and options with the time left.

        The function checks the token again whenever the auth store has changed, which matters for long calls.
        Raises InvalidAuthToken and the errors of ``wait_for_token``.
        """
        options = await self.wait_for_token(options)
        token, name = options.token, options.name
        known = self.principal_of(token, name)

        def caller() -> Principal:
            nonlocal known
            if known.revision != self._node.machine.auth.revision:
                known = self.principal_of(token, name)
            return known

        return caller, options

    async def wait_for_token(self, options: CallOptions) -> CallOptions:
        """Wait until this member has applied a token that another member has just issued, as etcd does.

        A client may log in at one member and send its next request to any other. Returns the options with the
        remaining timeout. Raises NoLeader, TimeoutError and the errors of a linearizable read.
        """
        if not options.token or not self._node.machine.auth.enabled:
            return options
        if not self._node.tokens.is_not_yet_applied(options.token):
            return options
        if options.needs_leader and not self._node.has_leader:
            raise NoLeader
        async with asyncio.timeout(options.seconds) as limit:
            await self._node.read_barrier()
        end = limit.when()
        return options if end is None else options._replace(seconds=end - asyncio.get_running_loop().time())

    def principal_of(self, token: str, name: str | None = None) -> Principal:
        """Return the principal for ``token`` or, without a token, for a certificate's common ``name``.

        Raises InvalidAuthToken. Tokens are ignored while auth is disabled.
        """
        auth = self._node.machine.auth
        if not auth.enabled or not (token or name is not None):
            return ANONYMOUS
        if not token:
            return Principal(name or "", auth.revision)
        return self._node.tokens.principal_of(token, auth.revision)


async def _within(seconds: float, call: Unary[R], message: R) -> object:
    check_deadline(seconds)
    async with asyncio.timeout(seconds):
        return await call(message)


def item_count(response: object) -> int:
    """Return the number of key-value pairs, keys, leases or operations in a response."""
    if type(response) is PutResponse:  # the most common ones first: a class pattern is slow
        return 0
    if type(response) is RangeResponse:
        return len(response.kvs)
    match response:
        case DeleteRangeResponse():
            return len(response.prev_kvs)
        case TxnResponse():
            return len(response.responses) + sum(map(item_count, response.responses))
        case ResponseOp():
            answer = response.response_range or response.response_delete_range or response.response_txn
            return 0 if answer is None else item_count(answer)
        case LeaseTimeToLiveResponse():
            return len(response.keys)
        case LeaseLeasesResponse():
            return len(response.leases)
        case _:
            return 0


# ---------------------------------------------------------------- locks and elections


def _as_unknown(error: RaftKvError) -> CallFailed:
    """Convert an error of a lock or election call to code 2 (Unknown), keeping its text.

    etcd runs these calls through a client inside the server, which loses the code. The wrappers below make an
    exception for a member that is stopping: that stays Unavailable, so the client tries another member.
    """
    return CallFailed(status_of(error).text)


def _concurrency_call(call: Unary[R]) -> Unary[R]:
    """Wrap a lock or election method so that its errors have code Unknown."""

    async def answer(message: R) -> object:
        try:
            return await call(message)
        except NodeStopped:
            raise
        except RaftKvError as error:
            raise _as_unknown(error) from error

    return answer


def _blocking_call(call: Unary[R], streams: OpenStreams) -> Unary[R]:
    """Like ``_concurrency_call``, for a method that may block: it ends when the member starts to stop.

    The method removes its key from the queue before the client is answered, so a retry finds no stale key.
    """

    async def answer(message: R) -> object:
        async with streams.until_stopped():
            return await call(message)

    return _concurrency_call(answer)


def _concurrency_stream(call: ServerStream[R]) -> ServerStream[R]:
    """Like ``_concurrency_call``, for a method with a stream of responses."""

    async def answer(message: R) -> AsyncGenerator[object, None]:
        try:
            async with aclosing(call(message)) as responses:
                async for response in responses:
                    yield response
        except NodeStopped:
            raise
        except RaftKvError as error:
            raise _as_unknown(error) from error

    return answer

"""Which service answers which call, whatever it came over: HTTP/1.1 with JSON, or gRPC."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any, NamedTuple, TypeAlias

from raftkv.errors import InvalidAuthToken, NoLeader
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
from raftkv.server.api.call_metrics import CallCounts, Calls
from raftkv.server.api.call_options import CallOptions, check_begins
from raftkv.server.api.recipes import failed, recipe, recipe_stream, waiting_recipe
from raftkv.server.auth.principal import Caller, acting_as, with_client_address
from raftkv.server.node.node import Node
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

OF_RECIPES = (
    LockRequest,
    UnlockRequest,
    CampaignRequest,
    ProclaimRequest,
    LeaderRequest,
    ResignRequest,
)

SMALL_RANGE = 16
"""A response of so few pairs is encoded at once."""


class Route(NamedTuple):
    """One call: the class of its request and what answers it, with one response."""

    request: type
    call: Callable[[Any], Awaitable[Any]]
    counts: CallCounts = CallCounts()


class StreamRoute(NamedTuple):
    """One call that is answered with many responses."""

    request: type
    call: Callable[[Any], AsyncGenerator[Any, None]]
    counts: CallCounts = CallCounts()


class DuplexRoute(NamedTuple):
    """One call: the class of its requests, and what turns a stream of them into one of responses.

    ``once`` answers a request that is alone, where each has one response.
    """

    request: type
    call: Callable[[AsyncIterator[Any]], AsyncGenerator[Any, None]]
    counts: CallCounts = CallCounts()
    once: Callable[[Any], Awaitable[Any]] | None = None


AnyRoute: TypeAlias = Route | StreamRoute | DuplexRoute


class Routes:
    """The calls of one member by their paths in etcd's JSON gateway; ``clock`` tells the seconds since 1970.

    ``calls`` counts them.
    """

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        self._node = node
        self.calls = Calls(node.metrics)
        kv, lease = KvService(node), LeaseService(node)
        routes = self._plain(kv, lease, ClusterService(node, clock), MaintenanceService(node))
        routes |= self._recipes(kv, lease) | self._auth(AuthService(node))
        for name in ("revoke", "timetolive", "leases"):
            routes[f"/v3/kv/lease/{name}"] = routes[f"/v3/lease/{name}"]
        self.by_path = {path: route._replace(counts=self.calls.of(path)) for path, route in routes.items()}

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
                LeaseKeepAliveRequest, lease.keep_alive, once=lease.keep_alive_once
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
            "/v3/maintenance/snapshot": StreamRoute(SnapshotRequest, maintenance.snapshot),
            "/v3/watch": DuplexRoute(WatchRequest, WatchService(self._node).watch),
        }

    def _recipes(self, kv: KvService, leases: LeaseService) -> dict[str, AnyRoute]:
        events, streams = Events(self._node), self._node.streams
        lock, election = LockService(kv, leases, events), ElectionService(kv, leases, events)
        return {
            "/v3/lock/lock": Route(LockRequest, waiting_recipe(lock.lock, streams)),
            "/v3/lock/unlock": Route(UnlockRequest, recipe(lock.unlock)),
            "/v3/election/campaign": Route(CampaignRequest, waiting_recipe(election.campaign, streams)),
            "/v3/election/proclaim": Route(ProclaimRequest, recipe(election.proclaim)),
            "/v3/election/leader": Route(LeaderRequest, recipe(election.leader)),
            "/v3/election/observe": StreamRoute(LeaderRequest, recipe_stream(election.observe)),
            "/v3/election/resign": Route(ResignRequest, recipe(election.resign)),
        }

    def _auth(self, auth: AuthService) -> dict[str, AnyRoute]:
        calls = {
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

    def answer(self, route: Route, message: Any, options: CallOptions) -> Awaitable[Any]:
        """Return the response to a request, to be awaited at once. Raises RaftKvError and TimeoutError.

        No coroutine: a call that waits is put aside and taken up again through each one on its way.
        """
        if self._node.machine.auth.enabled and not isinstance(message, NEEDS_NO_TOKEN):
            return self._answer_user(route, message, options)
        if options.address:
            return self._answer_login(route, message, options)
        return self.carry_out(route.call, message, options)

    async def _answer_user(self, route: Route, message: Any, options: CallOptions) -> Any:
        caller, options = await self._caller_for(message, options)
        with acting_as(caller):
            return await self.carry_out(route.call, message, options)

    async def _answer_login(self, route: Route, message: Any, options: CallOptions) -> Any:
        with with_client_address(options.address):
            return await self.carry_out(route.call, message, options)

    async def _caller_for(self, message: Any, options: CallOptions) -> tuple[Caller, CallOptions]:
        """See ``caller_of``; for locks and elections its error is one of theirs."""
        try:
            return await self.caller_of(options)
        except InvalidAuthToken as error:
            if isinstance(message, OF_RECIPES):
                raise failed(error) from error
            raise

    def carry_out(
        self, call: Callable[[Any], Awaitable[Any]], message: Any, options: CallOptions
    ) -> Awaitable[Any]:
        """Return the response of ``call`` for who is ``acting_as``, as ``answer`` does."""
        self.check(message)
        if options.needs_leader and not self._node.has_leader:
            raise NoLeader
        return call(message) if options.seconds is None else _within(options.seconds, call, message)

    def check(self, message: Any) -> None:
        """Refuse a request that is not for a learner, or not for who asks. Raises RequestError."""
        check_learner(self._node, message)
        authorize(self._node, message)

    async def caller_of(self, options: CallOptions) -> tuple[Caller, CallOptions]:
        """Return what tells who calls, for as long as that goes on, and the options with the time left.

        Whatever changes about users, the token is looked at anew then. Raises InvalidAuthToken, and what
        ``hear_of_token`` raises.
        """
        options = await self.hear_of_token(options)
        token, name = options.token, options.name
        known = self.principal_of(token, name)

        def caller() -> Principal:
            nonlocal known
            if known.revision != self._node.machine.auth.revision:
                known = self.principal_of(token, name)
            return known

        return caller, options

    async def hear_of_token(self, options: CallOptions) -> CallOptions:
        """Wait for a token that another member has just given out, as etcd does: a client may ask any next.

        Returns the options with the time that is left. Raises NoLeader, TimeoutError and what
        ``Node.read_barrier`` raises.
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
        """Return who shows this token, and without one a certificate with this ``name``.

        Raises InvalidAuthToken; while none is wanted none is looked at.
        """
        auth = self._node.machine.auth
        if not auth.enabled or not (token or name is not None):
            return ANONYMOUS
        if not token:
            return Principal(name or "", auth.revision)
        return self._node.tokens.principal_of(token, auth.revision)


async def _within(seconds: float, call: Callable[[Any], Awaitable[Any]], message: Any) -> Any:
    check_begins(seconds)
    async with asyncio.timeout(seconds):
        return await call(message)


def pairs_in(response: Any) -> int:
    """Return how many key-value pairs, keys, leases or operations a response holds."""
    match response:
        case PutResponse():
            return 0  # first, for it comes most often
        case RangeResponse():
            return len(response.kvs)
        case DeleteRangeResponse():
            return len(response.prev_kvs)
        case TxnResponse():
            return len(response.responses) + sum(map(pairs_in, response.responses))
        case ResponseOp():
            answer = response.response_range or response.response_delete_range or response.response_txn
            return 0 if answer is None else pairs_in(answer)
        case LeaseTimeToLiveResponse():
            return len(response.keys)
        case LeaseLeasesResponse():
            return len(response.leases)
        case _:
            return 0

"""The methods of etcd's API.

The JSON gateway, the gRPC server, the metrics and the lab's clients all derive their tables from ``METHODS``.
"""

import sys
from enum import StrEnum
from typing import NamedTuple

from raftkv.schema import auth, cluster, election, health, kv, lease, lock, maintenance, watch


class Kind(StrEnum):
    """Which sides of a call send a stream of messages. The values are those of the label ``grpc_type``."""

    UNARY = "unary"
    SERVER_STREAM = "server_stream"
    BIDI_STREAM = "bidi_stream"


class Method(NamedTuple):
    """One method of the API.

    ``service`` and ``name`` identify it in gRPC. ``path`` is its path in the JSON gateway, or "" if it has
    none. ``handler`` names the function that serves it, as an attribute of the server's ``MemberServices``.
    """

    service: str
    name: str
    path: str
    request: type
    handler: str
    kind: Kind = Kind.UNARY

    @property
    def grpc_path(self) -> str:
        """The path of a gRPC call, such as ``/etcdserverpb.KV/Put``."""
        return f"/{self.service}/{self.name}"

    @property
    def is_concurrency(self) -> bool:
        """Whether it belongs to locks or elections, which etcd implements as clients of its other methods."""
        return self.service in (LOCK, ELECTION)


KV = "etcdserverpb.KV"
LEASE = "etcdserverpb.Lease"
CLUSTER = "etcdserverpb.Cluster"
MAINTENANCE = "etcdserverpb.Maintenance"
WATCH = "etcdserverpb.Watch"
LOCK = "v3lockpb.Lock"
ELECTION = "v3electionpb.Election"
AUTH = "etcdserverpb.Auth"
HEALTH = "grpc.health.v1.Health"

METHODS = (
    Method(KV, "Range", "/v3/kv/range", kv.RangeRequest, "kv.range"),
    Method(KV, "Put", "/v3/kv/put", kv.PutRequest, "kv.put"),
    Method(KV, "DeleteRange", "/v3/kv/deleterange", kv.DeleteRangeRequest, "kv.delete_range"),
    Method(KV, "Txn", "/v3/kv/txn", kv.TxnRequest, "kv.txn"),
    Method(KV, "Compact", "/v3/kv/compaction", kv.CompactionRequest, "kv.compact"),
    Method(KV, "RangeStream", "", kv.RangeRequest, "kv.range_stream", Kind.SERVER_STREAM),
    Method(LEASE, "LeaseGrant", "/v3/lease/grant", lease.LeaseGrantRequest, "lease.grant"),
    Method(LEASE, "LeaseRevoke", "/v3/lease/revoke", lease.LeaseRevokeRequest, "lease.revoke"),
    Method(
        LEASE, "LeaseTimeToLive", "/v3/lease/timetolive", lease.LeaseTimeToLiveRequest, "lease.time_to_live"
    ),
    Method(LEASE, "LeaseLeases", "/v3/lease/leases", lease.LeaseLeasesRequest, "lease.leases"),
    Method(
        LEASE,
        "LeaseKeepAlive",
        "/v3/lease/keepalive",
        lease.LeaseKeepAliveRequest,
        "lease.keep_alive",
        Kind.BIDI_STREAM,
    ),
    Method(
        CLUSTER, "MemberList", "/v3/cluster/member/list", cluster.MemberListRequest, "cluster.member_list"
    ),
    Method(CLUSTER, "MemberAdd", "/v3/cluster/member/add", cluster.MemberAddRequest, "cluster.member_add"),
    Method(
        CLUSTER,
        "MemberRemove",
        "/v3/cluster/member/remove",
        cluster.MemberRemoveRequest,
        "cluster.member_remove",
    ),
    Method(
        CLUSTER,
        "MemberUpdate",
        "/v3/cluster/member/update",
        cluster.MemberUpdateRequest,
        "cluster.member_update",
    ),
    Method(
        CLUSTER,
        "MemberPromote",
        "/v3/cluster/member/promote",
        cluster.MemberPromoteRequest,
        "cluster.member_promote",
    ),
    Method(MAINTENANCE, "Alarm", "/v3/maintenance/alarm", maintenance.AlarmRequest, "maintenance.alarm"),
    Method(MAINTENANCE, "Status", "/v3/maintenance/status", maintenance.StatusRequest, "maintenance.status"),
    Method(
        MAINTENANCE,
        "Defragment",
        "/v3/maintenance/defragment",
        maintenance.DefragmentRequest,
        "maintenance.defragment",
    ),
    Method(MAINTENANCE, "Hash", "/v3/maintenance/hash", maintenance.HashRequest, "maintenance.hash"),
    Method(MAINTENANCE, "HashKV", "/v3/maintenance/hashkv", maintenance.HashKVRequest, "maintenance.hash_kv"),
    Method(
        MAINTENANCE,
        "MoveLeader",
        "/v3/maintenance/transfer-leadership",
        maintenance.MoveLeaderRequest,
        "maintenance.move_leader",
    ),
    Method(
        MAINTENANCE,
        "Downgrade",
        "/v3/maintenance/downgrade",
        maintenance.DowngradeRequest,
        "maintenance.downgrade",
    ),
    Method(
        MAINTENANCE,
        "Snapshot",
        "/v3/maintenance/snapshot",
        maintenance.SnapshotRequest,
        "maintenance.snapshot",
        Kind.SERVER_STREAM,
    ),
    Method(WATCH, "Watch", "/v3/watch", watch.WatchRequest, "watch.watch", Kind.BIDI_STREAM),
    Method(LOCK, "Lock", "/v3/lock/lock", lock.LockRequest, "lock.lock"),
    Method(LOCK, "Unlock", "/v3/lock/unlock", lock.UnlockRequest, "lock.unlock"),
    Method(ELECTION, "Campaign", "/v3/election/campaign", election.CampaignRequest, "election.campaign"),
    Method(ELECTION, "Proclaim", "/v3/election/proclaim", election.ProclaimRequest, "election.proclaim"),
    Method(ELECTION, "Leader", "/v3/election/leader", election.LeaderRequest, "election.leader"),
    Method(
        ELECTION,
        "Observe",
        "/v3/election/observe",
        election.LeaderRequest,
        "election.observe",
        Kind.SERVER_STREAM,
    ),
    Method(ELECTION, "Resign", "/v3/election/resign", election.ResignRequest, "election.resign"),
    Method(AUTH, "AuthEnable", "/v3/auth/enable", auth.AuthEnableRequest, "auth.enable"),
    Method(AUTH, "AuthDisable", "/v3/auth/disable", auth.AuthDisableRequest, "auth.disable"),
    Method(AUTH, "AuthStatus", "/v3/auth/status", auth.AuthStatusRequest, "auth.status"),
    Method(AUTH, "Authenticate", "/v3/auth/authenticate", auth.AuthenticateRequest, "auth.authenticate"),
    Method(AUTH, "UserAdd", "/v3/auth/user/add", auth.AuthUserAddRequest, "auth.user_add"),
    Method(AUTH, "UserGet", "/v3/auth/user/get", auth.AuthUserGetRequest, "auth.user_get"),
    Method(AUTH, "UserList", "/v3/auth/user/list", auth.AuthUserListRequest, "auth.user_list"),
    Method(AUTH, "UserDelete", "/v3/auth/user/delete", auth.AuthUserDeleteRequest, "auth.user_delete"),
    Method(
        AUTH,
        "UserChangePassword",
        "/v3/auth/user/changepw",
        auth.AuthUserChangePasswordRequest,
        "auth.user_change_password",
    ),
    Method(
        AUTH, "UserGrantRole", "/v3/auth/user/grant", auth.AuthUserGrantRoleRequest, "auth.user_grant_role"
    ),
    Method(
        AUTH,
        "UserRevokeRole",
        "/v3/auth/user/revoke",
        auth.AuthUserRevokeRoleRequest,
        "auth.user_revoke_role",
    ),
    Method(AUTH, "RoleAdd", "/v3/auth/role/add", auth.AuthRoleAddRequest, "auth.role_add"),
    Method(AUTH, "RoleGet", "/v3/auth/role/get", auth.AuthRoleGetRequest, "auth.role_get"),
    Method(AUTH, "RoleList", "/v3/auth/role/list", auth.AuthRoleListRequest, "auth.role_list"),
    Method(AUTH, "RoleDelete", "/v3/auth/role/delete", auth.AuthRoleDeleteRequest, "auth.role_delete"),
    Method(
        AUTH,
        "RoleGrantPermission",
        "/v3/auth/role/grant",
        auth.AuthRoleGrantPermissionRequest,
        "auth.role_grant_permission",
    ),
    Method(
        AUTH,
        "RoleRevokePermission",
        "/v3/auth/role/revoke",
        auth.AuthRoleRevokePermissionRequest,
        "auth.role_revoke_permission",
    ),
    Method(HEALTH, "Check", "", health.HealthCheckRequest, "health.check"),
    Method(HEALTH, "Watch", "", health.HealthCheckRequest, "health.watch", Kind.SERVER_STREAM),
)

OLD_PATHS = {
    "/v3/kv/lease/revoke": "/v3/lease/revoke",
    "/v3/kv/lease/timetolive": "/v3/lease/timetolive",
    "/v3/kv/lease/leases": "/v3/lease/leases",
}
"""The earlier paths that etcd's gateway still serves, each with its current path."""

BY_PATH = {method.path: method for method in METHODS if method.path}
"""The method of each path of the JSON gateway."""
BY_PATH |= {old: BY_PATH[current] for old, current in OLD_PATHS.items()}

BLOCKING_REQUESTS = (lock.LockRequest, election.CampaignRequest)
"""The requests that wait for as long as another client holds the lock or the leadership."""


def response_of(request: type) -> type:
    """Return the response class for a request class: ``PutResponse`` for ``PutRequest``."""
    cls: type = getattr(sys.modules[request.__module__], request.__name__.replace("Request", "Response"))
    return cls

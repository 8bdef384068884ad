"""Per-method call metrics. As in etcd, calls to the JSON gateway count under their gRPC method."""

import asyncio
from collections.abc import Mapping
from types import TracebackType
from typing import Self

from raftkv.errors import RaftKvError, TooManyBackups, TooManyRequests, TooManyStreams
from raftkv.server.api.status import DEADLINE_EXCEEDED, Status, status_of, unavailable
from raftkv.server.runtime.metrics import LIMIT_OF_ERROR, Histogram, Metrics

CODE_NAMES = (
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
)
"""Names of the gRPC status codes, indexed by code."""

OK, CANCELED, UNKNOWN = 0, 1, 2

DURATION_BUCKETS_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)

MAX_VERSIONS = 32
"""Distinct client versions that are counted separately; further ones count as "unknown"."""

MAX_VERSION_CHARS = 32
"""A longer version is truncated, since a client could otherwise fill a whole header with it."""

VERSION_HEADER = "Grpc-Metadata-client-api-version"
UNKNOWN_VERSION = "unknown"

_UNARY = {
    "etcdserverpb.KV": "Compact DeleteRange Put Range Txn",
    "etcdserverpb.Lease": "LeaseGrant LeaseLeases LeaseRevoke LeaseTimeToLive",
    "etcdserverpb.Cluster": "MemberAdd MemberList MemberPromote MemberRemove MemberUpdate",
    "etcdserverpb.Maintenance": "Alarm Defragment Downgrade Hash HashKV MoveLeader Status",
    "etcdserverpb.Auth": "AuthDisable AuthEnable AuthStatus Authenticate RoleAdd RoleDelete RoleGet"
    " RoleGrantPermission RoleList RoleRevokePermission UserAdd UserChangePassword UserDelete UserGet"
    " UserGrantRole UserList UserRevokeRole",
    "grpc.health.v1.Health": "Check",
}
RANGE_STREAM = ("etcdserverpb.KV", "RangeStream")
METHODS = {
    **{(service, name): "unary" for service, names in _UNARY.items() for name in names.split()},
    RANGE_STREAM: "server_stream",
    ("etcdserverpb.Lease", "LeaseKeepAlive"): "bidi_stream",
    ("etcdserverpb.Maintenance", "Snapshot"): "server_stream",
    ("etcdserverpb.Watch", "Watch"): "bidi_stream",
    ("grpc.health.v1.Health", "Watch"): "server_stream",
}
"""The gRPC call type of each (service, method) that etcd counts, which excludes locks and elections."""

PATHS = {
    "/v3/kv/range": ("etcdserverpb.KV", "Range"),
    "/v3/kv/put": ("etcdserverpb.KV", "Put"),
    "/v3/kv/deleterange": ("etcdserverpb.KV", "DeleteRange"),
    "/v3/kv/txn": ("etcdserverpb.KV", "Txn"),
    "/v3/kv/compaction": ("etcdserverpb.KV", "Compact"),
    "/v3/watch": ("etcdserverpb.Watch", "Watch"),
    "/v3/lease/grant": ("etcdserverpb.Lease", "LeaseGrant"),
    "/v3/lease/revoke": ("etcdserverpb.Lease", "LeaseRevoke"),
    "/v3/kv/lease/revoke": ("etcdserverpb.Lease", "LeaseRevoke"),
    "/v3/lease/keepalive": ("etcdserverpb.Lease", "LeaseKeepAlive"),
    "/v3/lease/timetolive": ("etcdserverpb.Lease", "LeaseTimeToLive"),
    "/v3/kv/lease/timetolive": ("etcdserverpb.Lease", "LeaseTimeToLive"),
    "/v3/lease/leases": ("etcdserverpb.Lease", "LeaseLeases"),
    "/v3/kv/lease/leases": ("etcdserverpb.Lease", "LeaseLeases"),
    "/v3/cluster/member/add": ("etcdserverpb.Cluster", "MemberAdd"),
    "/v3/cluster/member/remove": ("etcdserverpb.Cluster", "MemberRemove"),
    "/v3/cluster/member/update": ("etcdserverpb.Cluster", "MemberUpdate"),
    "/v3/cluster/member/list": ("etcdserverpb.Cluster", "MemberList"),
    "/v3/cluster/member/promote": ("etcdserverpb.Cluster", "MemberPromote"),
    "/v3/maintenance/alarm": ("etcdserverpb.Maintenance", "Alarm"),
    "/v3/maintenance/status": ("etcdserverpb.Maintenance", "Status"),
    "/v3/maintenance/defragment": ("etcdserverpb.Maintenance", "Defragment"),
    "/v3/maintenance/hash": ("etcdserverpb.Maintenance", "Hash"),
    "/v3/maintenance/hashkv": ("etcdserverpb.Maintenance", "HashKV"),
    "/v3/maintenance/snapshot": ("etcdserverpb.Maintenance", "Snapshot"),
    "/v3/maintenance/transfer-leadership": ("etcdserverpb.Maintenance", "MoveLeader"),
    "/v3/maintenance/downgrade": ("etcdserverpb.Maintenance", "Downgrade"),
    "/v3/auth/enable": ("etcdserverpb.Auth", "AuthEnable"),
    "/v3/auth/disable": ("etcdserverpb.Auth", "AuthDisable"),
    "/v3/auth/status": ("etcdserverpb.Auth", "AuthStatus"),
    "/v3/auth/authenticate": ("etcdserverpb.Auth", "Authenticate"),
    "/v3/auth/user/add": ("etcdserverpb.Auth", "UserAdd"),
    "/v3/auth/user/get": ("etcdserverpb.Auth", "UserGet"),
    "/v3/auth/user/list": ("etcdserverpb.Auth", "UserList"),
    "/v3/auth/user/delete": ("etcdserverpb.Auth", "UserDelete"),
    "/v3/auth/user/changepw": ("etcdserverpb.Auth", "UserChangePassword"),
    "/v3/auth/user/grant": ("etcdserverpb.Auth", "UserGrantRole"),
    "/v3/auth/user/revoke": ("etcdserverpb.Auth", "UserRevokeRole"),
    "/v3/auth/role/add": ("etcdserverpb.Auth", "RoleAdd"),
    "/v3/auth/role/get": ("etcdserverpb.Auth", "RoleGet"),
    "/v3/auth/role/list": ("etcdserverpb.Auth", "RoleList"),
    "/v3/auth/role/delete": ("etcdserverpb.Auth", "RoleDelete"),
    "/v3/auth/role/grant": ("etcdserverpb.Auth", "RoleGrantPermission"),
    "/v3/auth/role/revoke": ("etcdserverpb.Auth", "RoleRevokePermission"),
}
"""The gRPC service and method for each path of the JSON gateway."""


def _count_error(error: RaftKvError | TimeoutError, metrics: Metrics) -> Status:
    """Return the status for ``error``, and count a rejection if the error reports a limit."""
    if isinstance(error, TimeoutError):
        return DEADLINE_EXCEEDED
    if (limit := LIMIT_OF_ERROR.get(type(error))) is not None:
        metrics.refuse(limit)
    return status_of(error)


def is_overloaded(error: Exception) -> bool:
    """Return whether a stream hit a limit and could resume at another member. A backup cannot resume."""
    return isinstance(error, TooManyStreams | TooManyRequests) and not isinstance(error, TooManyBackups)


class CallCounts:
    """Counters for one gRPC method. As in etcd, a request that cannot be decoded is not counted."""

    __slots__ = ("handled", "received", "received_bytes", "seconds", "sent", "sent_bytes", "started")

    def __init__(self) -> None:
        self.started = 0
        self.received = 0
        self.received_bytes = 0
        self.sent = 0
        self.sent_bytes = 0
        self.handled = [0] * len(CODE_NAMES)
        self.seconds = Histogram(DURATION_BUCKETS_SECONDS)


class Call:
    """Context manager that records one call's messages, status code and duration."""

    __slots__ = ("_begin", "_code", "_counts", "_metrics")

    def __init__(self, counts: CallCounts, metrics: Metrics) -> None:
        self._counts = counts
        self._metrics = metrics
        self._begin = metrics.now()
        self._code = OK

    def count_request(self, size: int) -> None:
        """Count a request of ``size`` bytes."""
        self._counts.received += 1
        self._counts.received_bytes += size

    def count_response(self, size: int) -> None:
        """Count a response of ``size`` bytes."""
        self._counts.sent += 1
        self._counts.sent_bytes += size

    def count_more_bytes(self, size: int) -> None:
        """Add ``size`` bytes to the last response."""
        self._counts.sent_bytes += size

    def count_line(self, text: bytes) -> None:
        """Count a piece of a line-delimited stream; a piece that ends in a newline completes a response."""
        self._counts.sent += text.endswith(b"\n")
        self._counts.sent_bytes += len(text)

    def fail(self, status: Status) -> Status:
        """Record that the call failed with ``status``, and return it."""
        self._code = status.code
        return status

    def reject(self, error: RaftKvError | TimeoutError) -> Status:
        """Record that the call failed with ``error``, and return the status for the client."""
        return self.fail(_count_error(error, self._metrics))

    def interrupt(self, error: RaftKvError | TimeoutError) -> Status:
        """Like ``reject``, for a stream: overload becomes Unavailable, so the client tries another member.

        etcd's Go clients resume a watch only after Unavailable or Internal (``isHaltErr``).
        """
        status = _count_error(error, self._metrics)
        return self.fail(unavailable(status.text) if is_overloaded(error) else status)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, RaftKvError):
            self.reject(error)
        elif error is not None:
            self._code = CANCELED if isinstance(error, asyncio.CancelledError) else UNKNOWN
        self._counts.handled[self._code] += 1
        self._counts.seconds.observe(self._metrics.now() - self._begin)


class CallMetrics:
    """Counters for all methods. ``versions`` counts calls by call type and reported client version."""

    def __init__(self, metrics: Metrics) -> None:
        """Time calls with the clock of the node's metrics, and count rejections there."""
        self._metrics = metrics
        self.methods = {method: CallCounts() for method in METHODS}
        self.versions: dict[tuple[str, str], int] = {}

    def of(self, path: str) -> CallCounts:
        """Return the counters for a path. Those of methods that etcd does not count are never exported."""
        method = PATHS.get(path)
        return CallCounts() if method is None else self.methods[method]

    def reject(self, error: RaftKvError | TimeoutError) -> Status:
        """Return the status for an error that occurred before a call started."""
        return _count_error(error, self._metrics)

    def begin(self, counts: CallCounts, headers: Mapping[str, str], *, stream: bool = False) -> Call:
        """Count the start of a call, and return the context manager that records its outcome."""
        version = headers.get(VERSION_HEADER, UNKNOWN_VERSION)[:MAX_VERSION_CHARS]
        kind = "stream" if stream else "unary"
        try:
            self.versions[kind, version] += 1
        except KeyError:
            key = kind, version if len(self.versions) < MAX_VERSIONS else UNKNOWN_VERSION
            self.versions[key] = self.versions.get(key, 0) + 1
        counts.started += 1
        return Call(counts, self._metrics)

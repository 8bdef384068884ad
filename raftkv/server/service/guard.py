"""What a call needs of who makes it, before it is looked at: nothing, a valid token, or the role root.

What depends on keys is checked where they are read, or by the state machine when the entry is applied. Where
etcd 3.5.1 lets calls through without a token that later versions refuse, they are refused here.
"""

from typing import Any, Final

from raftkv.schema.auth import AuthenticateRequest
from raftkv.schema.cluster import (
    MemberAddRequest,
    MemberListRequest,
    MemberPromoteRequest,
    MemberRemoveRequest,
    MemberUpdateRequest,
)
from raftkv.schema.health import HealthCheckRequest
from raftkv.schema.kv import CompactionRequest
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseTimeToLiveRequest,
)
from raftkv.schema.maintenance import (
    AlarmAction,
    AlarmRequest,
    DefragmentRequest,
    DowngradeRequest,
    HashKVRequest,
    HashRequest,
    MoveLeaderRequest,
    SnapshotRequest,
    StatusRequest,
)
from raftkv.server.node.node import Node
from raftkv.server.service.principal import current_principal

NEEDS_NO_TOKEN: Final = (AuthenticateRequest, HealthCheckRequest)
"""Requests whose token is ignored, so that a client with an expired token can log in again."""

NEEDS_ROOT: Final = (
    MemberAddRequest,
    MemberRemoveRequest,
    MemberUpdateRequest,
    MemberPromoteRequest,
    DefragmentRequest,
    HashRequest,
    HashKVRequest,
    SnapshotRequest,
    MoveLeaderRequest,
    DowngradeRequest,
    CompactionRequest,
)
NEEDS_USER: Final = (
    MemberListRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseTimeToLiveRequest,
    StatusRequest,
    AlarmRequest,
)


def authorize(node: Node, request: Any) -> None:
    """Check that the caller has the valid token or the root role that this kind of request requires.

    Permissions on keys are checked later: by the service for reads, by the state machine for writes. Calls
    that etcd 3.5.1 allows without a token and later versions reject are rejected here too. Raises UserEmpty,
    AuthOldRevision, PermissionDenied.
    """
    auth = node.machine.auth
    if not auth.enabled:
        return
    changes_alarms = isinstance(request, AlarmRequest) and request.action != AlarmAction.GET
    if isinstance(request, NEEDS_ROOT) or changes_alarms:
        auth.check_root(current_principal())
    elif isinstance(request, NEEDS_USER):
        auth.check_user(current_principal())

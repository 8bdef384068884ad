"""Checks on a request before a service handles it: the caller's role, the member's role and size."""

from typing import Any, Final

from raftkv.errors import MessageTooLarge, NotSupportedForLearner, RequestTooLarge
from raftkv.schema.auth import AuthenticateRequest
from raftkv.schema.cluster import (
    MemberAddRequest,
    MemberListRequest,
    MemberPromoteRequest,
    MemberRemoveRequest,
    MemberUpdateRequest,
)
from raftkv.schema.health import HealthCheckRequest
from raftkv.schema.kv import CompactionRequest, RangeRequest, TxnRequest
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
from raftkv.schema.size import encoded_size, size_bound, varint_size
from raftkv.server.auth.principal import current_principal
from raftkv.server.node.node import Node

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

SERVED_BY_LEARNERS = (StatusRequest, SnapshotRequest)
"""Requests that a learner serves like any other member."""

MESSAGE_OVERHEAD_BYTES = 512 * 1024
"""Allowance on top of ``--max-request-bytes``; a larger message raises MessageTooLarge."""

PROPOSAL_HEADER_BYTES = 13
"""Size of the header that etcd adds when it wraps a request in a proposal.

It has a 2-byte tag, a 1-byte length and a 10-byte id (11 on some etcd members). The request follows with a
1-byte tag and its length.
"""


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


def check_learner(node: Node, request: Any) -> None:
    """Raise NotSupportedForLearner if ``node`` is a learner and only voters serve ``request``.

    As in etcd, a member counts as a learner once it has applied its own addition.
    """
    if not node.is_learner or isinstance(request, SERVED_BY_LEARNERS):
        return
    if not (isinstance(request, RangeRequest) and request.serializable):
        raise NotSupportedForLearner(f"{type(request).__name__} on a learner")


def check_message(request: Any, max_request_bytes: int) -> int:
    """Return the protobuf size of ``request``, which is how etcd measures it. Raises MessageTooLarge."""
    size = encoded_size(request)
    limit = max_request_bytes + MESSAGE_OVERHEAD_BYTES
    if size > limit:
        raise MessageTooLarge(size, limit)
    return size


def check_txn_message(request: TxnRequest, max_request_bytes: int) -> int:
    """Like ``check_message``. For a txn far below the limit, return an upper bound, which is found faster."""
    far_below = max_request_bytes // 2
    size = size_bound(request, far_below)
    return size if size <= far_below else check_message(request, max_request_bytes)


def check_proposal(size: int, max_request_bytes: int) -> None:
    """Raise RequestTooLarge if a request of ``size`` bytes would make an oversized proposal in etcd."""
    if PROPOSAL_HEADER_BYTES + 1 + varint_size(size) + size > max_request_bytes:
        raise RequestTooLarge

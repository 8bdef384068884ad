"""The gate at which requests wait, or are refused, until the member has caught up since its start.

Every call of the API, and every endpoint under ``/raftkv/v1/``, is behind the gate unless it is listed here.
``node/catch_up.py`` explains why the member's state cannot be trusted until then.
"""

import asyncio
from typing import Final

from raftkv.errors import BackupNotCaughtUp, NoLeader, NotCaughtUp, RequestTimedOut
from raftkv.schema.cluster import MemberListRequest
from raftkv.schema.health import HealthCheckRequest
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from raftkv.schema.maintenance import (
    DefragmentRequest,
    HashKVRequest,
    HashRequest,
    SnapshotRequest,
    StatusRequest,
)
from raftkv.schema.watch import WatchRequest
from raftkv.server.node.node import Node

OPEN: Final = frozenset({StatusRequest, HealthCheckRequest})
"""Requests about the member itself, with which an operator finds out why it does not catch up."""

OPEN_ENDPOINTS: Final = frozenset({"status", "counters"})
"""The same, among the endpoints under ``/raftkv/v1/``."""

OPEN_WITHOUT_USERS: Final = frozenset(
    {
        *(RangeRequest, PutRequest, DeleteRangeRequest, TxnRequest, CompactionRequest, WatchRequest),
        *(LeaseGrantRequest, LeaseRevokeRequest, LeaseKeepAliveRequest),
        *(LeaseTimeToLiveRequest, LeaseLeasesRequest),
        *(MemberListRequest, HashRequest, HashKVRequest, DefragmentRequest),
    }
)
"""Requests that a restarted member serves if nothing suggests that the cluster has users.

Each is either authorized when the member is up to date, or may be stale at any member.
"""

ANSWERED_BY_THE_LEADER: Final = frozenset({LeaseKeepAliveRequest, LeaseTimeToLiveRequest})
"""Of those, the ones that the leader answers without knowing the caller. Its handshake must come first."""

REPEATED_STREAMS: Final = frozenset({WatchRequest, LeaseKeepAliveRequest, SnapshotRequest})
"""Streams that a client opens at another member if this one refuses them."""


def admits(node: Node, request: type, token: str = "") -> bool:
    """Return whether the member serves this class of request now. A ``token`` is a sign of users."""
    catch_up = node.catch_up
    if catch_up.is_complete or request in OPEN:
        return True
    if request in ANSWERED_BY_THE_LEADER and not node.has_leader:
        return False
    return request in OPEN_WITHOUT_USERS and not (token or catch_up.is_joining or catch_up.may_have_users)


def shows_log(node: Node) -> bool:
    """Return whether the applied state can decide who sees the log, which includes unapplied entries."""
    catch_up = node.catch_up
    return (catch_up.is_complete or not catch_up.may_have_users) and not catch_up.is_enabling_auth


async def wait_for_call(node: Node, request: type, message: object = None) -> None:
    """Wait until a call that ``admits`` has rejected may be served. See ``wait``."""
    is_repeated = request in REPEATED_STREAMS or getattr(message, "serializable", False)
    try:
        if request in ANSWERED_BY_THE_LEADER and not (node.has_leader or node.catch_up.is_joining):
            await node.streams.wait_for_leader(lambda: node.has_leader)
            if admits(node, request):
                return  # a lease must not expire during a long catch-up
        await wait(node, is_repeated=is_repeated)
    except (NoLeader, NotCaughtUp):
        raise (BackupNotCaughtUp if request is SnapshotRequest else NotCaughtUp) from None


async def wait(node: Node, *, is_repeated: bool) -> None:
    """Wait until the member has caught up, which needs a task. Raises NotCaughtUp, NodeStopped.

    A healthy restart takes a moment, and clients should not notice it. A longer wait only keeps a request
    from another member, if it ``is_repeated`` there. etcd's clients never repeat a write or a txn, so those
    wait for as long as they would wait for a leader.
    """
    is_joining = node.catch_up.is_joining
    if is_repeated and is_joining:
        raise NotCaughtUp
    is_brief = is_repeated and node.has_leader
    try:
        async with asyncio.timeout(node.config.election_timeout / 1000 if is_brief else None):
            if is_repeated or is_joining:
                async with node.streams.until_leaderless():
                    await node.read_barrier()
            else:
                await node.read_barrier()
    except (NoLeader, RequestTimedOut, TimeoutError):
        raise NotCaughtUp from None

"""The gate at which requests wait, or are refused, until the member has caught up since its start.

Every call of the API, and every endpoint under ``/raftkv/v1/``, is behind the gate unless it is listed here.
``node/catch_up.py`` explains why the member's state cannot be trusted until then.

For a backup the gate never stays open. Each one waits until the member has caught up again, so that it has
every write that was acknowledged before it began.
"""

import asyncio
from contextlib import nullcontext
from typing import Final

from raftkv.errors import BackupNotCaughtUp, NoLeader, NotCaughtUp, RequestTimedOut
from raftkv.schema.cluster import MemberListRequest
from raftkv.schema.health import HealthCheckRequest
from raftkv.schema.lease import LeaseKeepAliveRequest
from raftkv.schema.maintenance import SnapshotRequest, StatusRequest
from raftkv.schema.watch import WatchRequest
from raftkv.server.node.node import Node

OPEN: Final = frozenset({StatusRequest, HealthCheckRequest})
"""Requests about the member itself, with which an operator finds out why it does not catch up."""

OPEN_ENDPOINTS: Final = frozenset({"status", "counters", "live", "window"})
"""The same, among the endpoints under ``/raftkv/v1/``. ``live`` omits the entries unless ``shows_log``."""

REPEATED: Final = frozenset({WatchRequest, LeaseKeepAliveRequest, SnapshotRequest, MemberListRequest})
"""Requests that a client sends to another member if this one refuses them, besides serializable reads."""

KEEPALIVE_TIMEOUTS: Final = 0.5
"""Election timeouts after which a member that has a leader, but is still behind, refuses a keepalive.

The shortest lease has a whole one left when its keepalive is due, so there is time to ask another member.
"""


def admits(node: Node, request: type) -> bool:
    """Return whether the member serves this class of request without waiting."""
    if node.catch_up.is_complete:
        return request is not SnapshotRequest
    return request in OPEN


def shows_log(node: Node) -> bool:
    """Return whether the applied state can decide who sees the log, which includes unapplied entries."""
    return node.catch_up.is_complete and not node.catch_up.is_enabling_auth


async def wait_for_call(node: Node, request: type, message: object = None) -> None:
    """Wait until a call that ``admits`` has rejected may be served. Raises NotCaughtUp, NodeStopped.

    Clients should not notice a healthy restart, so a call waits for as long as a linearizable read would.
    """
    is_repeated = request in REPEATED or getattr(message, "serializable", False)
    seconds = None
    try:
        if request is LeaseKeepAliveRequest and not node.catch_up.is_joining:
            await node.streams.wait_for_leader(lambda: node.has_leader)  # without one, no lease expires
            seconds = KEEPALIVE_TIMEOUTS * node.config.election_timeout / 1000
        await _wait(node, seconds, is_repeated=is_repeated)
    except NoLeader, NotCaughtUp:
        raise (BackupNotCaughtUp if request is SnapshotRequest else NotCaughtUp) from None


async def wait_for_log(node: Node) -> None:
    """Like ``wait_for_call``, if the member does not yet show its log. An operator is not kept long."""
    if not shows_log(node):
        await _wait(node, node.config.election_timeout / 1000, is_repeated=True)


async def _wait(node: Node, seconds: float | None, *, is_repeated: bool) -> None:
    """Pass a read barrier, within ``seconds`` if they are given. Raises NotCaughtUp, NodeStopped.

    A request that ``is_repeated`` at another member is refused early if the wait is likely to be long: at a
    new member, and at one that stays without a leader. etcd's clients never repeat a write or a txn.
    """
    is_joining = node.catch_up.is_joining
    if is_repeated and is_joining:
        raise NotCaughtUp
    while_led = node.streams.until_leaderless() if is_repeated or is_joining else nullcontext()
    try:
        async with asyncio.timeout(seconds), while_led:
            await node.read_barrier()
    except NoLeader, RequestTimedOut, TimeoutError:
        raise NotCaughtUp from None

"""The gate at which requests wait, or are refused, until the member has caught up since its start.

Every call of the API, and every endpoint under ``/raftkv/v1/``, is behind the gate unless it is listed here.
``node/catch_up.py`` explains why the member's state cannot be trusted until then.

Clients should not notice a healthy restart, so a request waits for as long as a linearizable read would. An
earlier refusal would fail the writes that wait for a slow election. Most gRPC clients do not get here:
``listener.py`` makes them choose another member.

For a backup the gate never stays open. Each one waits until the member has caught up again, so that it has
every write that was acknowledged before it began.
"""

from typing import Final

from raftkv.errors import BackupNotCaughtUp, NotCaughtUp, RequestTimedOut
from raftkv.schema.maintenance import SnapshotRequest, StatusRequest
from raftkv.server.node.node import Node

OPEN: Final = frozenset({StatusRequest})
"""Requests about the member itself, with which an operator finds out why it does not catch up."""

OPEN_ENDPOINTS: Final = frozenset({"status", "counters", "live", "window"})
"""The same, among the endpoints under ``/raftkv/v1/``. ``live`` omits the entries unless ``shows_log``."""


def admits(node: Node, request: type) -> bool:
    """Return whether the member serves this class of request without waiting."""
    if node.catch_up.is_complete:
        return request is not SnapshotRequest
    return request in OPEN


def shows_log(node: Node) -> bool:
    """Return whether the applied state can decide who sees the log, which includes unapplied entries."""
    return node.catch_up.is_complete and not node.catch_up.is_enabling_auth


async def wait_for_call(node: Node, request: type) -> None:
    """Wait until a call that ``admits`` has rejected may be served. Raises NotCaughtUp, NodeStopped."""
    await _wait(node, BackupNotCaughtUp if request is SnapshotRequest else NotCaughtUp)


async def wait_for_log(node: Node) -> None:
    """Like ``wait_for_call``, if the member does not yet show its log."""
    if not shows_log(node):
        await _wait(node, NotCaughtUp)


async def _wait(node: Node, refusal: type[NotCaughtUp]) -> None:
    try:
        await node.read_barrier()
    except RequestTimedOut:
        raise refusal from None

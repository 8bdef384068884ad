"""The wait between a member's start and its line "ready to serve client requests".

As in etcd, a member is ready once it has caught up with a leader that has a majority, and the member list
shows its name and client URLs. The cluster must also have recorded its data directory: only then does its
vote count, and can a learner be promoted.

Unlike etcd, a member answers HTTP earlier, so that its status is available without a majority. The read
barrier here opens the gate (``api/gate.py``) for all other requests, unless one of them has done so.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftkv.errors import NodeStopped, RequestTimedOut
from raftkv.server.node.node import Node
from raftkv.server.node.waiting import wait_of
from raftkv.server.state.cluster_version import WITH_STORAGE_IDS
from raftkv.text.waits import CATCHING_UP
from raftkv.trace import Emit, NotReady

FIRST_POLL_SECONDS: Final = 0.002
"""The first pause between two checks. It doubles, up to the heartbeat interval."""

REMINDER_SECONDS: Final = 30.0
"""Seconds after which an unchanged reason for waiting is logged again."""


async def wait_until_ready(node: Node, emit: Emit) -> None:
    """Return when the member is ready, which is never if it stops first. Meanwhile log what it waits for.

    A member with a full disk cannot record anything. It is ready if it can serve linearizable reads.
    """
    reporter = asyncio.create_task(_report(node, emit), name="readiness")
    try:
        while True:
            await _poll(node, lambda: node.has_leader and (_is_recorded(node) or not node.wal.has_space))
            with suppress(RequestTimedOut):
                await node.read_barrier()
                break
        applied = node.applied_index  # a member can apply entries before they are on its own disk
        await _poll(node, lambda: node.status().durable_index >= applied or not node.wal.has_space)
    except NodeStopped:
        await asyncio.Event().wait()
    finally:
        reporter.cancel()


async def _poll(node: Node, condition: Callable[[], bool]) -> None:
    pause = FIRST_POLL_SECONDS
    while not condition():
        await asyncio.sleep(pause)
        pause = min(2 * pause, node.config.heartbeat_interval / 1000)


def _is_recorded(node: Node) -> bool:
    """Return whether the applied state has this member's name, client URLs and storage id."""
    if node.cluster_level >= WITH_STORAGE_IDS and node.machine.storage_ids.of(node.member_id) is None:
        return False
    return node.is_published


async def _report(node: Node, emit: Emit) -> None:
    clock = asyncio.get_running_loop().time
    logged, remind_at = "", 0.0
    while True:
        await asyncio.sleep(node.config.heartbeat_interval / 1000)
        awaited = (wait_of(node) or CATCHING_UP).awaited
        if awaited != logged or clock() >= remind_at:
            emit(NotReady(awaited))
            logged, remind_at = awaited, clock() + REMINDER_SECONDS

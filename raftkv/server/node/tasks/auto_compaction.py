"""Compaction of the store's history: when to propose it, and freeing the memory afterwards.

Automatic compaction follows etcd's ``--auto-compaction-mode`` and ``--auto-compaction-retention``. A policy
counts intervals and never reads a clock. All members run it, so that a new leader continues where the
previous one stopped, but only the leader proposes.

Applying a compaction only hides old revisions. ``PhysicalCompactor`` frees them in the background.
"""

import asyncio
from collections.abc import Awaitable, Callable

from raftkv.errors import Compacted, NodeStopped, RaftKvError
from raftkv.schema.kv import CompactionRequest
from raftkv.server.compaction_policy import Policy


async def compact_automatically(
    policy: Policy,
    revision: Callable[[], int],
    leads: Callable[[], bool],
    propose: Callable[[CompactionRequest], Awaitable[object]],
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
) -> None:
    """Propose compactions according to ``policy`` until the node stops."""
    while True:
        policy.begin(revision())
        await sleep(policy.pause)
        due = policy.due(revision())
        if due is None or not leads():
            continue
        try:
            await propose(CompactionRequest(due))
        except NodeStopped:
            return
        except Compacted:
            policy.done()
        except RaftKvError:
            continue  # retried after the next interval
        else:
            policy.done()

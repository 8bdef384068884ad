"""Automatic compaction, as etcd does it: ``--auto-compaction-mode`` and ``-retention``.

A policy counts pauses and never looks at a clock: the task below it sleeps. All members keep count, so
that a new leader goes on where the one before stopped; only the leader proposes.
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
    """Propose compactions as ``policy`` says, for as long as the node runs."""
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
            continue  # tried again after the next pause
        else:
            policy.done()

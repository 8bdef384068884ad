"""Defragmentation."""

import asyncio
from contextlib import suppress

from raftkv.server.node.node import Node

COMPACTION_POLL_SECONDS = 0.01
"""Interval at which ``defragment`` checks whether physical compaction has finished."""

REPACK_BLOCKS = 16
"""Blocks of the key index rewritten in one slice: well under a millisecond."""


async def defragment(node: Node) -> None:
    """Finish compaction, repack the key index, write a new snapshot and return free memory to the OS.

    etcd rewrites its database file and serves nothing meanwhile. Here every step but the last is sliced, the
    member keeps serving, and no response changes. The new snapshot allows the log before it to be deleted.
    Raises NoSpace (the snapshot does not fit), StorageError, NodeStopped.
    """
    await _removed(node, node.machine.store.compact_revision)
    next_key: bytes | None = b""
    while next_key is not None:
        next_key = node.machine.store.repack_step(next_key, REPACK_BLOCKS)
        await asyncio.sleep(0)
    await node.snapshot_now()
    with node.latency.timed("free memory"):
        _free_memory()


async def _removed(node: Node, revision: int) -> None:
    while True:
        if node.machine.store.compacted_physically() >= revision:
            return
        await asyncio.sleep(COMPACTION_POLL_SECONDS)


def _free_memory() -> None:
    """Ask the C library to return free memory to the OS. Only glibc supports this."""
    with suppress(ImportError, OSError, AttributeError):  # no ctypes, a static Python, or another C library
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)

"""Freeing memory in slices: what a compaction let go, and content that a snapshot replaced."""

import asyncio
from typing import Final

from raftkv.server.runtime import gc
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.machine import Machine
from raftkv.server.state.snapshot import SnapshotLoader

COMPACT_SLICE: Final = 500
"""Revisions looked at in one slice of a compaction's removal."""

COMPACT_PAUSE: Final = 0.01
"""Seconds between two slices, as etcd; also the wait for a scan that still needs what goes."""

COLLECT_EVERY: Final = 50
"""Slices between two looks of the garbage collector, about a second under load."""


class Removal:
    """What one member has to free."""

    def __init__(self, machine: Machine, latency: LoopLatency) -> None:
        self._machine = machine
        self._latency = latency
        self._due = asyncio.Event()
        self._discarded: list[SnapshotLoader] = []

    @property
    def discarding(self) -> bool:
        """Whether some content that was replaced is not freed yet."""
        return bool(self._discarded)

    def applied(self) -> None:
        """Take note that something was applied, which may have been a compaction or a large write."""
        if self._machine.store.has_garbage:
            self._due.set()

    def discard(self, loader: SnapshotLoader) -> None:
        """Free what a loader holds, bit by bit: a million keys at once take half a second."""
        self._discarded.append(loader)
        self._due.set()

    async def run(self) -> None:
        """Free what there is, for as long as the node runs."""
        while True:
            await self._due.wait()
            self._due.clear()
            more, slices = True, 0
            while more:
                with self._latency.timed("compaction"):
                    more = self._remove_some()
                    slices += 1
                    if slices % COLLECT_EVERY == 0:
                        gc.collect_young()
                await asyncio.sleep(COMPACT_PAUSE)

    def _remove_some(self) -> bool:
        if self._discarded and not self._discarded[0].discard_step():
            del self._discarded[0]
        return self._machine.store.compact_step(COMPACT_SLICE) or bool(self._discarded)

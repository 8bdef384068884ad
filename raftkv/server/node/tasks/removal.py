import asyncio
from typing import Final

from raftkv.server.runtime import gc
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.machine import Machine
from raftkv.server.state.snapshot import SnapshotLoader

COMPACT_SLICE: Final = 500
"""Revisions examined in one slice of a physical compaction."""

COMPACT_PAUSE: Final = 0.01
"""Seconds between two slices, as in etcd; also the wait for a scan that still reads compacted revisions."""

COLLECT_EVERY: Final = 50
"""Slices between two young-generation garbage collections: about a second under load."""


class Removal:
    """Frees compacted revisions, and state that a snapshot replaced, in slices."""

    def __init__(self, machine: Machine, latency: LoopLatency) -> None:
        self._machine = machine
        self._latency = latency
        self._due = asyncio.Event()
        self._discarded: list[SnapshotLoader] = []

    @property
    def discarding(self) -> bool:
        """Whether replaced state is still waiting to be freed."""
        return bool(self._discarded)

    def applied(self) -> None:
        """Wake the task if applying entries left garbage: after a compaction or a large write."""
        if self._machine.store.has_garbage:
            self._due.set()

    def discard(self, loader: SnapshotLoader) -> None:
        """Free a loader's content in slices: freeing a million keys in one step takes half a second."""
        self._discarded.append(loader)
        self._due.set()

    async def run(self) -> None:
        """Free garbage until cancelled."""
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

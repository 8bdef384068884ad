"""Compaction of the store's history: when to propose it, and freeing the memory afterwards.

Automatic compaction follows etcd's ``--auto-compaction-mode`` and ``--auto-compaction-retention``. A policy
counts intervals and never reads a clock. All members run it, so that a new leader continues where the
previous one stopped, but only the leader proposes.

Applying a compaction only hides old revisions. ``PhysicalCompactor`` frees them in the background.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from raftkv.errors import Compacted, NodeStopped, RaftKvError
from raftkv.schema.kv import CompactionRequest
from raftkv.server.compaction_policy import Policy
from raftkv.server.runtime import gc
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.machine import Machine
from raftkv.server.state.snapshot import SnapshotLoader

SLICE_REVISIONS: Final = 500
"""Revisions examined in one slice of a physical compaction."""

PAUSE_SECONDS: Final = 0.01
"""Seconds between two slices, as in etcd; also the wait for a scan that still reads compacted revisions."""

SLICES_PER_GC: Final = 50
"""Slices between two young-generation garbage collections: about a second under load."""


async def compact_automatically(
    policy: Policy,
    revision: Callable[[], int],
    is_leader: Callable[[], bool],
    propose: Callable[[CompactionRequest], Awaitable[object]],
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
) -> None:
    """Propose compactions according to ``policy`` until the node stops."""
    while True:
        policy.begin(revision())
        await sleep(policy.pause)
        due = policy.due(revision())
        if due is None or not is_leader():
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


class PhysicalCompactor:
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
                    if slices % SLICES_PER_GC == 0:
                        gc.collect_young()
                await asyncio.sleep(PAUSE_SECONDS)

    def _remove_some(self) -> bool:
        if self._discarded and not self._discarded[0].discard_step():
            del self._discarded[0]
        return self._machine.store.compact_step(SLICE_REVISIONS) or bool(self._discarded)

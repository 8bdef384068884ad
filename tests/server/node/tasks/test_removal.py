"""Freeing what a compaction let go, while puts go on."""

import asyncio
import gc

import pytest

from raftkv.schema.kv import CompactionRequest, PutRequest
from raftkv.server.node.tasks import compactor as removal
from raftkv.server.node.tasks.compactor import PhysicalCompactor
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.machine import Machine
from tests.server.node.simulated import on_virtual_time

SLICE = 20
SLICES = 8 * removal.SLICES_PER_GC


@on_virtual_time
async def test_what_is_made_meanwhile_does_not_pile_up_for_one_collection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As much is freed as is made, so the garbage collector sees no reason to run."""
    monkeypatch.setattr(removal, "SLICE_REVISIONS", SLICE)
    machine = Machine()
    store = machine.store
    for _ in range(SLICES * SLICE):
        store.put(PutRequest(b"key", b"old"))
    store.compact(CompactionRequest(store.revision))
    freeing = PhysicalCompactor(machine, LoopLatency(asyncio.get_running_loop().time, lambda _: None))
    freeing.applied()
    gc.collect(1)
    task = asyncio.create_task(freeing.run())
    most_young = 0
    while store.compacted_physically() < store.compact_revision:
        await asyncio.sleep(removal.PAUSE_SECONDS)
        for _ in range(SLICE):
            store.put(PutRequest(b"key", b"new"))
        most_young = max(most_young, len(gc.get_objects(0)) + len(gc.get_objects(1)))
    task.cancel()
    await asyncio.wait([task])
    assert most_young < 2 * removal.SLICES_PER_GC * SLICE

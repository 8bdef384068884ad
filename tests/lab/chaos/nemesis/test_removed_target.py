"""A fault whose target is removed from the cluster while the fault begins."""

import asyncio
from random import Random
from types import SimpleNamespace

from raftkv.lab.chaos.nemesis import disk_and_clock


def test_a_node_that_is_removed_after_it_was_chosen_is_skipped(monkeypatch):
    async def order(spec):
        by_name.pop("n2", None)

    async def both(system, random):
        return ["n1", "n2"]

    by_name = {name: SimpleNamespace(order=order) for name in ("n1", "n2")}
    system = SimpleNamespace(
        by_name=by_name, fault_client=by_name.__getitem__, clock=lambda: 0.0, spawn=lambda work: work.close()
    )
    monkeypatch.setattr(disk_and_clock, "effect_totals", lambda response: {})
    targets, _detail = asyncio.run(disk_and_clock.SlowDisk(both).begin(system, Random(0)))
    assert targets == ("n1",)

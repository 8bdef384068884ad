"""The time at which each kind of fault is recorded, in virtual time."""

import asyncio
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from raftkv.lab.chaos.fault_log import FaultLog
from raftkv.lab.chaos.interface import Capability, NodeState, System
from raftkv.lab.chaos.nemesis.catalogue import KINDS
from raftkv.lab.chaos.nemesis.disk_and_clock import SlowDisk
from raftkv.lab.chaos.nemesis.targets import named
from tests.lab.chaos.nemesis.loop import loop as loop


class SlowSystem(System):
    """A system that takes a second for a poll, a kill or a request. ``strikes`` has the times of faults."""

    capabilities = frozenset(Capability)
    nodes = ("n1", "n2", "n3")
    setup = teardown = None

    def __init__(self, clock):
        super().__init__()
        self.clock, self.strikes, self.unreachable = clock, [], set()
        self.by_name = {name: SimpleNamespace(data=None) for name in self.nodes}

    async def poll(self):
        await asyncio.sleep(1)
        return [NodeState(name, True, "leader" if name == "n2" else "follower") for name in self.nodes]

    def strike(self, *_, **__):
        self.strikes.append(self.clock())

    pause = block = degrade = strike

    def spawn(self, work):
        """Count the start of background work as the fault, and drop that work."""
        self.strike()
        work.close()

    async def kill(self, names):
        self.strike()
        await asyncio.sleep(1)

    def fault_client(self, name):
        async def order(spec):
            if name in self.unreachable:
                await asyncio.sleep(1)
                raise TimeoutError
            await self.kill([name])
            return {"disk": {}, "clock": {"effects": {}}}

        return SimpleNamespace(order=order)


def date_of(fault, system, loop):
    """Begin a fault, and return the time at which the log has it."""
    log, hold = FaultLog(system), AsyncMock(side_effect=InterruptedError)
    with pytest.raises(InterruptedError):
        loop.run_until_complete(log.inject("kind", "group", fault, Random(1), hold))
    return log.active[0].begun


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_a_fault_is_dated_when_it_strikes(kind, loop, monkeypatch):
    monkeypatch.setattr("raftkv.lab.chaos.nemesis.torn.tear", AsyncMock())
    monkeypatch.setattr("raftkv.lab.chaos.nemesis.torn.TornKill._times_cut", lambda _: 0)
    system = SlowSystem(loop.time)
    assert date_of(kind.make(), system, loop) == system.strikes[0]


def test_a_disk_fault_is_dated_by_the_first_node_that_accepts_it(loop):
    system = SlowSystem(loop.time)
    system.unreachable.add("n1")
    assert date_of(SlowDisk(named(*system.nodes)), system, loop) == system.strikes[0]

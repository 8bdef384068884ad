"""Disk and wall-clock faults, injected through the fault endpoint of raftkv nodes (``serve --chaos``)."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any

import aiohttp

from raftkv.lab.chaos.cluster import Cluster
from raftkv.lab.chaos.errors import NotNow
from raftkv.lab.chaos.nemesis.nodes import OfNodes
from raftkv.lab.chaos.nemesis.processes import bring_back
from raftkv.lab.chaos.nemesis.targets import Choose
from raftkv.lab.chaos.nemesis.tasks import ended
from raftkv.lab.chaos.system import Can, Effect
from raftkv.lab.cluster.verbs import VerbRefused
from raftkv.lab.faults.spec import LOG, SNAPSHOTS, ClockFault, DiskFault, Orders

LIMIT_SECONDS = 30.0
"""Seconds after which a node clears a fault by itself, in case the harness cannot reach it."""

DIES_SECONDS = 5.0
WATCH_SECONDS = 0.3
EFFECTS = {
    "fsyncs_delayed": "fsyncs delayed",
    "fsyncs_failed": "fsyncs failed",
    "refused": "writes refused",
    "reads": "wrong clock readings",
}
_NO_ANSWER = (VerbRefused, aiohttp.ClientError, TimeoutError)


class Ordered(ABC):
    """Base class for faults that one request sets and another clears. A restart also clears them."""

    group = ""
    kind = ""
    needs = Can.DISKS

    def __init__(self, choose: Choose) -> None:
        self._choose = choose

    @abstractmethod
    def draw(self, random: Random) -> tuple[Orders, str]:
        """Generate a random fault specification and its description."""

    def over(self) -> Orders:
        """Return the specification that clears the fault."""
        return Orders(disks={LOG: DiskFault(), SNAPSHOTS: DiskFault()})

    async def begin(self, system: Cluster, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``."""
        self._cluster = system
        self._last: dict[str, dict[str, float]] = {}
        self._done = dict.fromkeys(EFFECTS, 0.0)
        orders, detail = self.draw(random)
        for name in await self._choose(system, random):
            try:
                self._last[name] = counted(await system.verbs(name).order(orders))
            except _NO_ANSWER:
                continue  # another fault has taken this node down
        if not self._last:
            raise NotNow("no node accepted the fault")
        self._watching = system.network.spawn(self._watch())
        return tuple(self._last), f"{detail}: {', '.join(self._last)}"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        await ended(self._watching)
        for name in self._last:
            if name in self._cluster.by_name:
                with suppress(*_NO_ANSWER):
                    self._note(name, await self._cluster.verbs(name).order(self.over()))
        return [Effect(EFFECTS[what], amount) for what, amount in self._done.items() if amount]

    async def _watch(self) -> None:
        """Poll the effects periodically, because a node that is killed loses its counters."""
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            for name in self._last:
                if name in self._cluster.by_name:
                    with suppress(*_NO_ANSWER):
                        self._note(name, await self._cluster.verbs(name).look())

    def _note(self, name: str, answer: Mapping[str, Any]) -> None:
        now, last = counted(answer), self._last[name]
        for what, amount in now.items():
            self._done[what] += amount - last[what] if amount >= last[what] else amount
        self._last[name] = now


class SlowDisk(Ordered):
    """Delays every fsync."""

    kind = "disk-slow"
    group = "disk"

    def draw(self, random: Random) -> tuple[Orders, str]:
        """See ``Ordered``."""
        fault = DiskFault(slow_fsync_ms=random.choice((10.0, 50.0, 200.0)), seconds=LIMIT_SECONDS)
        return Orders(disks={LOG: fault, SNAPSHOTS: fault}), f"fsyncs take {fault.slow_fsync_ms:g} ms longer"


class FullDisk(Ordered):
    """Fails every attempt to extend a file with ENOSPC."""

    kind = "disk-full"
    group = "disk"

    def draw(self, random: Random) -> tuple[Orders, str]:
        """See ``Ordered``."""
        fault = DiskFault(full=True, seconds=LIMIT_SECONDS)
        return Orders(disks={LOG: fault, SNAPSHOTS: fault}), "the disk is full"

    async def begin(self, system: Cluster, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``. Also request snapshots, because the WAL's reserved space would last a while."""
        begun = await super().begin(system, random)
        self._snapshots = system.network.spawn(self._take_snapshots(begun[0]))
        return begun

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        effects = await super().end()
        await ended(self._snapshots)
        return effects

    async def _take_snapshots(self, names: Sequence[str]) -> None:
        for name in names:
            with suppress(*_NO_ANSWER):
                await self._cluster.verbs(name).snapshot()


class WrongClock(Ordered):
    """Makes the wall clock jump or drift."""

    kind = "clock-wrong"
    group = "clock"
    needs = Can.CLOCKS

    def draw(self, random: Random) -> tuple[Orders, str]:
        """See ``Ordered``."""
        jump = random.choice((-1, 1)) * 10 ** random.uniform(2, 8)
        drift = random.choice((0.0, random.uniform(-500_000, 500_000)))
        clock = ClockFault(round(jump), round(drift), LIMIT_SECONDS)
        return Orders(clock=clock), f"the wall clock jumps {jump / 1000:+.1f} s and drifts {drift:.0f} ppm"

    def over(self) -> Orders:
        """See ``Ordered``."""
        return Orders(clock=ClockFault())


class FailingDisk(OfNodes):
    """Fails one fsync of the WAL with EIO, which stops the node. The node is restarted afterwards."""

    kind = "disk-eio"
    group = "disk"
    needs = Can.DISKS

    async def _strike(self, random: Random) -> str:
        orders = Orders(disks={LOG: DiskFault(fail_fsyncs=1, seconds=LIMIT_SECONDS)})
        try:
            for name in self._names:
                self._cluster.node(name).down = True  # its exit is expected, not a crash
                await self._cluster.verbs(name).order(orders)
        except _NO_ANSWER as error:
            raise NotNow(f"no node accepted the fault: {error}") from error
        return f"the next fsync of the log fails: {', '.join(self._names)}"

    async def _mend(self) -> Sequence[Effect]:
        cluster = self._cluster
        gone = [name for name in self._names if await cluster.is_gone(name, DIES_SECONDS)]
        await cluster.end(self._names)
        await bring_back(cluster, self._names)
        return [Effect("nodes stopped by a failed fsync", len(gone))] if gone else []


def counted(answer: Mapping[str, Any]) -> dict[str, float]:
    """Sum the effect counters in a node's response."""
    places = [*answer["disk"].values(), answer["clock"]]
    return {what: sum(float(place["effects"].get(what, 0)) for place in places) for what in EFFECTS}

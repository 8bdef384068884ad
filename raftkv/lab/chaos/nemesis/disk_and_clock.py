"""Disk and wall-clock faults, injected through the fault endpoint of raftkv nodes (``serve --chaos``)."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any

import aiohttp

from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.interface import Begun, Effect, cancel_and_wait
from raftkv.lab.chaos.nemesis.targets import Choose, NodeFault
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.cluster.fault_client import FaultRefused
from raftkv.lab.faults.spec import LOG, SNAPSHOTS, ClockFault, DiskFault, FaultSpec

EXPIRY_SECONDS = 30.0
"""Seconds after which a node clears a fault by itself, in case the harness cannot reach it."""

EXIT_SECONDS = 5.0
POLL_SECONDS = 0.3
EFFECTS = {
    "fsyncs_delayed": "fsyncs delayed",
    "fsyncs_failed": "fsyncs failed",
    "refused": "writes refused",
    "reads": "wrong clock readings",
}
_REQUEST_ERRORS = (FaultRefused, aiohttp.ClientError, TimeoutError)


class EndpointFault(ABC):
    """Base class for faults that one request sets and another clears. A restart also clears them.

    ``_counters`` has each target's effect counters as it last reported them. ``_effects`` is how much they
    have grown, on all targets together, since the fault began.
    """

    def __init__(self, choose: Choose) -> None:
        self._choose = choose

    @abstractmethod
    def generate(self, random: Random) -> tuple[FaultSpec, str]:
        """Generate a random fault specification and its description."""

    def clearing(self) -> FaultSpec:
        """Return the specification that clears the fault."""
        return FaultSpec(disks={LOG: DiskFault(), SNAPSHOTS: DiskFault()})

    async def begin(self, system: Cluster, random: Random) -> Begun:
        """Set the fault on the chosen nodes, and start polling its effects."""
        self._system = system
        self._counters: dict[str, dict[str, float]] = {}
        self._effects = dict.fromkeys(EFFECTS, 0.0)
        spec, detail = self.generate(random)
        for name in self._still_members(await self._choose(system, random)):
            if not self._counters:  # the fault begins with the first node that accepts it
                self.struck_at = system.clock()
            try:
                self._counters[name] = effect_totals(await system.fault_client(name).order(spec))
            except _REQUEST_ERRORS:
                continue  # another fault has taken this node down
        if not self._counters:
            raise NotApplicable("no node accepted the fault")
        self._polling = system.spawn(self._poll())
        return tuple(self._counters), f"{detail}: {', '.join(self._counters)}"

    async def end(self) -> Sequence[Effect]:
        await cancel_and_wait(self._polling)
        for name in self._remaining_targets():
            with suppress(*_REQUEST_ERRORS):
                response = await self._system.fault_client(name).order(self.clearing())
                self._add_effects(name, response)
        return [Effect(EFFECTS[what], amount) for what, amount in self._effects.items() if amount]

    def _remaining_targets(self) -> Iterator[str]:
        """Yield the targets that no other fault has removed from the cluster."""
        return self._still_members(self._counters)

    def _still_members(self, names: Iterable[str]) -> Iterator[str]:
        """Yield each node that is a member when its turn comes. A removal may finish during any request."""
        return (name for name in names if name in self._system.by_name)

    async def _poll(self) -> None:
        """Poll the effects periodically, because a node that is killed loses its counters."""
        while True:
            await asyncio.sleep(POLL_SECONDS)
            for name in self._remaining_targets():
                with suppress(*_REQUEST_ERRORS):
                    response = await self._system.fault_client(name).look()
                    self._add_effects(name, response)

    def _add_effects(self, name: str, response: Mapping[str, Any]) -> None:
        """Add the growth of a node's fault counters since its last response to the fault's effects."""
        now, last = effect_totals(response), self._counters[name]
        for what, amount in now.items():
            has_restarted = amount < last[what]  # and so counts from 0 again
            self._effects[what] += amount if has_restarted else amount - last[what]
        self._counters[name] = now


class SlowDisk(EndpointFault):
    """Delays every fsync."""

    def generate(self, random: Random) -> tuple[FaultSpec, str]:
        fault = DiskFault(slow_fsync_ms=random.choice((10.0, 50.0, 200.0)), seconds=EXPIRY_SECONDS)
        detail = f"fsyncs take {fault.slow_fsync_ms:g} ms longer"
        return FaultSpec(disks={LOG: fault, SNAPSHOTS: fault}), detail


class FullDisk(EndpointFault):
    """Fails every attempt to extend a file with ENOSPC."""

    def generate(self, random: Random) -> tuple[FaultSpec, str]:
        fault = DiskFault(full=True, seconds=EXPIRY_SECONDS)
        return FaultSpec(disks={LOG: fault, SNAPSHOTS: fault}), "the disk is full"

    async def begin(self, system: Cluster, random: Random) -> Begun:
        """Also request snapshots, because the WAL's reserved space would last a while."""
        targets, detail = await super().begin(system, random)
        self._snapshots = system.spawn(self._take_snapshots(targets))
        return targets, detail

    async def end(self) -> Sequence[Effect]:
        effects = await super().end()
        await cancel_and_wait(self._snapshots)
        return effects

    async def _take_snapshots(self, names: Sequence[str]) -> None:
        for name in self._still_members(names):
            with suppress(*_REQUEST_ERRORS):
                await self._system.fault_client(name).snapshot()


class WrongClock(EndpointFault):
    """Makes the wall clock jump or drift.

    A member reads that clock only for log lines, tokens and new members' ids. So the fault has also had its
    effect on a node that served with a wrong clock to the end, and never read it.
    """

    async def end(self) -> Sequence[Effect]:
        """End the fault. Its effects include the number of nodes whose clock is still offset."""
        wrong = 0
        for name in self._remaining_targets():
            with suppress(*_REQUEST_ERRORS):
                faults = await self._system.fault_client(name).look()
                if faults["clock"]["offset_ms"] != 0:
                    wrong += 1
        effects = await super().end()
        return [*effects, Effect("clocks seen to be wrong", wrong)] if wrong else effects

    def generate(self, random: Random) -> tuple[FaultSpec, str]:
        jump_ms = random.choice((-1, 1)) * 10 ** random.uniform(2, 8)  # from 0.1 s to about a day
        drift_ppm = random.choice((0.0, random.uniform(-500_000, 500_000)))
        clock = ClockFault(round(jump_ms), round(drift_ppm), EXPIRY_SECONDS)
        detail = f"the wall clock jumps {jump_ms / 1000:+.1f} s and drifts {drift_ppm:.0f} ppm"
        return FaultSpec(clock=clock), detail

    def clearing(self) -> FaultSpec:
        return FaultSpec(clock=ClockFault())


class FailingDisk(NodeFault[Cluster]):
    """Fails one fsync of the WAL with EIO, which stops the node. The node is restarted afterwards."""

    async def _inject(self, random: Random) -> str:
        spec = FaultSpec(disks={LOG: DiskFault(fail_fsyncs=1, seconds=EXPIRY_SECONDS)})
        try:
            for name in self._names:
                self._system.by_name[name].down = True  # its exit is expected, not a crash
                await self._system.fault_client(name).order(spec)
        except _REQUEST_ERRORS as error:
            raise NotApplicable(f"no node accepted the fault: {error}") from error
        return f"the next fsync of the log fails: {', '.join(self._names)}"

    async def _recover(self) -> Sequence[Effect]:
        cluster = self._system
        gone = [name for name in self._names if await cluster.wait_exited(name, EXIT_SECONDS)]
        await cluster.kill(self._names)
        await cluster.start(self._names)
        return [Effect("nodes stopped by a failed fsync", len(gone))] if gone else []


def effect_totals(response: Mapping[str, Any]) -> dict[str, float]:
    """Sum the effect counters in a node's response."""
    places = [*response["disk"].values(), response["clock"]]
    return {what: sum(float(place["effects"].get(what, 0)) for place in places) for what in EFFECTS}

"""Process faults: kill, rolling restart and pause."""

import asyncio
import signal
from collections.abc import Sequence
from random import Random

from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.nemesis.targets import Choose, NodeFault, claim, release
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.interface import Capability, Effect

RESTART_SECONDS = 10.0
"""Seconds to wait for a restarted node. Without a quorum it may not respond even then."""


async def restart(cluster: Cluster, names: Sequence[str]) -> None:
    """Start nodes and wait until they respond. Raises ``ChaosError`` if one of them exits."""
    for name in names:
        await cluster.launch(name)
    await asyncio.gather(*(cluster.responds(name, RESTART_SECONDS) for name in names))
    if crashed := [name for name in cluster.record_crashes() if name in names]:
        raise ChaosError(f"{', '.join(crashed)} exited after being restarted")


class Kill(NodeFault):
    """Kills the chosen nodes together with SIGKILL, losing unwritten data, and restarts them at the end."""

    group = "kill"
    needs = Capability.PROCESSES

    def __init__(self, kind: str, choose: Choose) -> None:
        super().__init__(choose)
        self.kind = kind
        self._killed = 0

    async def _inject(self, random: Random) -> str:
        self._killed = await self._cluster.end(self._names)
        return f"kill -9 of {', '.join(self._names)}"

    async def _recover(self) -> Sequence[Effect]:
        await restart(self._cluster, self._names)
        return [Effect("processes killed", self._killed)]


class RollingRestart:
    """Stops each node in turn with SIGTERM, and restarts it before stopping the next."""

    kind = "restart-rolling"
    group = "kill"
    needs = Capability.PROCESSES

    async def begin(self, system: Cluster, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``."""
        self._cluster = system
        self._names = random.sample(system.nodes, len(system.nodes))
        claim(system, self._names)
        self._restarted = 0
        self._rolling = system.network.spawn(self._roll())
        return tuple(self._names), f"stopped and started: {', '.join(self._names)}"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        try:
            await self._rolling
        finally:
            release(self._cluster, self._names)
        return [Effect("processes restarted", self._restarted)]

    async def _roll(self) -> None:
        for name in self._names:
            self._restarted += await self._cluster.end([name], signal.SIGTERM)
            await restart(self._cluster, [name])


class Pause(NodeFault):
    """Pauses the chosen nodes with SIGSTOP, which leaves their connections open, and resumes them later."""

    group = "pause"
    needs = Capability.PROCESSES

    def __init__(self, kind: str, choose: Choose) -> None:
        super().__init__(choose)
        self.kind = kind

    async def _inject(self, random: Random) -> str:
        self._begun = asyncio.get_running_loop().time()
        for name in self._names:
            self._cluster.pause(name)
        return f"SIGSTOP to {', '.join(self._names)}"

    async def _recover(self) -> Sequence[Effect]:
        stopped = sum(self._cluster.is_paused(name) for name in self._names)
        for name in self._names:
            self._cluster.resume(name)
        seconds = asyncio.get_running_loop().time() - self._begun
        return [Effect("seconds stopped", seconds * stopped)] if stopped else []

"""Process faults: kill, rolling restart and pause. Each acts on a node's whole process tree."""

import asyncio
from collections.abc import Sequence
from random import Random

from raftkv.lab.chaos.errors import FaultFailed
from raftkv.lab.chaos.interface import Begun, Effect, System, cancel_and_wait
from raftkv.lab.chaos.nemesis.targets import NodeFault, claim, release

DRAIN_STEPS, DRAIN_STEP_SECONDS = 10, 0.03
"""The wait for what a node sent before it was stopped. It has steps, so that a busy event loop also reads."""


class _Silence:
    """Verifies that stopped nodes send nothing. ``how`` is killed or paused."""

    def __init__(self, system: System, names: Sequence[str], how: str) -> None:
        self._system = system
        self._how = how
        self._before: dict[str, int] = {}
        self._task = system.spawn(self._begin(names))

    async def _begin(self, names: Sequence[str]) -> None:
        """Wait until the nodes have stopped and their last output has arrived, and note how much that is."""
        while self._how == "paused" and not all(map(self._system.is_paused, names)):  # noqa: ASYNC110
            await asyncio.sleep(DRAIN_STEP_SECONDS)
        for _ in range(DRAIN_STEPS):  # several short sleeps, so that a busy event loop also gets to read
            await asyncio.sleep(DRAIN_STEP_SECONDS)
        self._before = {name: self._system.output(name) for name in names}

    async def verify(self) -> None:
        """Raise ``FaultFailed`` if a node has sent something."""
        await cancel_and_wait(self._task)
        if loud := [name for name, before in self._before.items() if self._system.output(name) > before]:
            raise FaultFailed(
                f"{', '.join(loud)} answered while {self._how}; start the server itself with the "
                "node's command, not a container or a service"
            )


class Kill(NodeFault[System]):
    """Kills the chosen nodes together with SIGKILL, losing unwritten data, and restarts them at the end."""

    _silence: _Silence | None = None
    _killed = 0

    async def _inject(self, random: Random) -> str:
        self._killed = await self._system.kill(self._names)
        self._silence = _Silence(self._system, self._names, "killed")
        return f"kill -9 of {', '.join(self._names)}"

    async def _recover(self) -> Sequence[Effect]:
        if self._silence is not None:
            await self._silence.verify()
        await self._system.start(self._names)
        return [Effect("processes killed", self._killed)]


class RollingRestart:
    """Stops each node in turn with SIGTERM, and restarts it before stopping the next."""

    async def begin(self, system: System, random: Random) -> Begun:
        self._system = system
        self._names = random.sample(system.nodes, len(system.nodes))
        claim(system, self._names)
        self._restarted = 0
        self._rolling = system.spawn(self._roll())
        return tuple(self._names), f"stopped and started: {', '.join(self._names)}"

    async def end(self) -> Sequence[Effect]:
        try:
            await self._rolling
        finally:
            release(self._system, self._names)
        return [Effect("processes restarted", self._restarted)]

    async def _roll(self) -> None:
        for name in self._names:
            self._restarted += await self._system.kill([name], gently=True)
            await self._system.start([name])
            if self._system.clock() >= self._system.faults_end_at:
                return


class Pause(NodeFault[System]):
    """Pauses the chosen nodes with SIGSTOP, which leaves their connections open, and resumes them later."""

    async def _inject(self, random: Random) -> str:
        self._system.pause(self._names, paused=True)
        self._begun = self._system.clock()
        self._silence = _Silence(self._system, self._names, "paused")
        return f"{', '.join(self._names)} paused"

    async def _recover(self) -> Sequence[Effect]:
        stopped = sum(map(self._system.is_paused, self._names))
        try:
            await self._silence.verify()
        finally:
            self._system.pause(self._names, paused=False)
        return [Effect("seconds stopped", (self._system.clock() - self._begun) * stopped)] if stopped else []

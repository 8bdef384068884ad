"""Connects a workload client to a simulated member."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import Any

from raftkv.lab.sim.members import Member
from raftkv.lab.sim.world import World
from raftkv.schema.election import LeaderRequest, LeaderResponse
from raftkv.schema.watch import WatchCreateRequest, WatchResponse


class SimPort:
    """The workloads' interface to one simulated member, on the loop's own clock.

    ``requests`` counts the calls and streams.
    """

    def __init__(self, world: World, member: Member) -> None:
        self._world = world
        self._member = member
        self.requests = 0

    def now(self) -> float:
        """Return the simulated time in seconds."""
        return self._world.loop.now

    async def sleep(self, seconds: float) -> None:
        """Wait for ``seconds`` of simulated time."""
        await asyncio.sleep(seconds)

    async def call(self, message: Any) -> Any:
        """Send a request and return its response."""
        self.requests += 1
        return await self._world.ask(self._member, message)

    def watch(self, request: WatchCreateRequest) -> AbstractAsyncContextManager[AsyncIterator[WatchResponse]]:
        """Open a watch stream."""
        self.requests += 1
        return self._world.watch(self._member, request)

    def observe(self, request: LeaderRequest) -> AbstractAsyncContextManager[AsyncIterator[LeaderResponse]]:
        """Open a stream of an election's leaders."""
        self.requests += 1
        return self._world.watch(self._member, request)

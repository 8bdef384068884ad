"""The simulated clients: the workload that a scenario needs, and its connection to a member."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from random import Random
from typing import Any

from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.api.workload import ApiWorkload
from raftkv.lab.sim.scenario import DEFAULT_WORKLOAD, Scenario
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads import make
from raftkv.lab.workloads.kv import KvWorkload
from raftkv.lab.workloads.lease import MAX_TTL_SECONDS
from raftkv.lab.workloads.port import Workload
from raftkv.schema.election import LeaderRequest, LeaderResponse
from raftkv.schema.watch import WatchCreateRequest, WatchResponse

PROBE_KEY = "alive"
"""The key that the final probes write when the workload is not ``kv``."""


def workload_of(scenario: Scenario) -> Workload:
    """Return the workload that runs the scenario's operations. Raises ConfigError."""
    operations = scenario.operations
    clients = len({one.client for one in operations})
    if scenario.workload != DEFAULT_WORKLOAD:
        return make(scenario.workload, clients=clients, random=Random(scenario.seed))
    keys = sorted({word for one in operations for word in one.words if word[0] == "k"})
    return KvWorkload(clients, keys=keys, alone=True)


def workload_in(world: World) -> Workload:
    """Like ``workload_of``, including the workloads that need the world's committed log."""
    name = world.scenario.workload
    return ApiWorkload(name, world) if name in API_WORKLOADS else workload_of(world.scenario)


def probes_of(workload: Workload) -> Workload:
    """Return the workload of the probe clients, which check at the end that every member serves."""
    if workload.name in (DEFAULT_WORKLOAD, *API_WORKLOADS):
        return workload
    return KvWorkload(2, probe=PROBE_KEY, prefix="")


def lease_slack_seconds(scenario: Scenario) -> float:
    """Return how many seconds early a lease may expire, given the scenario's clock faults.

    Leases expire by the leader's clock, which can be ahead by the sum of all jumps plus the drift over the
    longest TTL.
    """
    jumps = sum(float(fault.words[1]) for fault in scenario.faults if fault.kind == "jump")
    rates = [float(fault.words[1]) for fault in scenario.faults if fault.kind == "drift"]
    return jumps + MAX_TTL_SECONDS * (1 - 1 / max([1.0, *rates]))


class SimPort:
    """The workloads' interface to one simulated member, on the loop's own clock.

    ``requests`` counts the calls and streams.
    """

    def __init__(self, world: World, member: Member) -> None:
        self._world = world
        self.member = member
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
        return await self._world.ask(self.member, message)

    def watch(self, request: WatchCreateRequest) -> AbstractAsyncContextManager[AsyncIterator[WatchResponse]]:
        """Open a watch stream."""
        self.requests += 1
        return self._world.watch(self.member, request)

    def observe(self, request: LeaderRequest) -> AbstractAsyncContextManager[AsyncIterator[LeaderResponse]]:
        """Open a stream of an election's leaders."""
        self.requests += 1
        return self._world.watch(self.member, request)

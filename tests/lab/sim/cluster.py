"""A simulated cluster into which a test injects faults one at a time."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from raftkv.lab.sim.clients import SimClients
from raftkv.lab.sim.faults.driver import Driver
from raftkv.lab.sim.scenario import Operation, Scenario, parse_scenario
from raftkv.lab.sim.search.generate import PROFILES, generate_scenario
from raftkv.lab.sim.search.tiers import lightened
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.loop import SimLoop
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import Role
from raftkv.server.state.commands import RequestId


class SimCluster:
    """Running members and a driver. ``play`` executes scenario lines immediately."""

    def __init__(self, scenario: Scenario | None = None) -> None:
        self.loop = SimLoop()
        asyncio.set_event_loop(self.loop)
        self.world = World(scenario or Scenario(), self.loop)
        self.clients, self.driver = SimClients(self.world), Driver(self.world)
        self.workload = self.clients.workload
        for member in list(self.world.members.values()):
            self.world.start(member)

    def close(self) -> None:
        self.world.close()
        asyncio.set_event_loop(None)
        self.loop.close()

    def run(self, seconds: float) -> None:
        self.loop.run_until_complete(asyncio.sleep(seconds))

    def play(self, *lines: str) -> None:
        for line in lines:
            scenario = parse_scenario(f"# raftkv scenario 1\nat 0 {line}\n")
            for fault in scenario.faults:
                self.driver.inject(fault)
            for operation in scenario.operations:
                self.ask(operation)

    def ask(self, operation: Operation) -> bool:
        sessions = self.clients.sessions
        session = sessions.get(operation.client) or self.clients.new_session(operation.client)
        return self.loop.run_until_complete(self.clients.request(session, operation))

    def wait_for(self, condition: Callable[[], object], seconds: float = 10.0) -> None:
        deadline = self.loop.now + seconds
        while not condition():
            assert self.loop.now < deadline, f"not within {seconds} s"
            self.run(0.01)

    def member(self, number: int) -> Member:
        return self.world.members[number]

    def leaders(self) -> list[int]:
        nodes = [(number, member.node) for number, member in self.world.members.items()]
        return [number for number, node in nodes if node is not None and node.status().role is Role.LEADER]

    def leader(self) -> int:
        self.wait_for(self.leaders)
        return self.leaders()[0]


def diverging_at_healing(world: World) -> None:
    """Make the last healed member remember a request that is not in the log."""
    on(world.events, "healed", lambda members: members[-1].node.machine.sessions.admit(RequestId(9, 1, 1)))


def light(seed: int, profile: str = "default") -> Scenario:
    """Return a seed's scenario with a tenth of the load, which runs several times faster."""
    return generate_scenario(seed, lightened(PROFILES[profile]))


def one_for_each_check(bugs: Iterable[Any], check_of: Callable[[Any], str]) -> list[Any]:
    """Return test parameters in which all but the first bug of each check are marked ``slow``."""
    first: dict[str, Any] = {}
    marked = [(bug, first.setdefault(check_of(bug), bug) is not bug) for bug in bugs]
    return [pytest.param(bug, marks=[pytest.mark.slow] * is_further) for bug, is_further in marked]

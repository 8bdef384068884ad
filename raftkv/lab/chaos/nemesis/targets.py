"""Choosing and claiming the nodes that a fault targets, and the base class for faults that do so."""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.interface import RUNNING, Begun, Effect, System

Choose = Callable[[System, Random], Awaitable[list[str]]]
"""Chooses nodes. Raises ``NotApplicable`` if no node qualifies."""


def named(*names: str) -> Choose:
    """Return a choice of these nodes."""

    async def choose(system: System, random: Random) -> list[str]:
        return list(names)

    return choose


def in_turn(*choices: Choose) -> Choose:
    """Return a choice that cycles through others. One whose nodes are missing or taken keeps its turn."""
    turns = deque(choices)

    async def choose(system: System, random: Random) -> list[str]:
        names = await turns[0](system, random)
        if system.claims.isdisjoint(names):
            turns.rotate(-1)
        return names

    return choose


async def the_leader(system: System, random: Random) -> list[str]:
    """Choose the leader."""
    return [await system.leader()]


async def a_follower(system: System, random: Random) -> list[str]:
    """Choose a follower."""
    states = await system.poll()
    leader = await system.leader()
    followers = [one.name for one in states if one.role in ("follower", RUNNING) and one.name != leader]
    if not followers:
        raise NotApplicable("there is no follower")
    return [random.choice(followers)]


async def one(system: System, random: Random) -> list[str]:
    """Choose any node."""
    return [random.choice(system.nodes)]


async def some(system: System, random: Random) -> list[str]:
    """Choose any number of nodes."""
    return random.sample(system.nodes, random.randint(1, len(system.nodes)))


async def minority(system: System, random: Random) -> list[str]:
    """Choose the largest number of nodes whose loss leaves a quorum."""
    return random.sample(system.nodes, (len(system.nodes) - 1) // 2)


async def majority(system: System, random: Random) -> list[str]:
    """Choose the smallest number of nodes whose loss leaves no quorum."""
    return random.sample(system.nodes, len(system.nodes) // 2 + 1)


async def everyone(system: System, random: Random) -> list[str]:
    """Choose all nodes."""
    return list(system.nodes)


def claim(system: System, names: list[str]) -> None:
    """Reserve nodes for one fault until ``release``. Raises ``NotApplicable`` if one is taken."""
    taken = [name for name in names if name in system.claims or name not in system.nodes]
    if taken:
        raise NotApplicable(f"another fault is using {', '.join(taken)}")
    system.claims.update(names)


def release(system: System, names: list[str]) -> None:
    """Make nodes available to other faults again."""
    system.claims.difference_update(names)


class NodeFault[S: System](ABC):
    """Base class for faults that claim whole nodes, which other faults must then leave alone."""

    def __init__(self, choose: Choose) -> None:
        self._choose = choose

    async def begin(self, system: S, random: Random) -> Begun:
        """Claim the nodes and inject the fault. If that fails partway, undo it and raise the error."""
        self._system = system
        self._names = await self._choose(system, random)
        claim(system, self._names)
        self.struck_at = system.clock()
        try:
            return tuple(self._names), await self._inject(random)
        except RaftKvError:
            await self.end()
            raise

    async def end(self) -> Sequence[Effect]:
        try:
            return await self._recover()
        finally:
            release(self._system, self._names)

    @abstractmethod
    async def _inject(self, random: Random) -> str:
        """Inject the fault into the nodes in ``_names``, and describe what was done."""

    @abstractmethod
    async def _recover(self) -> Sequence[Effect]:
        """Recover the nodes and return the effects. Also called if ``_inject`` failed."""

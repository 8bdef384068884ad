"""Choosing and claiming the nodes that a fault targets, and the base class for faults that do so."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.interface import Effect

Choose = Callable[[Cluster, Random], Awaitable[list[str]]]
"""Chooses nodes. Raises ``NotApplicable`` if no node qualifies."""


async def leader_of(cluster: Cluster) -> str:
    """Return the node that claims leadership in the highest term. Raises ``NotApplicable`` if none does."""
    leaders = [state for state in await cluster.poll() if state.role == "leader"]
    if not leaders:
        raise NotApplicable("there is no leader")
    return max(leaders, key=lambda state: state.term).name


async def the_leader(cluster: Cluster, random: Random) -> list[str]:
    """Choose the leader."""
    return [await leader_of(cluster)]


async def a_follower(cluster: Cluster, random: Random) -> list[str]:
    """Choose a follower."""
    followers = [state.name for state in await cluster.poll() if state.role == "follower"]
    if not followers:
        raise NotApplicable("there is no follower")
    return [random.choice(followers)]


async def one(cluster: Cluster, random: Random) -> list[str]:
    """Choose any node."""
    return [random.choice(cluster.nodes)]


async def some(cluster: Cluster, random: Random) -> list[str]:
    """Choose any number of nodes."""
    return random.sample(cluster.nodes, random.randint(1, len(cluster.nodes)))


async def minority(cluster: Cluster, random: Random) -> list[str]:
    """Choose the largest number of nodes whose loss leaves a quorum."""
    return random.sample(cluster.nodes, (len(cluster.nodes) - 1) // 2)


async def majority(cluster: Cluster, random: Random) -> list[str]:
    """Choose the smallest number of nodes whose loss leaves no quorum."""
    return random.sample(cluster.nodes, len(cluster.nodes) // 2 + 1)


async def everyone(cluster: Cluster, random: Random) -> list[str]:
    """Choose all nodes."""
    return list(cluster.nodes)


def claim(cluster: Cluster, names: list[str]) -> None:
    """Reserve nodes for one fault until ``release``. Raises ``NotApplicable`` if one is taken."""
    taken = [name for name in names if name in cluster.claims or name not in cluster.by_name]
    if taken:
        raise NotApplicable(f"another fault is using {', '.join(taken)}")
    cluster.claims.update(names)


def release(cluster: Cluster, names: list[str]) -> None:
    """Make nodes available to other faults again."""
    cluster.claims.difference_update(names)


class NodeFault(ABC):
    """Base class for faults that claim whole nodes, which other faults must then leave alone."""

    def __init__(self, choose: Choose) -> None:
        self._choose = choose

    async def begin(self, system: Cluster, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``. If the injection fails partway, undo it and raise the error."""
        self._cluster = system
        self._names = await self._choose(system, random)
        claim(system, self._names)
        try:
            return tuple(self._names), await self._inject(random)
        except RaftKvError:
            await self.end()
            raise

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        try:
            return await self._recover()
        finally:
            release(self._cluster, self._names)

    @abstractmethod
    async def _inject(self, random: Random) -> str:
        """Inject the fault into the nodes in ``_names``, and describe what was done."""

    @abstractmethod
    async def _recover(self) -> Sequence[Effect]:
        """Recover the nodes and return the effects. Also called if ``_inject`` failed."""

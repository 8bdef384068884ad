"""Network partitions between nodes. The names are Jepsen's where it has one."""

import asyncio
from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

from raftkv.lab import partitions
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.nemesis.targets import leader_of
from raftkv.lab.chaos.proxy.network import Hold, Network, Way, cancel_and_wait, since
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.interface import Capability, Effect


class Cut(NamedTuple):
    """Which ways are held, whom that is about, and a sentence about it."""

    ways: tuple[Way, ...]
    targets: tuple[str, ...]
    detail: str


Draw = Callable[[Random, Sequence[str], str], Cut]
"""Draws a cut among nodes, of which the last argument leads."""


def one_alone(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Cut any node off from all others."""
    return _alone(random.choice(nodes), nodes)


def leader_alone(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Cut the leader off: it goes on to believe that it leads."""
    return _alone(leader, nodes)


def halves(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Split the nodes in two; the larger side goes on."""
    shuffled = random.sample(nodes, len(nodes))
    half = len(nodes) // 2
    small, large = shuffled[:half], shuffled[half:]
    return Cut(partitions.between(small, large), tuple(small), f"{', '.join(small)} | {', '.join(large)}")


def deaf(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Let one hear nothing, and be heard."""
    target = _some(random, nodes, leader)
    return Cut(partitions.deaf(target, nodes), (target,), f"{target} hears nothing and is heard")


def mute(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Let one not be heard, and hear."""
    target = _some(random, nodes, leader)
    return Cut(partitions.mute(target, nodes), (target,), f"{target} hears and is not heard")


def bridge(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Split in two, but for one follower that both sides reach: between followers nothing would be held."""
    between = random.choice([node for node in nodes if node != leader])
    left, right = partitions.bridge_sides(between, random.sample(nodes, len(nodes)))
    detail = f"{', '.join(left)} | {', '.join(right)}, and {between} reaches both"
    return Cut(partitions.between(left, right), tuple(left), detail)


def ring(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Let each node reach its two neighbours only; of three nodes, let each hear one other one only."""
    order = random.sample(nodes, len(nodes))
    ways = partitions.one_way_ring(order) if len(nodes) == 3 else partitions.ring(order)
    arrow = " -> " if len(nodes) == 3 else " - "
    return Cut(ways, tuple(order), f"only {arrow.join([*order, order[0]])}")


def _alone(target: str, nodes: Sequence[str]) -> Cut:
    others = [node for node in nodes if node != target]
    return Cut(partitions.isolate(target, nodes), (target,), f"{target} | {', '.join(others)}")


def _some(random: Random, nodes: Sequence[str], leader: str) -> str:
    return leader if random.random() < 0.5 else random.choice(nodes)


def proof(hold: Hold) -> list[Effect]:
    """Return the effects of a hold: bytes held back, connections that hung, and connections reset."""
    counted = since(hold)
    found = {
        "bytes held": counted.held,
        "connections hung": counted.hung,
        "connections reset": counted.resets,
    }
    return [Effect(what, amount) for what, amount in found.items() if amount]


class CutOff:
    """Marks nodes as isolated until ``end``, so that the schedule can count the working ones."""

    def __init__(self, cluster: Cluster, names: Sequence[str]) -> None:
        self._cluster = cluster
        self._names = list(names)
        cluster.cut_off.extend(names)

    def end(self) -> None:
        """Count the nodes as connected again."""
        for name in self._names:
            self._cluster.cut_off.remove(name)


class Partition:
    """A partition. When it ends, the held bytes are delivered or their connections are reset."""

    group = "partition"
    needs = Capability.LINKS

    def __init__(self, kind: str, draw: Draw) -> None:
        self.kind = kind
        self._draw = draw

    async def begin(self, system: Cluster, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``."""
        cut = await draw_among_all(self._draw, system, random)
        self._network = system.network
        self._reset = random.random() < 0.5
        self._cut_off = CutOff(system, cut.targets)
        self._hold = system.network.hold(cut.ways)
        return cut.targets, cut.detail + (", connections are reset at the end" if self._reset else "")

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        self._network.release(self._hold, reset=self._reset)
        self._cut_off.end()
        return proof(self._hold)


class Flapping:
    """Cuts and restores some links in rapid alternation."""

    def __init__(self, random: Random, network: Network, ways: Sequence[Way]) -> None:
        self._random = random
        self._network = network
        self._ways = ways
        self._whole = network.counted(ways)
        self._task = network.spawn(self._flap())
        self.times = 0

    async def end(self) -> Sequence[Effect]:
        """Stop flapping, leave the links restored, and return the effects."""
        await cancel_and_wait(self._task)
        return [Effect("times cut", self.times), *proof(self._whole)] if proof(self._whole) else []

    async def _flap(self) -> None:
        while True:
            hold = self._network.hold(self._ways)
            self.times += 1
            try:
                await asyncio.sleep(self._random.uniform(0.05, 0.6))
            finally:
                self._network.release(hold, reset=self._random.random() < 0.3)
            await asyncio.sleep(self._random.uniform(0.05, 0.6))


class FlappingPartition:
    """A partition that repeatedly heals and returns."""

    group = "partition"
    needs = Capability.LINKS

    def __init__(self, kind: str, draw: Draw) -> None:
        self.kind = kind
        self._draw = draw

    async def begin(self, system: Cluster, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``."""
        cut = await draw_among_all(self._draw, system, random)
        self._flapping = Flapping(Random(random.random()), system.network, cut.ways)  # noqa: S311
        self._cut_off = CutOff(system, cut.targets)
        return cut.targets, f"{cut.detail}, flapping"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        self._cut_off.end()
        return await self._flapping.end()


async def draw_among_all(draw: Draw, cluster: Cluster, random: Random) -> Cut:
    """Generate a partition of the current nodes. Raises ``NotApplicable`` without a leader or three nodes."""
    if len(cluster.nodes) < 3:
        raise NotApplicable("a partition of two nodes leaves no majority")
    return draw(random, cluster.nodes, await leader_of(cluster))

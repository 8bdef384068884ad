"""Network partitions between nodes. The names are Jepsen's where it has one."""

from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

from raftkv.lab import partitions
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.interface import BETWEEN_SIDES, Begun, Effect, System
from raftkv.lab.chaos.nemesis.links import Blocked
from raftkv.lab.proxy.link import LinkId


class Cut(NamedTuple):
    """The directions that a partition blocks, the nodes that it isolates, and its description."""

    links: tuple[LinkId, ...]
    targets: tuple[str, ...]
    detail: str


Draw = Callable[[Random, Sequence[str], str], Cut]
"""Chooses a cut among the nodes. The last argument is the leader."""


def one_alone(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Cut any node off from all others."""
    return _alone(random.choice(nodes), nodes)


def leader_alone(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Cut off the leader, which still believes that it leads."""
    return _alone(leader, nodes)


def halves(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Split the nodes in two; of an odd number, the larger side has a majority."""
    shuffled = random.sample(nodes, len(nodes))
    half = len(nodes) // 2
    small, large = shuffled[:half], shuffled[half:]
    return Cut(
        partitions.between(small, large), tuple(small), f"{', '.join(small)}{BETWEEN_SIDES}{', '.join(large)}"
    )


def deaf(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Let one node send, but not receive."""
    target = _leader_or_any(random, nodes, leader)
    return Cut(partitions.deaf(target, nodes), (target,), f"{target} sends, but receives nothing")


def mute(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Let one node receive, but not send."""
    target = _leader_or_any(random, nodes, leader)
    return Cut(partitions.mute(target, nodes), (target,), f"{target} receives, but its messages are blocked")


def bridge(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Split in two, except for one follower that both sides reach.

    The leader is never that bridge: followers send each other nothing, so the cut would have no effect.
    """
    middle = random.choice([node for node in nodes if node != leader])
    left, right = partitions.bridge_sides(middle, random.sample(nodes, len(nodes)))
    detail = f"{', '.join(left)}{BETWEEN_SIDES}{', '.join(right)}, and {middle} reaches both"
    return Cut(partitions.between(left, right), tuple(left), detail)


def ring(random: Random, nodes: Sequence[str], leader: str) -> Cut:
    """Let each node reach its two neighbours only; of three nodes, let each hear one other one only."""
    order = random.sample(nodes, len(nodes))
    links = partitions.one_way_ring(order) if len(nodes) == 3 else partitions.ring(order)
    arrow = " -> " if len(nodes) == 3 else " - "
    return Cut(links, tuple(order), f"only {arrow.join([*order, order[0]])}")


def _alone(target: str, nodes: Sequence[str]) -> Cut:
    others = [node for node in nodes if node != target]
    return Cut(partitions.isolate(target, nodes), (target,), f"{target}{BETWEEN_SIDES}{', '.join(others)}")


def _leader_or_any(random: Random, nodes: Sequence[str], leader: str) -> str:
    return leader if random.random() < 0.5 else random.choice(nodes)


class Partition:
    """A partition. When it ends, the held bytes are delivered or their connections are reset."""

    def __init__(self, draw: Draw, *, flapping: bool = False) -> None:
        self._draw = draw
        self._is_flapping = flapping

    async def begin(self, system: System, random: Random) -> Begun:
        if len(system.nodes) < 2:
            raise NotApplicable("a single node cannot be partitioned")
        leader = await system.leader()
        self._system, self._cut = system, self._draw(random, system.nodes, leader)
        self.struck_at = system.clock()
        self._blocked = Blocked(system, self._cut.links, random, flapping=self._is_flapping)
        system.cut_off.extend(self._cut.targets)
        return self._cut.targets, self._cut.detail + self._blocked.detail

    async def end(self) -> Sequence[Effect]:
        for name in self._cut.targets:
            self._system.cut_off.remove(name)
        return await self._blocked.end()

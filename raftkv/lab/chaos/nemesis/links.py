"""Slow, lossy and flapping links, between nodes or between clients and nodes."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from random import Random

from raftkv.lab.chaos.interface import Begun, Capability, Effect, System, cancel_and_wait
from raftkv.lab.partitions import between
from raftkv.lab.proxy.link import Impairment, LinkId
from raftkv.lab.proxy.network import CLIENTS

Choose = Callable[[Random, Sequence[str]], tuple[tuple[str, ...], tuple[LinkId, ...]]]
"""Chooses a fault's target nodes and the directions that it affects."""

BANDWIDTH_SHARE = 0.3
"""The share of slow links that have a bandwidth limit in place of a delay."""

RESET_SHARE, FLAPPING_RESET_SHARE = 0.5, 0.3
"""The shares of long and of short cuts that end with a reset of the connections that were stuck."""


def among_nodes(random: Random, nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[LinkId, ...]]:
    """Choose the links of one node to all others, or all links. Return the target nodes, and the links."""
    chosen = random.choice(nodes)
    only_one_node = random.random() < 0.5
    targets = (chosen,) if only_one_node else tuple(nodes)
    links: list[LinkId] = []
    for target in targets:
        for other in nodes:
            if other != target:
                links += [(target, other), (other, target)]
    return targets, tuple(dict.fromkeys(links))


def of_clients(random: Random, nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[LinkId, ...]]:
    """Choose the clients' links to some nodes, but not to all."""
    targets = random.sample(nodes, random.randint(1, max(1, len(nodes) - 1)))
    return tuple(targets), between([CLIENTS], targets)


def of_all_clients(random: Random, nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[LinkId, ...]]:
    """Choose the clients' links to some nodes, or to all. Return those nodes, and the links."""
    spares_some_nodes = random.random() < 0.5
    if spares_some_nodes:
        return of_clients(random, nodes)
    return tuple(nodes), between([CLIENTS], nodes)


def all_links(random: Random, nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[LinkId, ...]]:
    """Choose all links between nodes."""
    return tuple(nodes), tuple((a, b) for a in nodes for b in nodes if a != b)


def slow(random: Random, system: System) -> Impairment:
    """Generate a delay or a bandwidth limit.

    Maelstrom nodes (``MESSAGES``) get a small fixed delay, because they may have very short timeouts.
    """
    if Capability.MESSAGES in system.capabilities:
        return Impairment(delay=0.05)
    if random.random() < BANDWIDTH_SHARE:
        return Impairment(rate=random.uniform(20_000, 100_000))
    delay = random.uniform(0.02, 0.15)
    return Impairment(delay=delay, jitter=delay * random.random())


def lossy(random: Random, system: System) -> Impairment:
    """Generate a packet loss rate, with occasional resets if there are connections."""
    if Capability.MESSAGES in system.capabilities:
        return Impairment(loss=0.1)
    return Impairment(loss=random.uniform(0.02, 0.15), reset=random.choice((0.0, 0.002, 0.01)))


def describe(impairment: Impairment) -> str:
    """Describe an impairment for the report."""
    jitter = f" +- {impairment.jitter * 1000:.0f}" if impairment.jitter else ""
    words = [
        f"{impairment.delay * 1000:.0f} ms{jitter}" if impairment.delay else "",
        f"{impairment.rate / 1000:.0f} kB/s" if impairment.rate else "",
        f"{impairment.loss:.0%} packet loss" if impairment.loss else "",
        f"{impairment.reset:.1%} connection resets" if impairment.reset else "",
        f"{impairment.duplication:.0%} duplicates" if impairment.duplication else "",
        f"{impairment.reordering:.0%} reordered" if impairment.reordering else "",
    ]
    return ", ".join(word for word in words if word)


class Degraded:
    """Impairs some links. ``draw`` is an impairment, or generates one."""

    def __init__(self, choose: Choose, draw: Impairment | Callable[[Random, System], Impairment]) -> None:
        self._choose = choose
        self._draw = draw

    async def begin(self, system: System, random: Random) -> Begun:
        targets, links = self._choose(random, system.nodes)
        impairment = self._draw if isinstance(self._draw, Impairment) else self._draw(random, system)
        self._undo = system.degrade(links, impairment)
        return targets, f"{describe(impairment)}: {', '.join(targets)}"

    async def end(self) -> Sequence[Effect]:
        return self._undo()


class Blocked:
    """Blocks some directions until ``end``: all the time, or in rapid alternation if ``flapping``."""

    def __init__(
        self, system: System, links: Sequence[LinkId], random: Random, *, flapping: bool = False
    ) -> None:
        self._effects = Counter[str]()
        self._task: asyncio.Task[None] | None = None
        if flapping:
            self.detail = ", flapping"
            self._task = system.spawn(self._flap(system, links, Random(random.random())))  # noqa: S311
        else:
            # Maelstrom nodes (``MESSAGES``) have no connections to reset.
            reset = random.random() < RESET_SHARE and Capability.MESSAGES not in system.capabilities
            self.detail = ", connections are reset at the end" if reset else ""
            self._undo = system.block(links, reset=reset)

    async def end(self) -> Sequence[Effect]:
        """Restore the links, and return the effects. Raises ``FaultFailed``."""
        if self._task is None:  # a steady cut; only flapping has a task
            return self._undo()
        await cancel_and_wait(self._task)
        return [Effect(*one) for one in self._effects.items()]

    async def _flap(self, system: System, links: Sequence[LinkId], random: Random) -> None:
        """Cut and restore the links at random intervals, and add up the effects of the cuts."""
        while True:
            undo = system.block(links, reset=random.random() < FLAPPING_RESET_SHARE)
            try:
                await asyncio.sleep(random.uniform(0.05, 0.6))
            finally:
                if effects := undo():
                    self._effects.update({"times cut": 1, **dict(effects)})
            await asyncio.sleep(random.uniform(0.05, 0.6))


class FlappingLinks:
    """Links that are repeatedly cut and restored."""

    def __init__(self, choose: Choose) -> None:
        self._choose = choose

    async def begin(self, system: System, random: Random) -> Begun:
        targets, links = self._choose(random, system.nodes)
        self._blocked = Blocked(system, links, random, flapping=True)
        return targets, f"flapping links: {', '.join(targets)}"

    async def end(self) -> Sequence[Effect]:
        return await self._blocked.end()


class ClientsCut:
    """Blocks the requests, the responses, or both, between the clients and some nodes."""

    async def begin(self, system: System, random: Random) -> Begun:
        targets, links = of_clients(random, system.nodes)
        direction = random.choice(("both ways", "requests", "responses"))
        if direction == "requests":
            links = tuple((source, target) for source, target in links if source == CLIENTS)
        elif direction == "responses":
            links = tuple((source, target) for source, target in links if target == CLIENTS)
        self._blocked = Blocked(system, links, random)
        return targets, f"clients cut off from {', '.join(targets)} ({direction})"

    async def end(self) -> Sequence[Effect]:
        return await self._blocked.end()

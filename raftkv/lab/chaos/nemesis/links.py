"""Slow, lossy and flapping links, between nodes or between clients and nodes."""

from collections.abc import Callable, Sequence
from random import Random

from raftkv.lab.chaos.nemesis.partitions import Flapping, proof
from raftkv.lab.chaos.proxy.link import Impairment
from raftkv.lab.chaos.proxy.network import CLIENTS, Hold, Way, since
from raftkv.lab.chaos.systems.builtin import External
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.interface import Capability, Effect
from raftkv.lab.partitions import between

Choose = Callable[[Random, Sequence[str]], tuple[tuple[str, ...], tuple[Way, ...]]]
"""Chooses a fault's target nodes and the directions that it affects."""


def among_nodes(random: Random, nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[Way, ...]]:
    """Choose the links of one node to all others, or all links."""
    chosen = random.choice(nodes)
    targets = (chosen,) if random.random() < 0.5 else tuple(nodes)
    ways = [way for a in targets for b in nodes if a != b for way in ((a, b), (b, a))]
    return targets, tuple(dict.fromkeys(ways))


def of_clients(random: Random, nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[Way, ...]]:
    """Choose the clients' links to some nodes, but not to all."""
    targets = random.sample(nodes, random.randint(1, max(1, len(nodes) - 1)))
    return tuple(targets), between([CLIENTS], targets)


def of_all_clients(random: Random, nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[Way, ...]]:
    """Choose the clients' links to some nodes, or to all."""
    if random.random() < 0.5:
        return of_clients(random, nodes)
    return tuple(nodes), between([CLIENTS], nodes)


def slow(random: Random) -> Impairment:
    """Generate a random delay or bandwidth limit."""
    if random.random() < 0.3:
        return Impairment(rate=random.uniform(20_000, 100_000))
    delay = random.uniform(0.02, 0.15)
    return Impairment(delay=delay, jitter=delay * random.random())


def lossy(random: Random) -> Impairment:
    """Generate a random packet loss rate, with occasional connection resets."""
    return Impairment(loss=random.uniform(0.02, 0.15), reset=random.choice((0.0, 0.002, 0.01)))


def describe(impairment: Impairment) -> str:
    """Describe an impairment for the report."""
    words = [
        f"{impairment.delay * 1000:.0f} ms +- {impairment.jitter * 1000:.0f}" if impairment.delay else "",
        f"{impairment.rate / 1000:.0f} kB/s" if impairment.rate else "",
        f"{impairment.loss:.0%} packet loss" if impairment.loss else "",
        f"{impairment.reset:.1%} connection resets" if impairment.reset else "",
    ]
    return ", ".join(word for word in words if word)


class Degraded:
    """Delay, bandwidth limit or packet loss on some links."""

    def __init__(
        self, kind: str, group: str, needs: Capability, choose: Choose, draw: Callable[[Random], Impairment]
    ) -> None:
        self.kind = kind
        self.group = group
        self.needs = needs
        self._choose = choose
        self._draw = draw

    async def begin(self, system: Cluster | External, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``."""
        targets, ways = self._choose(random, system.nodes)
        self._network, self._impairment = system.network, self._draw(random)
        self._hold: Hold = system.network.degrade(ways, self._impairment)
        return targets, f"{describe(self._impairment)}: {', '.join(targets)}"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        self._network.restore(self._hold, self._impairment)
        counted = since(self._hold)
        found = {
            "bytes delayed": counted.delayed,
            "chunks retransmitted": counted.stalls,
            "connections reset": counted.resets,
        }
        return [Effect(what, amount) for what, amount in found.items() if amount]


class FlappingLinks:
    """Links that are repeatedly cut and restored."""

    def __init__(self, kind: str, group: str, needs: Capability, choose: Choose) -> None:
        self.kind = kind
        self.group = group
        self.needs = needs
        self._choose = choose

    async def begin(self, system: Cluster | External, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``."""
        targets, ways = self._choose(random, system.nodes)
        self._flapping = Flapping(Random(random.random()), system.network, ways)  # noqa: S311
        return targets, f"flapping links: {', '.join(targets)}"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        return await self._flapping.end()


class ClientsCut:
    """Blocks the requests, the responses, or both, between the clients and some nodes."""

    kind = "clients-cut"
    group = "client-links"
    needs = Capability.CLIENT_LINKS

    async def begin(self, system: Cluster | External, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``."""
        targets, ways = of_clients(random, system.nodes)
        direction = random.choice(("both ways", "requests", "answers"))
        chosen = [
            way
            for way in ways
            if direction == "both ways" or (way[0] == CLIENTS) == (direction == "requests")
        ]
        self._network = system.network
        self._reset = random.random() < 0.5
        self._hold = system.network.hold(chosen)
        return targets, f"clients cut off from {', '.join(targets)} ({direction})"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        self._network.release(self._hold, reset=self._reset)
        return proof(self._hold)

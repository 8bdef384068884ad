"""The faults of a run with ``--node``. Those that disable nodes take turns; link faults overlap them."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any

from raftkv.errors import ConfigError
from raftkv.lab.chaos.checks.coverage import RECOVERY_SECONDS
from raftkv.lab.chaos.nemesis import partitions
from raftkv.lab.chaos.nemesis.catalogue import ELECTION_SECONDS, Kind, Lane
from raftkv.lab.chaos.nemesis.schedule import RETRY_SECONDS, Schedule
from raftkv.lab.chaos.systems.interface import Capability, Effect
from raftkv.lab.chaos.systems.maelstrom.network import Conditions, Network

Choose = Callable[[Random, Sequence[str], str], Sequence[str]]
"""Chooses among nodes, of which the last argument is the likely leader."""

Begun = tuple[tuple[str, ...], str]

RECOVERY_REPLIES = 20
"""Successful replies after which the nodes count as recovered. The wait ends after ``RECOVERY_SECONDS``."""

LINK_EFFECTS = ("delayed", "lost", "duplicated", "reordered")
"""The keys of ``Network.counts`` for the fields of ``Conditions``."""


class Partition:
    """Drops all messages on some links."""

    group, needs = "partition", Capability.LINKS

    def __init__(self, kind: str, draw: partitions.Draw) -> None:
        self.kind, self._draw = kind, draw

    async def begin(self, system: Network, random: Random) -> Begun:
        """See ``Fault``."""
        cut = self._draw(random, system.nodes, system.likely_leader())
        self._network, self._before = system, system.counts["cut off"]
        system.cut = frozenset(cut.ways)
        return cut.targets, cut.detail

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        self._network.cut = frozenset()
        return [Effect("messages dropped", self._network.counts["cut off"] - self._before)]


class BadLinks:
    """Delays, loses, duplicates or reorders messages on all links between nodes."""

    group, needs = "links", Capability.LINKS

    def __init__(self, kind: str, conditions: Conditions) -> None:
        self.kind, self._conditions = kind, conditions

    async def begin(self, system: Network, random: Random) -> Begun:
        """See ``Fault``."""
        self._network, self._before = system, system.counts.copy()
        system.conditions = self._conditions
        return (), ", ".join(
            f"{name} {value:g} s" if name == "delay" else f"{name} {value:.0%}"
            for name, value in self._conditions._asdict().items()
            if value
        )

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        self._network.conditions = Conditions()
        counts = self._network.counts - self._before
        return [Effect(f"messages {what}", counts[what]) for what in LINK_EFFECTS if counts[what]]


class Pause:
    """Stops nodes with SIGSTOP, and continues them at the end."""

    group, needs = "pause", Capability.PROCESSES

    def __init__(self, kind: str, choose: Choose) -> None:
        self.kind, self._choose = kind, choose

    async def begin(self, system: Network, random: Random) -> Begun:
        """See ``Fault``."""
        self._network, self._names = system, self._choose(random, system.nodes, system.likely_leader())
        system.pause(self._names, paused=True)
        return tuple(self._names), f"{', '.join(self._names)} paused"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        self._network.pause(self._names, paused=False)
        return [Effect("processes paused", len(self._names))]


class Kill:
    """Kills nodes with SIGKILL, and restarts them at the end."""

    group, needs = "kill", Capability.PROCESSES

    def __init__(self, kind: str, choose: Choose) -> None:
        self.kind, self._choose = kind, choose

    async def begin(self, system: Network, random: Random) -> Begun:
        """See ``Fault``."""
        self._network, self._names = system, self._choose(random, system.nodes, system.likely_leader())
        await system.kill(self._names)
        return tuple(self._names), f"{', '.join(self._names)} killed"

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        await self._network.start(self._names)
        return [Effect("processes killed", len(self._names))]


class RecoveringSchedule(Schedule):
    """A schedule that lets the nodes serve some requests between two faults that disable nodes.

    Their election timeout is not known. Without the wait, slow nodes would never have a leader to lose.
    """

    async def _run_fault(self, kind: Kind, random: Random, seconds: float, end: float) -> bool:
        if kind.lane is Lane.LIFECYCLE:
            counts = self._system.counts
            needed, deadline = counts["ok"] + RECOVERY_REPLIES, self._clock() + RECOVERY_SECONDS
            while counts["ok"] < needed and self._clock() < min(deadline, end):  # noqa: ASYNC110
                await asyncio.sleep(RETRY_SECONDS)
        return self._clock() < end and await super()._run_fault(kind, random, seconds, end)


def any_node(random: Random, nodes: Sequence[str], leader: str) -> Sequence[str]:
    """Choose one node at random."""
    return [random.choice(nodes)]


def the_leader(random: Random, nodes: Sequence[str], leader: str) -> Sequence[str]:
    """Choose the likely leader."""
    return [leader]


def all_nodes(random: Random, nodes: Sequence[str], leader: str) -> Sequence[str]:
    """Choose every node."""
    return nodes


def _kind(fault: type[Partition | BadLinks | Pause | Kill], name: str, argument: Any, **options: Any) -> Kind:
    name = f"{fault.group}-{name}"
    lane = Lane.NETWORK if fault is BadLinks else Lane.LIFECYCLE
    return Kind(
        name, fault.group, fault.needs, lane, partial(fault, name, argument), impairs=False, **options
    )


KINDS = (
    _kind(Partition, "one", partitions.one_alone),
    _kind(Partition, "leader", partitions.leader_alone, min_seconds=ELECTION_SECONDS),
    _kind(Partition, "halves", partitions.halves),
    _kind(Partition, "deaf", partitions.deaf),
    _kind(Partition, "mute", partitions.mute),
    _kind(Partition, "bridge", partitions.bridge),
    _kind(Partition, "ring", partitions.ring, outage=True),
    _kind(BadLinks, "slow", Conditions(delay=0.05)),
    _kind(BadLinks, "lossy", Conditions(loss=0.1)),
    _kind(BadLinks, "duplicating", Conditions(duplication=0.2)),
    _kind(BadLinks, "reordering", Conditions(reordering=0.2)),
    _kind(Pause, "one", any_node),
    _kind(Pause, "leader", the_leader, min_seconds=ELECTION_SECONDS),
    _kind(Kill, "one", any_node),
    _kind(Kill, "leader", the_leader),
    _kind(Kill, "all", all_nodes, outage=True),
)

MIN_PEERS = {"partition": 3, "links": 2, "pause": 1, "kill": 1}
"""The fault groups, and how many nodes must exchange messages for each to have an effect."""


def kinds_for(text: str, peers: int) -> tuple[Kind, ...]:
    """Return the kinds for ``--faults TEXT``, if ``peers`` nodes exchange messages. Raises ``ConfigError``.

    ``all`` leaves out ``kill``, because a node written for Maelstrom keeps nothing on disk.
    """
    groups: list[str] = []
    for word in [] if text == "none" else map(str.strip, text.split(",")):
        if word == "all":
            groups += [group for group, needed in MIN_PEERS.items() if needed <= peers and group != "kill"]
        elif word not in MIN_PEERS:
            known = ", ".join(MIN_PEERS)
            raise ConfigError(f"--node has no fault group {word!r}; use none, or some of: all, {known}")
        elif MIN_PEERS[word] > peers:
            raise ConfigError(f"--faults {word} needs lin-kv and at least {MIN_PEERS[word]} nodes")
        else:
            groups.append(word)
    return tuple(kind for kind in KINDS if kind.group in groups)

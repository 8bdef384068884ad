"""The catalogue of fault kinds: their groups, the capabilities they need, and which may overlap."""

from collections.abc import Callable
from enum import StrEnum
from random import Random
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.chaos.nemesis import disk_and_clock, links, maintenance, members, partitions, targets
from raftkv.lab.chaos.nemesis.processes import Kill, Pause, RollingRestart
from raftkv.lab.chaos.nemesis.torn import TornKill
from raftkv.lab.chaos.proxy.link import Impairment
from raftkv.lab.chaos.systems.interface import Capability, Fault, System


class Lane(StrEnum):
    """A sequence of faults. Faults in one lane run one after another, and the lanes run concurrently.

    The slow kinds are spread over the lanes, so that every kind fits into one minute. The values seed each
    lane's random generator.
    """

    LIFECYCLE = "comings and goings"
    NETWORK = "network"
    OTHER = "rest"


class Kind(NamedTuple):
    """One kind of fault.

    An ``outage`` leaves no quorum, so it is kept short. A kind that ``impairs`` disables or isolates some
    nodes, so two of them together may cause an outage. ``min_seconds`` is the shortest duration at which it
    has an effect, however many faults are still due. ``preferred_seconds`` is its minimum when the run has
    time for its whole lane to run long.
    """

    name: str
    group: str
    needs: Capability
    lane: Lane
    make: Callable[[], Fault]
    outage: bool = False
    impairs: bool = True
    min_seconds: float = 0.0
    preferred_seconds: float = 0.0

    @property
    def needs_all(self) -> bool:
        """Whether the fault needs all nodes unclaimed, so that it could starve without a reservation."""
        return self.outage or self.group == "members"


ELECTION_SECONDS = 3.0
"""Seconds of isolation after which the other nodes have certainly elected a new leader."""


REQUEST_TIMEOUT_SECONDS = 8.5
"""Seconds of isolation after which a node has reported timeouts for requests that others committed.

The request timeout is 7 s, as in etcd.
"""


def _kill(name: str, choose: targets.Choose, *, outage: bool = False) -> Kind:
    return Kind(name, "kill", Capability.PROCESSES, Lane.LIFECYCLE, lambda: Kill(name, choose), outage)


def _pause(name: str, choose: targets.Choose, *, outage: bool = False) -> Kind:
    return Kind(name, "pause", Capability.PROCESSES, Lane.OTHER, lambda: Pause(name, choose), outage)


def _partition(name: str, draw: partitions.Draw, *, outage: bool = False) -> Kind:
    return Kind(
        name, "partition", Capability.LINKS, Lane.NETWORK, lambda: partitions.Partition(name, draw), outage
    )


def _links(name: str, draw: Callable[[Random], Impairment] | None) -> Kind:
    return _of_links(name, "links", Capability.LINKS, links.among_nodes, draw)


def _client_links(name: str, draw: Callable[[Random], Impairment] | None) -> Kind:
    return _of_links(name, "client-links", Capability.CLIENT_LINKS, links.of_all_clients, draw)


def _of_links(
    name: str,
    group: str,
    needs: Capability,
    choose: links.Choose,
    draw: Callable[[Random], Impairment] | None,
) -> Kind:
    def make() -> Fault:
        if draw is None:
            return links.FlappingLinks(name, group, needs, choose)
        return links.Degraded(name, group, needs, choose, draw)

    return Kind(name, group, needs, Lane.NETWORK, make, impairs=False)


def _harmless(name: str, group: str, needs: Capability, make: Callable[[], Fault]) -> Kind:
    return Kind(name, group, needs, Lane.OTHER, make, impairs=False)


KINDS: tuple[Kind, ...] = (
    _kill("kill-one", targets.one),
    _kill("kill-leader", targets.the_leader),
    _kill("kill-minority", targets.minority),
    _kill("kill-majority", targets.majority, outage=True),
    _kill("kill-all", targets.everyone, outage=True),
    Kind("restart-rolling", "kill", Capability.PROCESSES, Lane.LIFECYCLE, RollingRestart),
    _pause("pause-leader", targets.the_leader)._replace(min_seconds=ELECTION_SECONDS),
    _pause("pause-follower", targets.a_follower),
    _pause("pause-majority", targets.majority, outage=True),
    _partition("partition-one", partitions.one_alone),
    _partition("partition-leader", partitions.leader_alone)._replace(min_seconds=ELECTION_SECONDS),
    _partition("partition-halves", partitions.halves),
    _partition("partition-deaf", partitions.deaf)._replace(preferred_seconds=REQUEST_TIMEOUT_SECONDS),
    _partition("partition-mute", partitions.mute),
    _partition("partition-bridge", partitions.bridge),
    _partition("partition-ring", partitions.ring, outage=True),
    Kind(
        "partition-flapping",
        "partition",
        Capability.LINKS,
        Lane.NETWORK,
        lambda: partitions.FlappingPartition("partition-flapping", partitions.one_alone),
    ),
    _links("links-slow", links.slow),
    _links("links-lossy", links.lossy),
    _links("links-flapping", None),
    _client_links("clients-slow", links.slow),
    _client_links("clients-lossy", links.lossy),
    _client_links("clients-flapping", None),
    Kind(
        "clients-cut", "client-links", Capability.CLIENT_LINKS, Lane.NETWORK, links.ClientsCut, impairs=False
    ),
    Kind("kill-torn", "torn", Capability.DISKS, Lane.OTHER, lambda: TornKill(targets.one)),
    Kind("member-replace", "members", Capability.MEMBERS, Lane.LIFECYCLE, members.Replace),
    Kind("member-learner", "members", Capability.MEMBERS, Lane.LIFECYCLE, members.Learner),
    Kind("disk-eio", "disk", Capability.DISKS, Lane.OTHER, lambda: disk_and_clock.FailingDisk(targets.one)),
    _harmless("disk-slow", "disk", Capability.DISKS, lambda: disk_and_clock.SlowDisk(targets.some)),
    _harmless("disk-full", "disk", Capability.DISKS, lambda: disk_and_clock.FullDisk(targets.one)),
    _harmless("clock-wrong", "clock", Capability.CLOCKS, lambda: disk_and_clock.WrongClock(targets.some)),
    _harmless("transfer-leader", "transfer", Capability.TRANSFER, maintenance.Transfer),
    _harmless("snapshot-forced", "snapshot", Capability.SNAPSHOTS, maintenance.Snapshot),
    _harmless("compact", "compact", Capability.SNAPSHOTS, maintenance.Compact),
)

GROUPS = tuple(dict.fromkeys(kind.group for kind in KINDS))
"""The values of ``--faults``."""


def kinds_for(text: str, system: System) -> tuple[Kind, ...]:
    """Return the kinds for ``--faults TEXT``: ``all`` that the system supports, ``none``, or listed groups.

    Raises ``ConfigError`` for an unknown or unsupported group.
    """
    able = [kind for kind in KINDS if kind.needs in system.capabilities]
    if text in ("all", "none"):
        return tuple(able) if text == "all" else ()
    groups = [word.strip() for word in text.split(",")]
    for group in groups:
        if group not in GROUPS:
            raise ConfigError(f"unknown fault group {group!r}; choose from: all, none, {', '.join(GROUPS)}")
        if not any(kind.group == group for kind in able):
            raise ConfigError(f"{system.name} does not support the fault group {group}")
    return tuple(kind for kind in able if kind.group in groups)

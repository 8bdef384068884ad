"""The catalogue of fault kinds: their groups, the capabilities they need, and which may overlap."""

from collections.abc import Callable
from enum import StrEnum
from functools import partial
from typing import Any, NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.chaos.checks.coverage import DEPOSING_GROUPS
from raftkv.lab.chaos.interface import Capability, ChaosFault, System
from raftkv.lab.chaos.nemesis import links, maintenance, members, partitions, targets
from raftkv.lab.chaos.nemesis.disk_and_clock import FailingDisk, FullDisk, SlowDisk, WrongClock
from raftkv.lab.chaos.nemesis.links import Degraded, FlappingLinks
from raftkv.lab.chaos.nemesis.partitions import Partition
from raftkv.lab.chaos.nemesis.processes import Kill, Pause, RollingRestart
from raftkv.lab.chaos.nemesis.torn import TornKill
from raftkv.lab.proxy.link import Impairment


class Lane(StrEnum):
    """Faults in one lane run one after another, and the lanes run concurrently.

    The slow kinds are spread over the lanes, so that every kind fits into one minute. The values seed each
    lane's random generator.
    """

    LIFECYCLE = "comings and goings"
    PARTITIONS = "partitions"
    STOPS = "stops"
    LINKS = "links"
    OTHER = "rest"


class Kind(NamedTuple):
    """One kind of fault.

    An ``outage`` leaves no quorum, so it is kept short. A kind that ``impairs`` disables or isolates some
    nodes, so two of them together may cause an outage. One that ``deposes`` the leader outlasts an election.
    Ending a fault takes about as long as ``restarts`` starts of a node. ``preferred_seconds`` is its minimum
    if the run has time to spare. An ``idle`` kind begins after a moment without requests, and its targets
    then get only one of the clients' probes. It is repeated for each probe.
    """

    name: str
    group: str
    needs: Capability
    lane: Lane
    make: Callable[[], ChaosFault]
    outage: bool = False
    impairs: bool = True
    deposes: bool = False
    restarts: int = 0
    preferred_seconds: float = 0.0
    min_nodes: int = 1
    idle: bool = False

    @property
    def is_long(self) -> bool:
        """Whether the fault needs several seconds, so that it does not fit into the end of a run."""
        return self.restarts > 1 or self.deposes or self.preferred_seconds > 0

    @property
    def needs_all(self) -> bool:
        """Whether the fault needs all nodes unclaimed, so that it could starve without a reservation."""
        return self.restarts > 1 or (self.outage and self.group != "partition")


ELECTION_SECONDS = 3.0
"""Seconds of isolation after which the other nodes have certainly elected a new leader."""


REQUEST_TIMEOUT_SECONDS = 8.5
"""Seconds of isolation after which a node has reported timeouts for requests that others committed.

The request timeout is 7 s, as in etcd.
"""


def _group(group: str, needs: Capability, lane: Lane, **defaults: Any) -> Callable[..., Kind]:
    """Return the constructor of a group's kinds. It takes a name, a fault class, and its arguments."""

    def kind(name: str, make: Callable[..., ChaosFault], *arguments: Any, **options: Any) -> Kind:
        fields = defaults | options  # a kind's own options override those of its group
        return Kind(name, group, needs, lane, partial(make, *arguments))._replace(**fields)

    return kind


_kill = _group("kill", Capability.PROCESSES, Lane.LIFECYCLE, restarts=1)
_pause = _group("pause", Capability.PROCESSES, Lane.STOPS)
_partition = _group("partition", Capability.LINKS, Lane.PARTITIONS, min_nodes=2)
_links = _group("links", Capability.LINKS, Lane.LINKS, impairs=False, min_nodes=2)
_clients = _group("client-links", Capability.CLIENT_LINKS, Lane.LINKS, impairs=False)
_torn = _group("torn", Capability.DISKS, Lane.STOPS, restarts=1)
_members = _group("members", Capability.MEMBERS, Lane.LIFECYCLE, restarts=2)
_disk = _group("disk", Capability.DISKS, Lane.OTHER, impairs=False)
_clock = _group("clock", Capability.CLOCKS, Lane.OTHER, impairs=False)
_transfer = _group("transfer", Capability.TRANSFER, Lane.OTHER, impairs=False)
_snapshot = _group("snapshot", Capability.SNAPSHOTS, Lane.OTHER, impairs=False)
_compact = _group("compact", Capability.SNAPSHOTS, Lane.OTHER, impairs=False)

_TCP, _MESSAGES = Capability.CONNECTIONS, Capability.MESSAGES

KINDS: tuple[Kind, ...] = (
    _kill("kill-one", Kill, targets.one),
    _kill("kill-leader", Kill, targets.the_leader, min_nodes=2),
    _kill("kill-minority", Kill, targets.minority, min_nodes=3),
    _kill("kill-majority", Kill, targets.majority, outage=True, min_nodes=3),
    _kill("kill-all", Kill, targets.everyone, outage=True, min_nodes=2),
    _kill("restart-rolling", RollingRestart, needs=Capability.SHUTDOWN, restarts=3),
    _pause("pause-leader", Pause, targets.the_leader, deposes=True),
    _pause("pause-follower", Pause, targets.a_follower, min_nodes=2),
    _pause("pause-majority", Pause, targets.majority, outage=True, min_nodes=3),
    _partition("partition-one", Partition, partitions.one_alone),
    _partition("partition-leader", Partition, partitions.leader_alone, deposes=True),
    _partition("partition-idle-leader", Partition, partitions.leader_alone, deposes=True, idle=True),
    _partition("partition-halves", Partition, partitions.halves),
    _partition("partition-deaf", Partition, partitions.deaf, preferred_seconds=REQUEST_TIMEOUT_SECONDS),
    _partition("partition-mute", Partition, partitions.mute),
    _partition("partition-bridge", Partition, partitions.bridge, min_nodes=3),
    _partition("partition-ring", Partition, partitions.ring, outage=True, min_nodes=3),
    _partition("partition-flapping", partial(Partition, flapping=True), partitions.one_alone, needs=_TCP),
    _links("links-slow", Degraded, links.among_nodes, links.slow),
    _links("links-lossy", Degraded, links.among_nodes, links.lossy),
    _links("links-flapping", FlappingLinks, links.among_nodes, needs=_TCP),
    _links("links-duplicating", Degraded, links.all_links, Impairment(duplication=0.2), needs=_MESSAGES),
    _links("links-reordering", Degraded, links.all_links, Impairment(reordering=0.2), needs=_MESSAGES),
    _clients("clients-slow", Degraded, links.of_all_clients, links.slow),
    _clients("clients-lossy", Degraded, links.of_all_clients, links.lossy),
    _clients("clients-flapping", FlappingLinks, links.of_all_clients),
    _clients("clients-cut", links.ClientsCut),
    _torn("kill-torn", TornKill, targets.one),
    _members("member-replace", members.Replace),
    _members("member-learner", members.Learner),
    _disk("disk-eio", FailingDisk, targets.one, impairs=True, lane=Lane.STOPS, restarts=1),
    _disk("disk-slow", SlowDisk, targets.some),
    _disk("disk-full", FullDisk, targets.one),
    _clock("clock-wrong", WrongClock, targets.some),
    _transfer("transfer-leader", maintenance.Transfer),
    _snapshot("snapshot-forced", maintenance.Snapshot),
    _compact("compact", maintenance.Compact),
)

GROUPS = tuple(dict.fromkeys(kind.group for kind in KINDS))
"""The values of ``--faults``."""


def kinds_for(text: str, system: System) -> tuple[Kind, ...]:
    """Return the kinds for ``--faults TEXT``: ``none``, or a list of groups and ``all``.

    Kinds that need more nodes than the system has are left out. Raises ``ConfigError`` for a group that is
    unknown, or that the system does not support.
    """
    supported = [kind for kind in KINDS if kind.needs in system.capabilities]
    possible = [kind for kind in supported if kind.min_nodes <= len(system.nodes)]
    choices = list(dict.fromkeys(kind.group for kind in supported))
    chosen: set[str] = set()
    words = [] if text == "none" else [word.strip() for word in text.split(",")]
    for word in words:
        if word == "all":
            chosen |= set(choices) - system.on_request
        elif word in choices:
            chosen.add(word)
        else:
            if word in GROUPS:
                problem = f"{system.name} does not support the fault group {word}"
            else:
                problem = f"unknown fault group {word!r}"
            raise ConfigError(f"{problem}; choose from: all, none, {', '.join(choices)}")
    if chosen & DEPOSING_GROUPS == {"torn"}:  # no other fault causes the leader changes that the run needs
        make = partial(TornKill, targets.in_turn(targets.the_leader, targets.a_follower, targets.the_leader))
        possible = [kind._replace(make=make) if kind.group == "torn" else kind for kind in possible]
    return tuple(kind for kind in possible if kind.group in chosen)

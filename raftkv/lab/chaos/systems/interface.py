"""The interfaces of a system under test and of a fault."""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, Protocol


class Capability(StrEnum):
    """A class of faults that a system supports. An ``external`` one supports only ``CLIENT_LINKS``."""

    PROCESSES = "processes"
    LINKS = "links"
    CLIENT_LINKS = "client links"
    CLOCKS = "clocks"
    DISKS = "disks"
    MEMBERS = "members"
    TRANSFER = "transfer"
    SNAPSHOTS = "snapshots"


class NodeState(NamedTuple):
    """A node's state in one poll. ``role`` is leader, follower, candidate, learner, or "" for no response.

    ``up`` means that its process is running and not paused. Without a response, ``revision`` and ``applied``
    are 0.
    """

    name: str
    up: bool
    role: str = ""
    term: int = 0
    leader: str = ""
    revision: int = 0
    applied: int = 0


class System(Protocol):
    """A cluster under test. ``stop`` removes every process and directory that it created.

    ``nodes`` names the current nodes, which membership faults change.
    """

    name: str
    version: str
    capabilities: frozenset[Capability]

    @property
    def nodes(self) -> Sequence[str]:
        """The node names, including nodes that are down but not those that were removed."""
        ...

    async def start(self) -> None:
        """Start all nodes and wait for a leader. Raises ``ChaosError`` with the reason and log lines."""
        ...

    async def stop(self) -> None:
        """Kill every process and close every proxy and socket. Safe to call at any time, and repeatedly."""
        ...

    def client_url(self, node: str) -> str:
        """Return the URL at which clients reach ``node``, through its client proxy."""
        ...

    def direct_url(self, node: str) -> str:
        """Return the node's own URL, for watchers and status polls, which faults must not affect."""
        ...

    async def poll(self) -> Sequence[NodeState]:
        """Poll all nodes concurrently at their direct URLs, waiting at most half a second."""
        ...

    def logs(self) -> Mapping[str, Path]:
        """Return the path of each node's log."""
        ...


class Effect(NamedTuple):
    """Evidence that a fault had an effect: ``what`` happened (bytes held, writes refused), and how much."""

    what: str
    amount: float


class FaultRecord(NamedTuple):
    """A finished fault, with times in seconds on the run's clock. Empty ``effects`` mean no effect."""

    kind: str
    group: str
    targets: tuple[str, ...]
    detail: str
    begun: float
    ended: float
    effects: tuple[Effect, ...] = ()
    error: str = ""


class Fault(Protocol):
    """One fault, which ``end`` undoes. ``group`` is its value of ``--faults``: kill, partition, pause, ..."""

    kind: str
    group: str
    needs: Capability

    async def begin(self, system: Any, random: Random) -> tuple[tuple[str, ...], str]:
        """Inject the fault, and return its targets and a description. Raises ``NotApplicable``."""
        ...

    async def end(self) -> Sequence[Effect]:
        """Undo the fault, whatever state the nodes are in, and return its effects."""
        ...

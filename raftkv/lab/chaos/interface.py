"""The interfaces of a system under test and of a fault, and the clock that they share."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from random import Random
from time import perf_counter
from typing import Any, NamedTuple, Protocol

from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.proxy.link import Impairment, LinkId

RUNNING = "running"
"""The role of a node that is up, in a system that does not reveal its roles."""

UNFINISHED = "the run ended first"
"""The ``error`` of a fault that was active when its run was cut short."""

BETWEEN_SIDES = " | "
"""Separates the sides of a cut in a fault's ``detail``, as in ``n1 | n2, n3``. Reports split it there."""

HELD_MESSAGES = "hold-step"
"""The kind of fault that holds back the messages to a node across its restart."""

LEADERS_DEPOSED, STALE_NODES_RETURNED = "leaders deposed", "stale nodes returned for an election"
"""The states that the sequences count, and that presume an elected leader."""

MIN_STEP_SECONDS = 1e-7
"""Smallest difference in seconds between two readings of the run's clock."""


class Clock:
    """The run's clock in seconds, which is 0 when the clients start and negative before.

    It is strictly increasing, so a client's response always precedes its next call. The event loop's clock is
    too coarse for that: uvloop's has milliseconds.
    """

    def __init__(self) -> None:
        # Until ``begin``, 0 lies an hour ahead, and the last reading is below any that can follow.
        self._zero = perf_counter() + 3600.0
        self._last = -7200.0

    def begin(self) -> None:
        """Set the clock to 0."""
        self._zero, self._last = perf_counter(), 0.0

    def __call__(self) -> float:
        """Return the time."""
        self._last = max(perf_counter() - self._zero, self._last + MIN_STEP_SECONDS)
        return self._last


class Capability(StrEnum):
    """A class of faults that a system supports."""

    PROCESSES = "processes"
    SHUTDOWN = "graceful shutdown"
    LINKS = "links"
    CONNECTIONS = "links that carry TCP connections"
    MESSAGES = "links that carry single messages"
    CLIENT_LINKS = "client links"
    CLOCKS = "clocks"
    DISKS = "disks"
    MEMBERS = "members"
    TRANSFER = "transfer"
    SNAPSHOTS = "snapshots"


class NodeState(NamedTuple):
    """A node's state in one poll.

    ``role`` is leader, follower, candidate, learner, ``RUNNING``, or "" for no response. ``up`` means that
    its process is running and not ``paused``. A number that the system does not reveal is 0.
    """

    name: str
    up: bool
    role: str = ""
    term: int = 0
    leader: str = ""
    revision: int = 0
    applied: int = 0
    paused: bool = False


class Effect(NamedTuple):
    """Evidence that a fault had an effect: ``what`` happened (bytes held, writes refused), and how much."""

    what: str
    amount: float


Undo = Callable[[], Sequence[Effect]]
"""Ends a fault of some links, and returns its effects. May raise ``FaultFailed``."""


class System(ABC):
    """A cluster under test. It implements the methods for the faults in its ``capabilities``.

    ``claims`` holds the nodes whose process or membership a fault is using, and ``cut_off`` the isolated
    ones. ``crashes`` lists the nodes that exited unexpectedly, each with its last log lines.
    """

    name = ""
    version = ""
    capabilities: frozenset[Capability] = frozenset()
    on_request: frozenset[str] = frozenset()
    """The fault groups that ``--faults all`` leaves out."""
    faults_end_at = float("inf")
    """The time after which a fault of several steps begins no further one. The schedule sets it."""

    election_seconds = 0.0
    """How long the system says that it takes to replace a leader, or 0 if it does not say."""
    timeout = 0.0
    """The seconds that ``--timeout`` gives the nodes to make progress, or 0 if that flag does not apply."""
    has_no_status = False
    """Whether the nodes cannot be asked for their state, so that only served requests show a recovery."""
    has_no_roles = False
    """Whether the user's class has no method ``role``, which suggests that the system has no leader."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.claims: set[str] = set()  # the nodes whose process or membership a fault is using
        self.cut_off: list[str] = []  # the nodes that a partition isolates
        self.crashes: list[tuple[str, str]] = []  # unexpected exits: (node, its last log lines)
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    @abstractmethod
    def nodes(self) -> Sequence[str]:
        """The node names, including nodes that are down but not those that were removed."""

    @abstractmethod
    async def setup(self) -> None:
        """Start all nodes and wait until they are ready. Raises ``ChaosError`` with the reason."""

    @abstractmethod
    async def teardown(self) -> None:
        """Remove every process, socket and directory. Safe to call at any time, and repeatedly."""

    @abstractmethod
    async def poll(self) -> Sequence[NodeState]:
        """Return the state of every node. Link faults do not affect this."""

    def peer_messages(self) -> int | None:
        """Return how many messages the nodes have sent each other, if that is known."""
        return None

    def logs(self) -> Mapping[str, Path]:
        """Return the path of each node's log, including those of removed nodes."""
        return {}

    async def guard(self, work: Coroutine[Any, Any, None]) -> None:
        """Run ``work``. A system may interrupt it with a ``ChaosViolation``."""
        await work

    async def heal(self) -> None:
        """Wait until the system has recovered from all faults. Raises ``ChaosViolation`` if it does not."""
        return

    async def leader(self) -> str:
        """Return the node that leads in the highest term. Raises ``NotApplicable`` if none does."""
        leaders = [state for state in await self.poll() if state.role == "leader"]
        if not leaders:
            raise NotApplicable("there is no leader")
        return max(leaders, key=lambda state: state.term).name

    async def leader_among(self, nodes: Sequence[str]) -> str:
        """Like ``leader``, for one side of a cut. If roles are not revealed, the first node stands in."""
        states = [one for one in await self.poll() if one.name in nodes and one.role in ("leader", RUNNING)]
        if not states:
            raise NotApplicable("there is no leader")
        return max(states, key=lambda state: (state.term, -nodes.index(state.name))).name

    def record_crashes(self) -> list[str]:
        """Add the nodes that have exited unexpectedly since the last call to ``crashes``, and return them."""
        return []

    # ---------------------------------------------------------------- background work of faults

    def spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        """Run a fault's background work in a task, until it finishes or ``cancel_tasks`` is called."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def cancel_tasks(self) -> None:
        """Cancel the background work of all faults at the end of a run, without healing anything."""
        await cancel_all(list(self._tasks))

    # ---------------------------------------------------------------- processes

    async def kill(self, names: Sequence[str], *, gently: bool = False) -> int:
        """End the nodes' process trees together, and return how many were running. ``gently`` is SIGTERM."""
        raise NotImplementedError

    async def start(self, names: Sequence[str]) -> None:
        """Start nodes, and give them time to respond."""
        raise NotImplementedError

    def pause(self, names: Sequence[str], *, paused: bool) -> None:
        """Stop or continue the nodes' process trees."""
        raise NotImplementedError

    def is_paused(self, name: str) -> bool:
        """Return whether the operating system reports the node's process as stopped."""
        raise NotImplementedError

    def output(self, name: str) -> int:
        """Return a number that grows whenever the node sends something to a client or to another node."""
        raise NotImplementedError

    # ---------------------------------------------------------------- links

    def block(self, links: Sequence[LinkId], *, reset: bool = False) -> Undo:
        """Cut some directions. With ``reset``, the connections that were stuck are reset at the end."""
        raise NotImplementedError

    def degrade(self, links: Sequence[LinkId], impairment: Impairment) -> Undo:
        """Impair some directions."""
        raise NotImplementedError

    def hold(self, links: Sequence[LinkId]) -> Undo:
        """Hold back the traffic of some directions, and deliver it at the end. A cut of TCP does that."""
        return self.block(links)

    def jitter(self, draw_mean: Callable[[], float]) -> Undo:
        """Delay each message or segment between nodes at random. Each direction draws its mean in seconds."""
        raise NotImplementedError


class FaultRecord(NamedTuple):
    """A finished fault, with times in seconds on the run's clock. Empty ``effects`` mean no effect.

    ``error`` is why it could not be carried out. ``leak`` is the text of a ``FaultFailed``.
    ``keeps_cut`` means that the targets of the cut which this one replaces stay cut off.
    """

    kind: str
    group: str
    targets: tuple[str, ...]
    detail: str
    begun: float
    ended: float
    effects: tuple[Effect, ...] = ()
    error: str = ""
    leak: str = ""
    keeps_cut: bool = False


Begun = tuple[tuple[str, ...], str]
"""A fault's target nodes, and its description."""


class ChaosFault(Protocol):
    """One fault, which ``end`` undoes.

    A fault is dated at the call of ``begin``. If it first waits, say to learn who leads, it sets the
    attribute ``struck_at`` to the time just before its signal, cut or request.
    """

    async def begin(self, system: Any, random: Random) -> Begun:
        """Inject the fault. Raises ``NotApplicable``."""
        ...

    async def end(self) -> Sequence[Effect]:
        """Undo the fault, whatever state the nodes are in, and return its effects. Raises ``FaultFailed``."""
        ...


async def cancel_all(tasks: Collection[asyncio.Future[Any]]) -> None:
    """Cancel tasks and wait for them. Their exceptions are dropped."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def cancel_and_wait(task: asyncio.Task[None]) -> None:
    """Cancel a task and wait for it. Raises its exception if it had already failed."""
    task.cancel()
    await asyncio.wait({task})
    if not task.cancelled():
        task.result()

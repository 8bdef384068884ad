"""One member of the simulated cluster: the production node on a simulated disk, network and clock."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any, Literal, NamedTuple

from raftkv.errors import RaftKvError
from raftkv.lab.cores.checked import CheckedCore
from raftkv.lab.invariants.rules import Observer
from raftkv.lab.sim.world.connection import Connection
from raftkv.lab.sim.world.disk import SimDisk
from raftkv.lab.sim.world.io_faults import IoFaults
from raftkv.lab.sim.world.limits import limits_in
from raftkv.lab.sim.world.loop import Incarnation
from raftkv.raft import Consensus, Entry, HardState, Snapshot, bootstrap_entry
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.config import Config
from raftkv.server.node.background import standard_tasks
from raftkv.server.node.node import BackgroundTask, Identity, Node
from raftkv.server.node.snapshots.restore import Restored, restore
from raftkv.server.node.transport import Transport
from raftkv.server.readiness import wait_until_ready
from raftkv.server.state.membership import MemberInfo, encode_bootstrap
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import Recovered, Wal
from raftkv.trace import Emit, discard

CLUSTER_ID = 0x51
SEGMENT_BYTES = 16 << 10
"""WAL segment size in bytes; small, so that a run fills and deletes several segments."""

SLICE_PAUSE_SECONDS = 0.001
"""Seconds that a tiny slice of a command takes, so that messages, reads and faults arrive in the middle."""

LATE_WATCH_SECONDS = 0.2
"""Seconds by which late watches lag, so that revisions, compactions and progress requests pile up."""

OPERATOR_SECONDS = 1.0
"""Seconds between two checks of the simulated operator for a NOSPACE alarm."""

MAX_DRIFT = 0.11
"""The largest deviation of a healthy clock's rate from 1. Healing resets a clock that deviates more."""

NOT_HEALED = "not healed"
"""The value of ``Member.gone`` for a member that healing abandoned."""

LOG = "data/wal"
SNAPSHOTS = "data/snap"

SWITCHES = ("tiny-slices", "lockstep", "late-watches", "slow-steps")
"""The simulator's own options that are true or false. See ``Sizes`` and ``SimLoop.slow_down``."""


class _LateEvent(asyncio.Event):
    """An event that wakes its waiter late."""

    async def wait(self) -> Literal[True]:
        await super().wait()
        await asyncio.sleep(LATE_WATCH_SECONDS)
        return True


class Sizes(NamedTuple):
    """Reduced batch and chunk sizes, so that a short run crosses many boundaries. 0 keeps the default.

    ``append_entries`` and ``append_bytes`` limit one AppendEntries; the latter also limits one batch of
    applied entries. ``chunk_bytes`` is the chunk size of a snapshot transfer. ``tiny_slices`` yields to other
    tasks after each applied entry, and after each key of a transaction, deletion or lease revocation.

    ``lockstep`` starts members at multiples of the heartbeat interval, so that they tick together. Otherwise
    one member is nearly always ahead by more than the message delay, and votes are never split.

    ``late_watches`` delays the delivery of new changes to watchers.
    """

    append_entries: int = 0
    append_bytes: int = 0
    chunk_bytes: int = 0
    tiny_slices: bool = False
    lockstep: bool = False
    segment_bytes: int = SEGMENT_BYTES
    late_watches: bool = False

    @staticmethod
    def of(options: Mapping[str, str]) -> Sizes:
        """Read the sizes from a scenario's options."""
        limits = limits_in(options)
        return Sizes(
            append_entries=limits.get("append-entries", 0),
            append_bytes=limits.get("append-bytes", 0),
            chunk_bytes=limits.get("chunk-bytes", 0),
            tiny_slices=options.get("tiny-slices") == "true",
            lockstep=options.get("lockstep") == "true",
            segment_bytes=limits.get("segment-bytes", SEGMENT_BYTES),
            late_watches=options.get("late-watches") == "true",
        )

    def set_core(self, core: Consensus) -> None:
        """Apply the AppendEntries limits to a core, if it has such limits."""
        for name, value in (
            ("max_append_entries", self.append_entries),
            ("max_append_bytes", self.append_bytes),
        ):
            if value and hasattr(core, name):
                setattr(core, name, value)

    def set_node(self, node: Node, restored: Restored) -> None:
        """Apply the chunk and slice sizes to a node, and delay its watches."""
        if self.chunk_bytes:
            restored.store.chunk_bytes = self.chunk_bytes
        if self.tiny_slices:
            node.applier.slice_seconds = -1.0  # a slice's time is always used up
            node.applier.slice_keys, node.applier.slice_pause = 1, SLICE_PAUSE_SECONDS
        if self.late_watches:
            node.watchers_behind = _LateEvent()


CoreFactory = Callable[..., Consensus]
"""A function that creates a core, like ``raftkv.raft.make_core``."""


@dataclass(slots=True)
class Process:
    """The state of a member's current process."""

    incarnation: Incarnation
    node: Node | None = None
    connection: Connection | None = None
    restored: Snapshot | None = None
    started: int = 0  # see ``Identity``
    requests: dict[Any, None] = field(default_factory=dict)
    is_supervised: bool = False  # after an ``io-error`` or a ``shutdown``: it is restarted if it stops
    is_stopping: bool = False  # a ``shutdown`` has begun
    task: asyncio.Task[None] | None = None


@dataclass(slots=True)
class Member:
    """A member: its disk, which survives restarts, and its process, if it is running.

    ``gone`` is the reason why it cannot be restarted, or "". ``wiped`` and ``rolled_back`` mean that its disk
    was replaced with an empty or an older one. No fsync returns before ``hung_until``; ``syncs`` counts them.
    """

    number: int
    disk: SimDisk
    starts: int = 0
    running: Process | None = None
    gone: str = ""
    corrupted: bool = False
    damaged: set[str] = field(default_factory=set)  # the paths of the corrupted files
    wiped: bool = False
    rolled_back: bool = False
    is_shut_out: bool = False  # it was wiped after the cluster had recorded its storage id
    stalled_until: float = -1.0  # see the fault ``stall-apply``
    hung_until: float = 0.0
    drift: float = 1.0
    offset: float = 0.0
    slowness: float = 1.0
    syncs: int = 0
    io_faults: IoFaults = field(default_factory=IoFaults)

    @property
    def name(self) -> str:
        """The member's name in scenarios, such as ``n1``."""
        return f"n{self.number}"

    @property
    def node(self) -> Node | None:
        """The node, or None while the member is stopped or still starting."""
        return self.running.node if self.running is not None else None


class Startup(NamedTuple):
    """The bare core of a member that is about to run, and the state that its WAL recovered."""

    core: Consensus
    recovered: Recovered


class MemberFactory:
    """Builds members from simulated parts, in the same way as ``raftkv.server.main`` does from real ones."""

    def __init__(
        self,
        config: Callable[[str], Config],
        founders: tuple[int, ...],
        observer: Observer,
        on_start: Callable[[Member, Startup], None],
        *,
        make: CoreFactory,
        sizes: Sizes,
    ) -> None:
        self._config = config
        self._sizes = sizes
        self._founders = founders
        self._observer = observer
        self._make = make
        self._on_start = on_start

    async def run_member(
        self, member: Member, running: Process, transport: Transport, seed: str, emit: Emit
    ) -> None:
        """Start a member and run it until it stops. Raises the error that stopped it."""
        async with AsyncExitStack() as resources:
            disk = member.disk
            wal, recovered = await self._open_log(member, disk)
            resources.push_async_callback(wal.close)
            if recovered.torn is not None:
                emit(recovered.torn)
            # The folder is never closed. A server first ends the calls that use its files, such as a backup,
            # but simulated calls last until the process has ended.
            folder = SnapshotDirectory(disk, SNAPSHOTS)
            restored = await restore(wal, recovered, folder, emit)
            running.restored = restored.snapshot
            config = self._config(member.name)
            if self._sizes.lockstep:  # all members tick together, so that votes can split
                await _sleep_until_multiple_of(config.heartbeat_interval / 1000)
            core = self._make(
                member.number,
                restored.entries,
                recovered.hard_state,
                rng=Random(seed),
                snapshot=restored.snapshot,
                election_ticks=config.election_ticks,
                lease_reads=config.lease_reads,
                emit=emit,
            )
            self._sizes.set_core(core)
            startup = Startup(core, recovered)
            # A wiped member that the cluster refuses is checked alone. To the shared observer it stays down.
            observer = None if member.is_shut_out else self._observer
            core = CheckedCore(
                core, recovered.hard_state, restored.entries, restored.snapshot, observer=observer
            )
            running.node = Node(
                config,
                Identity(member.number, CLUSTER_ID, recovered.boot, running.started),
                core=core,
                wal=wal,
                restored=restored,
                transport=transport,
                tasks=[
                    *standard_tasks(),
                    BackgroundTask("readiness", lambda node: wait_until_ready(node, discard)),
                    BackgroundTask("operator", _raise_quota),
                ],
                emit=emit,
            )
            self._sizes.set_node(running.node, restored)
            running.connection = Connection(running.node)
            self._on_start(member, startup)
            await running.node.run()

    async def _open_log(self, member: Member, disk: SimDisk) -> tuple[Wal, Recovered]:
        """Open a member's WAL, or create it. A founding member's new log begins with the configuration."""
        size = self._sizes.segment_bytes
        if await Wal.exists(disk, LOG):
            return await Wal.open(disk, LOG, segment_bytes=size)
        entries: list[Entry] = []
        hard_state = HardState()
        if member.number in self._founders:
            members = [
                MemberInfo(number, name="", peer_urls=(peer_url(number),), client_urls=(), is_learner=False)
                for number in self._founders
            ]
            entries = [bootstrap_entry(self._founders, encode_bootstrap(members))]
            hard_state = HardState(term=1, commit=1)
        metadata = Metadata(CLUSTER_ID, member.number, member.name)
        return await Wal.create(disk, LOG, metadata, hard_state, entries, segment_bytes=size)


async def _sleep_until_multiple_of(seconds: float) -> None:
    now = asyncio.get_running_loop().time()
    await asyncio.sleep(-now % seconds)


async def _raise_quota(node: Node) -> None:
    """With a small quota, act as the operator: after a NOSPACE alarm, raise the quota and clear the alarm."""
    while node.config.quota_backend_bytes:  # forever, unless the scenario sets no quota
        await asyncio.sleep(OPERATOR_SECONDS)
        for alarm in node.machine.alarms.raised(AlarmType.NOSPACE):
            node.quota.limit = 4 * max(node.machine.size_bytes, node.config.quota_backend_bytes)
            with suppress(RaftKvError):  # the next check tries again
                await node.propose_internal(AlarmRequest(AlarmAction.DEACTIVATE, alarm.memberID, alarm.alarm))


def peer_url(number: int) -> str:
    """Return a member's peer URL. Nothing connects to it."""
    return f"http://n{number}:2380"


def leaf_errors(error: BaseException) -> list[BaseException]:
    """Flatten nested exception groups into a list of errors."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in leaf_errors(inner)]
    return [error]


def is_expected(error: BaseException) -> bool:
    """Return whether an injected fault can explain an error of this type. Any other error is a bug."""
    return isinstance(error, RaftKvError) and not isinstance(error, AssertionError)

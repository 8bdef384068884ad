"""Applying committed entries and installed snapshots to the state machine.

A member has one thread, and a leader that sends no heartbeats is deposed. So applying is done in slices: a
backlog is cut after ``SLICE_SECONDS``, and one large command after ``SLICE_KEYS`` keys. ``Turn`` tells the
Ready loop when to let other tasks run.
"""

import asyncio
from collections import deque
from collections.abc import Iterable

from raftkv.errors import MemberRemoved
from raftkv.raft import Configuration, Entry, EntryKind, Snapshot, Write, decode_configuration
from raftkv.server.node.context import NodeContext
from raftkv.server.node.peers import Peers
from raftkv.server.node.proposals import Waiters
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.snapshots.installer import Installer
from raftkv.server.node.snapshots.snapshotter import Snapshotter
from raftkv.server.runtime.gc import freezing
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.commands import decode_command
from raftkv.server.state.machine import Applied
from raftkv.server.state.mvcc.slicing import SLICE_KEYS, Sliced

SLICE_SECONDS = 0.004
"""Seconds of applying after which the loop yields, so that a backlog does not block other work."""

SLOW_APPLY_SECONDS = 0.1
"""Seconds beyond which a slice of applying is counted as slow in the metrics, as in etcd."""


class Applier:
    """Applies committed entries in order, and wakes the clients that wait for them."""

    slice_seconds = SLICE_SECONDS
    slice_keys = SLICE_KEYS
    slice_pause = 0.0
    """Slice limits, and the seconds between two slices of a large command. The simulator changes them."""

    def __init__(
        self,
        context: NodeContext,
        snapshot: Snapshot | None,
        *,
        peers: Peers,
        waiters: Waiters,
        barrier: ReadBarrier,
        snapshotter: Snapshotter,
        installer: Installer,
    ) -> None:
        """``snapshot`` is the one that the state machine was loaded from, if any."""
        self._core = context.core
        self._machine = context.machine
        self._peers = peers
        self._waiters = waiters
        self._barrier = barrier
        self._snapshotter = snapshotter
        self._installer = installer
        self._wake = context.wake.set
        self._observer = context.observer
        self._steps = context.steps
        self._latency = context.latency
        self._metrics = context.metrics
        self._emit = context.emit
        self._member_id = context.core.status().node_id
        self._now = asyncio.get_running_loop().time
        self._applying: Sliced[Applied] | None = None  # the remaining slices of the backlog's first entry
        self.backlog: deque[Entry] = deque()
        """The entries that are committed, but not applied yet."""
        self.applied = snapshot or Snapshot(0, 0, Configuration(()))
        """Index and term of the last applied entry, and the configuration at that point."""

    def submit(self, committed: Iterable[Entry]) -> None:
        """Queue committed entries for ``apply_backlog``."""
        self.backlog += committed

    @property
    def pause_seconds(self) -> float:
        """The seconds to wait before the next slice."""
        return 0 if self._applying is None else self.slice_pause

    def apply_backlog(self) -> None:
        """Apply committed entries in order, until none is left or ``slice_seconds`` have passed.

        Raises MemberRemoved when this member's removal is applied.
        """
        begin, precise_begin = self._now(), self._metrics.now()
        applied: list[Entry] = []
        out_of_time = False
        while self.backlog and not out_of_time:
            entry = self.backlog[0]
            self._steps.applying(entry)
            self._apply(entry)
            if self._applying is None:
                self._steps.applied(entry)
                applied.append(self.backlog.popleft())
            out_of_time = self._now() - begin > self.slice_seconds
        if applied:
            self._set_applied(Snapshot(applied[-1].index, applied[-1].term, self.applied.configuration))
            self._snapshotter.applied(applied)
        if applied or out_of_time:
            self._record_slice(self._metrics.now() - precise_begin, out_of_time=out_of_time)

    def _record_slice(self, seconds: float, *, out_of_time: bool) -> None:
        self._metrics.applies.observe(seconds)
        if out_of_time:
            self._latency.took("apply", seconds)
            if seconds > SLOW_APPLY_SECONDS:
                self._metrics.slow_applies += 1

    def _apply(self, entry: Entry) -> None:
        """Apply an entry and wake its waiter. A large command takes several calls, one per slice."""
        waiters, machine = self._waiters, self._machine
        match entry.kind:
            case EntryKind.COMMAND if self._applying is not None:
                self._apply_slice(self._applying)
            case EntryKind.COMMAND:
                command = waiters.command_of(entry.data) or decode_command(entry.data)
                if machine.is_large(command.request, self.slice_keys):
                    work = machine.apply_in_slices(
                        entry.index, command, entry.term, waiters.awaits, self.slice_keys
                    )
                    self._applying = freezing(work)
                else:
                    waiters.resolve(machine.apply_command(entry.index, command, entry.term, waiters.awaits))
            case EntryKind.CONFIGURATION:
                configuration, context = decode_configuration(entry.data)
                result = machine.apply_configuration(entry.index, context)
                self.applied = self.applied._replace(configuration=configuration)
                if result is not None:
                    waiters.resolve(result)
                self._stop_if_removed()
            case EntryKind.NOOP:
                pass
            case _:
                raise AssertionError(f"entry {entry.index} is of unknown kind {entry.kind}")

    def _apply_slice(self, applying: Sliced[Applied]) -> None:
        try:
            next(applying)
        except StopIteration as end:
            self._applying = None
            self._waiters.resolve(end.value)

    def install_snapshot(self, write: Write) -> None:
        """Replace the state by the leader's snapshot. It is committed, so reads may use it immediately."""
        assert write.snapshot is not None
        self.backlog.clear()  # the snapshot includes these entries
        self._applying = None  # its partial changes stay hidden in the replaced state
        installed = self._installer.install(write)
        self._steps.installed(write.snapshot)
        self._peers.addresses.learn(self._machine.membership.members())
        self._peers.connect()
        self._set_applied(write.snapshot)
        self._wake()  # releasing reads may have started the next ReadIndex round
        self._emit(installed)
        self._observer.on_snapshot_installed()
        self._stop_if_removed()

    def _set_applied(self, applied: Snapshot) -> None:
        self.applied = applied
        self._core.applied(applied.index)
        self._barrier.release(applied.index)
        self._observer.on_applied(applied)

    def _stop_if_removed(self) -> None:
        """Stop once this member's removal is applied: it will receive no more entries (thesis §4.2.2)."""
        if self._member_id in self.applied.configuration.removed:
            raise MemberRemoved(f"member {self._member_id:x} was removed from the cluster")


class Turn:
    """The time for which the Ready loop has run without looking at its inbox."""

    def __init__(self, applier: Applier, latency: LoopLatency) -> None:
        self._applier = applier
        self._latency = latency
        self._now = asyncio.get_running_loop().time
        self._began_at = 0.0
        self._checked_at = 0.0

    def begin(self) -> None:
        """Start a turn."""
        self._began_at = self._checked_at = self._now()

    def is_over(self) -> bool:
        """Return whether the loop has to let other tasks run. Call this after applying."""
        self._checked_at = self._now()
        return self._checked_at - self._began_at > self._applier.slice_seconds

    async def wait_for_next(self) -> None:
        """Let other tasks run, and start the next turn."""
        await asyncio.sleep(self._applier.pause_seconds)
        self.begin()

    def end(self) -> None:
        """Report how long the loop has run since it last applied entries, which has its own metric."""
        self._latency.took("ready loop", self._now() - self._checked_at)

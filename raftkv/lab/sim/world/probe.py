"""The lab's access to a running member. No other module of the simulator touches the store's private names.

They are spelled as attributes here, never as strings, so mypy reports a rename in the server. For a real
event, add a hook to ``raftkv.server.node.observer`` instead.
"""

# ruff: noqa: SLF001
# mypy: disable-error-code="method-assign"

from asyncio import Future
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from raftkv.lab.sim.world.events import subscribe
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import Entry, Snapshot
from raftkv.server.node.observer import StepObserver
from raftkv.server.storage.delta import LogState
from raftkv.server.storage.segments import Segment

Hook = Callable[..., Any]
"""Replaces a method. It is called with the original method, followed by the arguments."""


class Probe(StepObserver):
    """One incarnation of a member. ``index`` is the last entry that it was seen to apply or install."""

    def __init__(self, world: World, member: Member) -> None:
        running = member.running
        assert running is not None and running.node is not None, f"{member.name} has not started"
        assert running.connection is not None, f"{member.name} has no connection"
        self.world, self.member, self.incarnation = world, member, running.incarnation
        node = running.node
        self.node, self.connection = node, running.connection
        self.core, self.waiters, self.barrier = node._core, node._waiters, node._barrier
        self.store, self.transfer = node._snapshot_store, node._transfer
        self.loop_wake, self.writer_wake = node._wake, node._writer._wake
        self.index = running.restored.index if running.restored is not None else 0
        subscribe(node.steps, self)

    def applied(self, entry: Entry) -> None:
        self.index = entry.index

    def installed(self, snapshot: Snapshot) -> None:
        self.index = snapshot.index

    def local_time(self) -> float:
        """Return the member's own clock in seconds."""
        return self.incarnation.to_local_time(self.world.loop.now)

    # ---------------------------------------------------------------- state

    @property
    def wal_state(self) -> LogState:
        """The state that the WAL has made durable."""
        return self.node.wal._state

    @property
    def wal_segments(self) -> list[Segment]:
        """The WAL's segments, oldest first. The last one is being written."""
        return self.node.wal._segments

    @property
    def peer_urls(self) -> Mapping[int, Sequence[str]]:
        """The peer URLs that the node has given to the transport."""
        return self.node._peers.urls

    @property
    def is_stopping(self) -> bool:
        """Whether a shutdown has begun, or the node's tasks have ended."""
        running = self.member.running
        return running is None or running.is_stopping or self.node._stopping

    @property
    def is_saving(self) -> bool:
        """Whether the WAL is writing a batch."""
        return self.node.wal._saving

    @property
    def has_queued_writes(self) -> bool:
        """Whether the writer has work."""
        return bool(self.node._writer._queue)

    @property
    def is_clean_up_due(self) -> bool:
        """Whether the snapshotter is going to delete the files that are no longer needed."""
        return self.node.snapshotter._clean_up_due

    @property
    def half_applied(self) -> Entry | None:
        """The entry of which some slices are applied, and others are not."""
        applier = self.node.applier
        return applier.backlog[0] if applier._applying is not None and applier.backlog else None

    @property
    def has_reads_at_barrier(self) -> bool:
        """Whether reads wait for a ReadIndex round."""
        return bool(self.barrier._in_flight)

    @property
    def has_expired_leases(self) -> bool:
        """Whether the lessor has decided to expire a lease that still exists."""
        return bool(self.node.lessor._expired)

    def work_of_loop(self) -> str:
        """Name the work that is waiting for the node's Ready loop, or return "" if there is none.

        Work inside the Raft core is not considered. ``barrier`` holds the reads that wait for ReadIndex.
        """
        node, inbox, barrier = self.node, self.node.inbox, self.barrier
        if inbox._messages or inbox._peer_events or inbox._has_new_stream:
            return "input from a peer"
        if node.applier.backlog or node.installer._fetched is not None:  # entries to apply, or a snapshot
            return "committed state"
        if barrier._queued and not barrier._in_flight:  # reads wait, but no round has been started for them
            return "a read"
        read_index = barrier._in_flight[0].index if barrier._in_flight else 0  # 0 until it is confirmed
        if 0 < read_index <= self.index and not barrier._must_wait():
            return "a confirmed read"
        return "" if node.known_leader.is_current else "a change of leader"

    def leaked_bytes(self) -> str:
        """Describe bytes that count against a limit although nothing is waiting, or return ""."""
        if self.node._writer.waiting_bytes and not self.has_queued_writes:
            return f"{self.node._writer.waiting_bytes} bytes of writes"
        if self.waiters.waiting_bytes and not self.waiters:
            return f"{self.waiters.waiting_bytes} bytes of proposals"
        return ""

    def waits(self) -> list[Future[Any]]:
        """Return the futures of all requests that are waiting for something."""
        waits = [waiter.future for waiter in self.waiters] + self.node.snapshotter._requests
        waits += [future for _, future in self.barrier._waiting()]
        return waits + [future for futures in self.node.lessor._revocations.values() for future in futures]

    # ---------------------------------------------------------------- interception

    def around_append(self, hook: Hook) -> None:
        """Intercept the WAL's write of a batch."""
        self.node.wal._append = partial(hook, self.node.wal._append)

    def around_apply_slice(self, hook: Hook) -> None:
        """Intercept a slice of a large command."""
        self.node.applier._apply_slice = partial(hook, self.node.applier._apply_slice)

    def around_wait_for_space(self, hook: Hook) -> None:
        """Intercept the writer's wait on a full disk."""
        self.node._writer._wait_for_space = partial(hook, self.node._writer._wait_for_space)

    def around_read_index(self, hook: Hook) -> None:
        """Intercept the start of a ReadIndex round."""
        self.barrier._request_index = partial(hook, self.barrier._request_index)

    def around_snapshotter_wait(self, hook: Hook) -> None:
        """Intercept the wait of the idle snapshotter."""
        self.node.snapshotter._wait = partial(hook, self.node.snapshotter._wait)

    def around_dump(self, hook: Hook) -> None:
        """Intercept the writing of a snapshot's blocks."""
        self.node.snapshotter._write = partial(hook, self.node.snapshotter._write)

    def around_compaction_slice(self, hook: Hook) -> None:
        """Intercept a slice of freeing compacted revisions."""
        self.node.compactor._remove_some = partial(hook, self.node.compactor._remove_some)

    def around_checkpoint_clearing(self, hook: Hook) -> None:
        """Intercept the proposal with which a leader clears a lease's checkpoint before a renewal."""
        self.node.lessor._propose_and_wait = partial(hook, self.node.lessor._propose_and_wait)

    def around_corruption_alarm(self, hook: Hook) -> None:
        """Intercept the proposal of a CORRUPT alarm."""
        self.node.corruption_check._propose = partial(hook, self.node.corruption_check._propose)

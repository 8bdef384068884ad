"""The Ready loop: the one place where the decisions of the consensus core become effects.

The core does no I/O. It is given messages, proposals and ticks, and returns a ``Ready`` that says what to do.
``raftkv.raft.contract`` states the host's duty in four lines, which ``run`` and ``_handle_ready`` carry out::

    while (ready := core.ready()) is not None:
        send(ready.messages)
        store(ready.write)            # later: core.persisted(write.number); send(write.after)
        apply(ready.committed)        # then:  core.applied(last index)

Everything else only feeds the loop and wakes it: the transport fills the inbox, clients submit proposals, the
clock ticks, and the writer reports what is durable. The loop never waits for the disk or the network. The
core needs no lock, because all of this runs on one thread and no method of the core awaits.
"""

import asyncio
from collections import deque
from typing import Protocol

from raftkv.errors import MemberRemoved
from raftkv.raft import (
    NO_NODE,
    Configuration,
    Consensus,
    Entry,
    EntryKind,
    Message,
    PeerEvent,
    Ready,
    Role,
    Snapshot,
    Write,
    decode_configuration,
)
from raftkv.raft.messages import ForwardProposals, InstallSnapshot
from raftkv.server.config import Config
from raftkv.server.node.observer import StepObserver
from raftkv.server.node.outbound import Outbound
from raftkv.server.node.peers import Peers
from raftkv.server.node.proposals import Proposals, Waiters
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.snapshots.installer import Installer
from raftkv.server.node.snapshots.restore import Restored
from raftkv.server.node.snapshots.snapshotter import Snapshotter
from raftkv.server.node.writer import Writer
from raftkv.server.runtime.gc import freezing
from raftkv.server.runtime.metrics import LoopLatency, Metrics
from raftkv.server.state.commands import decode_command
from raftkv.server.state.machine import Applied
from raftkv.server.state.mvcc.slicing import SLICE_KEYS, Sliced
from raftkv.trace import Emit

SLICE_SECONDS = 0.004
"""Seconds of applying after which the loop yields, so that a backlog does not block other work."""

SLOW_APPLY_SECONDS = 0.1
"""Seconds beyond which a slice of applying is counted as slow in the metrics, as in etcd."""


class Observer(Protocol):
    """Receives the loop's events for the parts of a node that are outside it; ``Node`` implements this."""

    def on_applied(self, applied: Snapshot) -> None:
        """Handle the progress of the state machine up to ``applied.index``."""

    def on_leader_change(self, leader: int, term: int) -> None:
        """Handle a change of leader or term. ``leader`` may be ``NO_NODE``."""

    def on_peer_connected(self) -> None:
        """Handle a new stream to or from a peer."""

    def on_tick(self) -> None:
        """Advance the timers by one heartbeat interval."""


class ReadyLoop:
    """Feeds one consensus core and carries out its Readys. Setting ``wake`` starts an iteration."""

    slice_seconds = SLICE_SECONDS
    slice_keys = SLICE_KEYS
    slice_pause = 0.0
    """Slice limits, and the seconds between two slices of a large command. The simulator changes them."""

    def __init__(
        self,
        config: Config,
        core: Consensus,
        restored: Restored,
        *,
        wake: asyncio.Event,
        peers: Peers,
        outbound: Outbound,
        writer: Writer,
        proposals: Proposals,
        waiters: Waiters,
        barrier: ReadBarrier,
        snapshotter: Snapshotter,
        installer: Installer,
        observer: Observer,
        steps: StepObserver,
        latency: LoopLatency,
        metrics: Metrics,
        emit: Emit,
    ) -> None:
        self._config, self._core, self._machine = config, core, restored.machine
        self._peers, self._outbound, self._writer = peers, outbound, writer
        self._proposals, self._waiters, self._barrier = proposals, waiters, barrier
        self._snapshotter, self._installer = snapshotter, installer
        self._wake, self._observer, self._steps = wake, observer, steps
        self._latency, self._metrics, self._emit = latency, metrics, emit
        self._member_id = core.status().node_id
        self._now = asyncio.get_running_loop().time
        self._ticked_at = self._now()
        self._inbox: list[Message] = []
        self._peer_events: list[tuple[int, PeerEvent]] = []
        self._has_new_stream = False
        self._committed: deque[Entry] = deque()  # not applied yet
        self._applying: Sliced[Applied] | None = None  # the remaining slices of the first of them
        self.applied = restored.snapshot or Snapshot(0, 0, Configuration(()))
        """Index and term of the last applied entry, and the configuration at that point."""
        self.leader, self.term = NO_NODE, core.status().term

    # ---------------------------------------------------------------- the loop

    async def run(self) -> None:
        """Run the loop until cancelled. Raises MemberRemoved when this member's removal is applied."""
        while True:
            await self._wake.wait()
            if self._proposals.unbatched:
                await self._proposals.wait_for_batch()
            self._wake.clear()
            begin = drained_at = self._now()
            self._drain_inbox()
            while (ready := self._next_ready()) is not None or self._committed:
                if ready is not None:
                    await self._handle_ready(ready)
                    if not self._committed and not ready.reads:
                        break  # sending and storing do not produce another Ready
                self._apply_committed()
                begin = self._now()  # applying has its own metric
                if begin - drained_at > self.slice_seconds:
                    # With a long backlog to apply, a member must still send heartbeats, vote and acknowledge.
                    self._check_leader_change()
                    await asyncio.sleep(0 if self._applying is None else self.slice_pause)
                    begin = drained_at = self._now()
                    self._drain_inbox()
            self._check_leader_change()
            self._latency.took("ready loop", self._now() - begin)

    async def _handle_ready(self, ready: Ready) -> None:
        """Send a Ready's messages, queue its Write and its committed entries, and pass on its reads."""
        write = ready.write
        if write is not None:
            self._peers.addresses.learn_from(write.entries)  # first: a message may go to a new member
        if ready.configuration is not None:
            self._peers.configuration_changed()
        if ready.messages:
            self._outbound.send(ready.messages)
        if write is not None and write.snapshot is not None:
            self._install_snapshot(write)
        elif write is not None:
            self._writer.submit(write)
        self._installer.discard_unused()
        if ready.committed:
            if write is not None and write.entries and self._core.leader != self._member_id:
                await asyncio.sleep(0)  # start the fsync before applying: the leader is waiting for it
            self._committed += ready.committed
        for state in ready.reads:
            self._barrier.set_read_index(state, self.applied.index)

    def _check_leader_change(self) -> None:
        """Under a new leader, resubmit the proposals and reads that the previous one may have lost."""
        leader, term = self._core.leader, self._core.current_term
        if leader == self.leader and term == self.term:
            return
        self._metrics.leader_changes += leader not in (NO_NODE, self.leader)
        self.leader, self.term = leader, term
        self._steps.leader_changed(leader, term)
        self._observer.on_leader_change(leader, term)
        if leader != NO_NODE:
            self._proposals.resubmit_all()
            self._barrier.retry_round()
            self._wake.set()

    # ---------------------------------------------------------------- the inbox

    def receive(self, message: Message) -> None:
        """Queue a message from a peer."""
        self._inbox.append(message)
        self._wake.set()

    def peer_event(self, peer: int, event: PeerEvent) -> None:
        """Queue a hint from the transport about a peer."""
        self._peer_events.append((peer, event))
        self._wake.set()

    def stream_opened(self, peer: int, *, restarted: bool) -> None:
        """Handle a new stream from a peer. If it has restarted, drop the messages that it sent before."""
        if restarted:
            self._inbox = [message for message in self._inbox if message.source != peer]
        self._has_new_stream = True
        self._wake.set()

    def _drain_inbox(self) -> None:
        """Pass everything that has arrived since the last iteration to the core."""
        if self._has_new_stream:
            self._has_new_stream = False
            self._peers.gate.report_restarts()
            self._observer.on_peer_connected()
        inbox, self._inbox = self._inbox, []
        for message in inbox:
            if not self._peers.admits(message):
                continue
            self._steps.received(message)
            self._outbound.received(message)
            if isinstance(message, ForwardProposals):
                self._core.step(self._peers.filter_proposals(message, drop_all=self._writer.is_backlogged))
            elif isinstance(message, InstallSnapshot):
                self._installer.offer(message)
            else:
                self._core.step(message)
        if self._peer_events:
            self._drain_peer_events()
        self._barrier.start_round()
        self._installer.step_fetched()  # last, so that the next Write shows whether the core accepted it

    def _drain_peer_events(self) -> None:
        events, self._peer_events = self._peer_events, []
        for peer, event in events:
            self._core.report(peer, event)
            if event is PeerEvent.CONNECTED:
                # The peer may have restarted and forgotten a snapshot that it was offered.
                self._core.report(peer, PeerEvent.SNAPSHOT_FAILED)
                self._observer.on_peer_connected()
            if peer == self.leader and event is not PeerEvent.SNAPSHOT_FAILED:
                self._proposals.resubmit_all()  # forwarded proposals may have been lost with the connection

    # ---------------------------------------------------------------- applying

    def _apply_committed(self) -> None:
        """Apply committed entries in order, until none is left or ``slice_seconds`` have passed."""
        begin, precise_begin = self._now(), self._metrics.now()
        applied: list[Entry] = []
        out_of_time = False
        while self._committed and not out_of_time:
            self._steps.applying(self._committed[0])
            self._apply(self._committed[0])
            if self._applying is None:
                self._steps.applied(self._committed[0])
                applied.append(self._committed.popleft())
            out_of_time = self._now() - begin > self.slice_seconds
        if applied:
            self._set_applied(Snapshot(applied[-1].index, applied[-1].term, self.applied.configuration))
            self._snapshotter.applied(applied)
        elif not out_of_time:
            return
        seconds = self._metrics.now() - precise_begin
        self._metrics.applies.observe(seconds)
        if out_of_time:
            self._latency.took("apply", seconds)
            self._metrics.slow_applies += seconds > SLOW_APPLY_SECONDS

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

    def _install_snapshot(self, write: Write) -> None:
        """Replace the state by the leader's snapshot. It is committed, so reads may use it immediately."""
        assert write.snapshot is not None
        self._committed.clear()  # the snapshot includes these entries
        self._applying = None  # its partial changes stay hidden in the replaced state
        installed = self._installer.install(write)
        self._steps.installed(write.snapshot)
        self._peers.addresses.learn(self._machine.membership.members())
        self._peers.connect()
        self._set_applied(write.snapshot)
        self._wake.set()  # releasing reads may have started the next ReadIndex round
        self._proposals.resubmit_all()  # those that the snapshot includes are recognized as duplicates
        self._emit(installed)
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

    # ---------------------------------------------------------------- the clock

    async def run_clock(self) -> None:
        """Tick once per heartbeat interval. Ticks that are missed during a stall are not replayed."""
        interval = self._config.heartbeat_interval / 1000
        due = self._now() + interval
        while True:
            await asyncio.sleep(max(0.0, due - self._now()))
            late = self._now() - due
            is_leader = self.leader == self._member_id
            self._latency.took("loop", late)
            self._metrics.late_heartbeats += late > interval and is_leader
            due = self._now() + interval - min(late, interval)
            self._steps.ticking()
            self._tick()
            self._observer.on_tick()
            self._steps.ticked()
            if self.leader == self._core.leader != NO_NODE and self.term == self._core.current_term:
                self._proposals.resubmit_stale(is_leader=is_leader)
            self._wake.set()

    def _tick(self) -> None:
        """Tick once, with the number of intervals that really passed: a lease must not outlive a stall."""
        interval = self._config.heartbeat_interval / 1000
        passed = int((self._now() - self._ticked_at) / interval)
        self._ticked_at += passed * interval
        self._core.tick(passed)

    def _next_ready(self) -> Ready | None:
        """Return the core's next Ready. With lease reads (thesis §6.4.1), deliver an overdue tick first.

        The Ready's reads started before this check of the clock, so a later pause cannot make them stale.
        """
        if self._config.lease_reads:
            overdue = (self._now() - self._ticked_at) * 1000 >= self._config.heartbeat_interval
            if overdue and self._core.status().role is Role.LEADER:
                self._tick()
        return self._core.ready()

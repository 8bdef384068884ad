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
from dataclasses import dataclass

from raftkv.raft import Consensus, Ready, Write
from raftkv.server.node.applier import Applier, Turn
from raftkv.server.node.clock import Clock
from raftkv.server.node.inbox import Inbox
from raftkv.server.node.known_leader import KnownLeader
from raftkv.server.node.outbound import Outbound
from raftkv.server.node.peers import Peers
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.snapshots.installer import Installer
from raftkv.server.node.writer import Writer


@dataclass(slots=True, kw_only=True)
class ReadyLoop:
    """Feeds one consensus core and carries out its Readys."""

    member_id: int
    core: Consensus

    # What feeds the core.
    inbox: Inbox
    clock: Clock

    # What carries out a Ready.
    outbound: Outbound
    writer: Writer
    applier: Applier
    barrier: ReadBarrier

    # What has to follow the core's changes.
    leader: KnownLeader
    peers: Peers
    installer: Installer

    turn: Turn

    async def run(self) -> None:
        """Run the loop until cancelled. Raises MemberRemoved when this member's removal is applied."""
        while True:
            await self.inbox.wait()
            self.turn.begin()
            self.inbox.drain()
            while (ready := self._next_ready()) is not None or self.applier.backlog:
                if ready is not None:
                    await self._handle_ready(ready)
                    if not self.applier.backlog and not ready.reads:
                        break  # sending and storing do not produce another Ready
                self.applier.apply_backlog()
                if self.turn.is_over():
                    await self._let_others_run()
            self.leader.update()
            self.turn.end()

    async def _handle_ready(self, ready: Ready) -> None:
        """Send a Ready's messages, queue its Write and its committed entries, and pass on its reads."""
        self._update_peers(ready)  # first: a message may go to a new member
        if ready.messages:
            self.outbound.send(ready.messages)
        if ready.write is not None:
            self._store(ready.write)
        self.installer.discard_unused()
        if ready.committed:
            if self._leader_waits_for(ready.write):
                await asyncio.sleep(0)  # let the writer start its fsync before applying
            self.applier.submit(ready.committed)
        for state in ready.reads:
            self.barrier.set_read_index(state, self.applier.applied.index)

    def _next_ready(self) -> Ready | None:
        self.clock.catch_up()
        return self.core.ready()

    def _update_peers(self, ready: Ready) -> None:
        if ready.write is not None:
            self.peers.addresses.learn_from(ready.write.entries)
        if ready.configuration is not None:
            self.peers.configuration_changed()

    def _store(self, write: Write) -> None:
        if write.snapshot is None:
            self.writer.submit(write)
        else:
            self.applier.install_snapshot(write)

    def _leader_waits_for(self, write: Write | None) -> bool:
        """Return whether a Write has entries that this member must acknowledge to another, its leader."""
        has_entries = write is not None and bool(write.entries)
        return has_entries and self.core.leader != self.member_id

    async def _let_others_run(self) -> None:
        """Interrupt a long backlog: the member must still send heartbeats, vote and acknowledge."""
        self.leader.update()
        await self.turn.wait_for_next()
        self.inbox.drain()

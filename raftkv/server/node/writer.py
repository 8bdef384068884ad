"""Group commit: all Writes that are submitted during one fsync share the next one.

The Ready loop calls ``Writer.submit`` and goes on; a separate task appends the queued Writes to the WAL.
Safety rests on the order in ``_write_next``: only when a Write and all earlier ones are durable are the
messages in ``Write.after`` sent and the core's ``persisted`` called. A failed write or fsync stops the node,
so nothing is acknowledged that might not be on disk.

The second half of this file handles a full disk and can be skipped at first reading. While entries wait for
space, the member must still take part in elections. Its newest term and vote are therefore written ahead of
the entries, into space reserved for them, and all messages are sent that depend on nothing else.
Acknowledgements of entries and snapshots keep waiting.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from raftkv.errors import NoSpace
from raftkv.raft import Message, Write
from raftkv.raft.messages import AppendEntriesReply
from raftkv.server.node.bell import Bell
from raftkv.server.runtime.metrics import Metrics
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.server.storage.wal import Wal

RETRY_SECONDS = 0.5
"""Seconds between two attempts to write to a full disk."""


class _Save(NamedTuple):
    """A queued Write, with the file of its snapshot if it installs one."""

    write: Write
    ref: SnapshotRef | None
    size: int
    """Total bytes of the entries' data."""


class _Mark(NamedTuple):
    """A queued request to register snapshots in the WAL; ``done`` resolves when that is durable."""

    kept: Sequence[SnapshotRef]
    done: asyncio.Future[None]


class Writer:
    """Appends Writes to the WAL in order, with as few fsyncs as possible."""

    def __init__(
        self,
        wal: Wal,
        send: Callable[[Sequence[Message]], None],
        persisted: Callable[[int], None],
        metrics: Metrics | None = None,
    ) -> None:
        """``send`` and ``persisted`` are called once a Write is durable; ``tally`` records the latency."""
        self._wal = wal
        self._metrics = metrics
        self._send = send
        self._persisted = persisted
        self._queue: list[_Save | _Mark] = []
        self.waiting_bytes = 0
        """Bytes of entry data that were submitted and are not durable yet."""
        self._wake = Bell()
        self._writing_since: float | None = None

    @property
    def writing_for(self) -> float:
        """Seconds for which the current WAL write has been in flight; 0 if there is none."""
        since = self._writing_since
        return 0.0 if since is None else asyncio.get_running_loop().time() - since

    def submit(self, write: Write, ref: SnapshotRef | None = None) -> None:
        """Queue a Write and return immediately. ``ref`` is the file of its snapshot, already durable."""
        assert (ref and ref.snapshot) == write.snapshot, f"{ref} for {write.snapshot}"
        size = sum([len(entry.data) for entry in write.entries])
        self._queue.append(_Save(write, ref, size))
        self.waiting_bytes += size
        self._wake.ring()

    async def mark(self, kept: Sequence[SnapshotRef]) -> None:
        """Record in the WAL that exactly the snapshots ``kept`` are valid; return once that is durable.

        The record follows all Writes submitted earlier.
        """
        done = asyncio.get_running_loop().create_future()
        self._queue.append(_Mark(kept, done))
        self._wake.ring()
        await done

    async def run(self) -> None:
        """Write batches until cancelled. Raises StorageError if the disk fails."""
        clock = asyncio.get_running_loop().time
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._queue:
                self._writing_since = clock()
                try:
                    await self._save_next()
                except NoSpace:
                    self._writing_since = None
                    await self._wait_for_room()
            self._writing_since = None

    async def _save_next(self) -> None:
        """Make the batch at the head of the queue durable, then acknowledge it.

        Raises NoSpace, in which case the batch stays queued and nothing was acknowledged.
        """
        head = self._queue[0]
        if isinstance(head, _Mark):
            await self._mark(head)
            return
        batch: list[_Save] = []
        for step in self._queue:
            if isinstance(step, _Mark):
                break
            batch.append(step)
        refs = [step.ref for step in batch if step.ref is not None]
        await self._save([step.write for step in batch], refs)
        del self._queue[: len(batch)]
        for step in batch:
            self.waiting_bytes -= step.size
            if step.write.after:
                self._send(step.write.after)
        self._persisted(batch[-1].write.number)

    async def _save(self, writes: Sequence[Write], refs: Sequence[SnapshotRef]) -> None:
        if self._metrics is None:
            await self._wal.save(writes, refs)
            return
        begin, batches = self._metrics.now(), self._wal.counters.batches
        await self._wal.save(writes, refs)
        if self._wal.counters.batches != batches:
            self._metrics.saves.observe(self._metrics.now() - begin)

    async def _mark(self, mark: _Mark) -> None:
        await self._wal.register_snapshots(mark.kept)
        self._queue.remove(mark)
        if not mark.done.done():
            mark.done.set_result(None)

    async def _wait_for_room(self) -> None:
        """Wait ``RETRY_SECONDS``, and meanwhile handle the writes that fit into the reserved space."""
        deadline = asyncio.get_running_loop().time() + RETRY_SECONDS
        while True:
            await self._go_ahead()
            try:
                async with asyncio.timeout_at(deadline):
                    await self._wake.wait()
            except TimeoutError:
                return
            self._wake.clear()

    async def _go_ahead(self) -> None:
        """Write snapshot records, term and vote ahead of the entries; send messages that need no more."""
        with suppress(NoSpace):  # a vote is smaller than a snapshot record and may still fit
            for mark in self._marks_ahead():
                await self._mark(mark)
        waiting = list(self._queue)
        try:
            states = [step.write.hard_state for step in waiting if isinstance(step, _Save)]
            newest = next((state for state in reversed(states) if state is not None), self._wal.hard_state)
            await self._wal.save_vote(newest.term, newest.vote)
        except NoSpace:
            return  # the reserved space is used up too
        for position, step in enumerate(waiting):
            if isinstance(step, _Save):
                after = step.write.after
                self._send([message for message in after if not _asserts_log(message)])
                held = tuple(message for message in after if _asserts_log(message))
                self._queue[position] = step._replace(write=step.write._replace(after=held))
        self._fold()

    def _fold(self) -> None:
        """Merge Writes that do not change the log: each heartbeat adds one, and the wait may be long."""
        folded: list[_Save | _Mark] = []
        for step in self._queue:
            before = folded[-1] if folded else None
            if isinstance(step, _Save) and isinstance(before, _Save) and not _changes_log(step.write):
                folded[-1] = before._replace(write=_joined(before.write, step.write))
            else:
                folded.append(step)
        self._queue[:] = folded

    def _marks_ahead(self) -> list[_Mark]:
        """Return the registrations that may overtake the queued Writes: those before a snapshot install."""
        marks: list[_Mark] = []
        for step in self._queue:
            if isinstance(step, _Mark):
                marks.append(step)
            elif step.write.snapshot is not None:
                break
        return marks


def _changes_log(write: Write) -> bool:
    """Return whether a Write holds more than term, vote, commit index and messages."""
    return bool(write.entries or write.truncate_from or write.snapshot is not None)


def _joined(write: Write, later: Write) -> Write:
    """Merge a ``later`` Write that does not change the log into ``write``, without duplicate messages."""
    return write._replace(
        number=later.number,
        hard_state=later.hard_state or write.hard_state,
        after=tuple(dict.fromkeys((*write.after, *later.after))),
    )


def _asserts_log(message: Message) -> bool:
    """Return whether a message asserts that entries or a snapshot are durable (thesis §3.8, §10.2.1)."""
    return isinstance(message, AppendEntriesReply) and message.success

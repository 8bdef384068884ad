"""Group commit: all Writes that are submitted during one fsync share the next one.

The Ready loop calls ``Writer.submit`` and goes on; a separate task appends the queued Writes to the WAL.
Safety rests on the order in ``_write_next``: only when a Write and all earlier ones are durable is the
core's ``persisted`` called, and then ``Write.after`` sent. A failed write or fsync stops the node, so
nothing is acknowledged that might not be on disk.

The last section of this file handles a full disk and can be skipped at first reading. While entries wait for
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
from raftkv.server.runtime.metrics import Metrics
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.server.storage.wal import Wal

RETRY_SECONDS = 0.5
"""Seconds between two attempts to write to a full disk."""

MAX_UNWRITTEN_BYTES = 128 * 1024 * 1024
"""Bytes of entries that may wait for space on a full disk; beyond this, forwarded proposals are dropped."""


class _QueuedWrite(NamedTuple):
    """A queued Write, with the file of its snapshot if it installs one."""

    write: Write
    ref: SnapshotRef | None
    size: int
    """Total bytes of the entries' data."""


class _QueuedRegistration(NamedTuple):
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
        """``send`` and ``persisted`` are called once a Write is durable; ``metrics`` records the latency."""
        self._wal = wal
        self._metrics = metrics
        self._send = send
        self._persisted = persisted
        self._queue: list[_QueuedWrite | _QueuedRegistration] = []
        self.waiting_bytes = 0
        """Bytes of entry data that were submitted and are not durable yet."""
        self._wake = asyncio.Event()
        self._writing_since: float | None = None

    @property
    def writing_for(self) -> float:
        """Seconds for which the current WAL write has been in flight; 0 if there is none."""
        since = self._writing_since
        return 0.0 if since is None else asyncio.get_running_loop().time() - since

    @property
    def is_backlogged(self) -> bool:
        """Whether the disk is full and too much data is waiting for it.

        The other members commit entries without this disk, so nothing else bounds the queue of a leader.
        """
        return not self._wal.has_space and self.waiting_bytes > MAX_UNWRITTEN_BYTES

    def submit(self, write: Write, ref: SnapshotRef | None = None) -> None:
        """Queue a Write and return immediately. ``ref`` is the file of its snapshot, already durable."""
        assert (ref and ref.snapshot) == write.snapshot, f"{ref} for {write.snapshot}"
        size = sum([len(entry.data) for entry in write.entries])
        self._queue.append(_QueuedWrite(write, ref, size))
        self.waiting_bytes += size
        self._wake.set()

    async def register_snapshots(self, kept: Sequence[SnapshotRef]) -> None:
        """Record in the WAL that exactly the snapshots ``kept`` are valid; return once that is durable.

        The record follows all Writes submitted earlier.
        """
        done = asyncio.get_running_loop().create_future()
        self._queue.append(_QueuedRegistration(kept, done))
        self._wake.set()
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
                    await self._write_next()
                except NoSpace:
                    self._writing_since = None
                    await self._wait_for_space()
            self._writing_since = None

    async def _write_next(self) -> None:
        """Make the batch at the head of the queue durable, then acknowledge it.

        Raises NoSpace, in which case the batch stays queued and nothing was acknowledged.
        """
        head = self._queue[0]
        if isinstance(head, _QueuedRegistration):
            await self._register(head)
            return
        batch: list[_QueuedWrite] = []
        for item in self._queue:
            if isinstance(item, _QueuedRegistration):
                break
            batch.append(item)
        refs = [item.ref for item in batch if item.ref is not None]
        await self._save([item.write for item in batch], refs)
        del self._queue[: len(batch)]
        self._persisted(batch[-1].write.number)
        for item in batch:
            self.waiting_bytes -= item.size
            if item.write.after:
                self._send(item.write.after)

    async def _save(self, writes: Sequence[Write], refs: Sequence[SnapshotRef]) -> None:
        if self._metrics is None:
            await self._wal.save(writes, refs)
            return
        begin, batches = self._metrics.now(), self._wal.counters.batches
        await self._wal.save(writes, refs)
        if self._wal.counters.batches != batches:
            self._metrics.saves.observe(self._metrics.now() - begin)

    async def _register(self, registration: _QueuedRegistration) -> None:
        await self._wal.register_snapshots(registration.kept)
        self._queue.remove(registration)
        if not registration.done.done():
            registration.done.set_result(None)

    # ---------------------------------------------------------------- a full disk

    async def _wait_for_space(self) -> None:
        """Wait ``RETRY_SECONDS``, and meanwhile handle the writes that fit into the reserved space."""
        deadline = asyncio.get_running_loop().time() + RETRY_SECONDS
        while True:
            await self._write_ahead()
            try:
                async with asyncio.timeout_at(deadline):
                    await self._wake.wait()
            except TimeoutError:
                return
            self._wake.clear()

    async def _write_ahead(self) -> None:
        """Write snapshot records, term and vote ahead of the entries; send messages that need no more."""
        with suppress(NoSpace):  # a vote is smaller than a snapshot record and may still fit
            for registration in self._registrations_ahead():
                await self._register(registration)
        waiting = list(self._queue)
        try:
            states = [item.write.hard_state for item in waiting if isinstance(item, _QueuedWrite)]
            newest = next((state for state in reversed(states) if state is not None), self._wal.hard_state)
            await self._wal.save_vote(newest.term, newest.vote)
        except NoSpace:
            return  # the reserved space is used up too
        for position, item in enumerate(waiting):
            if isinstance(item, _QueuedWrite):
                after = item.write.after
                self._send([message for message in after if not _acknowledges_log(message)])
                held = tuple(message for message in after if _acknowledges_log(message))
                self._queue[position] = item._replace(write=item.write._replace(after=held))
        self._coalesce()

    def _coalesce(self) -> None:
        """Merge Writes that do not change the log: each heartbeat adds one, and the wait may be long."""
        merged: list[_QueuedWrite | _QueuedRegistration] = []
        for item in self._queue:
            before = merged[-1] if merged else None
            if (
                isinstance(item, _QueuedWrite)
                and isinstance(before, _QueuedWrite)
                and not _changes_log(item.write)
            ):
                merged[-1] = before._replace(write=_merge(before.write, item.write))
            else:
                merged.append(item)
        self._queue[:] = merged

    def _registrations_ahead(self) -> list[_QueuedRegistration]:
        """Return the registrations that may overtake the queued Writes: those before a snapshot install."""
        registrations: list[_QueuedRegistration] = []
        for item in self._queue:
            if isinstance(item, _QueuedRegistration):
                registrations.append(item)
            elif item.write.snapshot is not None:
                break
        return registrations


def _changes_log(write: Write) -> bool:
    """Return whether a Write holds more than term, vote, commit index and messages."""
    return bool(write.entries or write.truncate_from or write.snapshot is not None)


def _merge(write: Write, later: Write) -> Write:
    """Merge a ``later`` Write that does not change the log into ``write``, without duplicate messages."""
    return write._replace(
        number=later.number,
        hard_state=later.hard_state or write.hard_state,
        after=tuple(dict.fromkeys((*write.after, *later.after))),
    )


def _acknowledges_log(message: Message) -> bool:
    """Return whether a message asserts that entries or a snapshot are durable (thesis §3.8, §10.2.1)."""
    return isinstance(message, AppendEntriesReply) and message.success

"""Takes a member's own snapshots and compacts its log while it keeps serving (thesis §5.1).

Safety rests on this order: make the file durable under its final name, register it in the WAL, drop entries
from the core's log, delete older snapshot files, delete WAL segments. A crash at any point leaves more data
than is needed, never less.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from typing import Final, NamedTuple

from raftkv.errors import NodeStopped, NoSpace, RaftKvError
from raftkv.raft import Entry, Part, Snapshot
from raftkv.server.etcd_format.writer import EtcdView
from raftkv.server.node.context import NodeContext
from raftkv.server.node.snapshots.retention import LogRetention
from raftkv.server.node.snapshots.store import SnapshotStore
from raftkv.server.node.writer import Writer
from raftkv.server.storage.disk import File
from raftkv.server.storage.snapshot_format import Block, SnapshotMeta, SnapshotRef
from raftkv.server.storage.snapshots import SnapshotDraft, UnpublishedSnapshot
from raftkv.trace import SnapshotDamaged as DamageFound
from raftkv.trace import SnapshotFailed, SnapshotTaken

RETRY_SECONDS: Final = 30.0
"""Seconds before a snapshot that failed for lack of disk space is retried."""

DUMP_PAUSE_RATIO: Final = 4.0
"""After a slice of a dump that took t, yield the event loop for this many times t."""

EXPORT_PAUSE_RATIO: Final = 1.0
"""The same for a backup in etcd's format, which is several times the work and has a client waiting."""

COOLDOWN_RATIO: Final = 5.0
"""After a snapshot that took t, wait this many times t, unless one is overdue or requested."""

GROWTH_RATIO: Final = 1.25
SMALL_STORE_KEYS: Final = 10_000
"""A store with ``GROWTH_RATIO`` times the keys of its snapshot is being filled, and gets no cooldown.

At the next start, replaying the put of a new key would take four times as long as loading it from a snapshot.
A snapshot with fewer than ``SMALL_STORE_KEYS`` keys counts as having that many.
"""

IDLE_SECONDS: Final = 5.0
"""Seconds without an applied entry after which the member is idle and may take a snapshot early."""

COMPACT_STEP_ENTRIES: Final = 10_000
COMPACT_PAUSE_SECONDS: Final = 0.01
"""Entries freed from the in-memory log in one step (about 2 ms), and the seconds between two steps."""

INSTALLING: Final = "snapshot"
"""The ``PeerStatus.state`` of a follower that was offered a snapshot."""


class Backup(NamedTuple):
    """A complete backup file of ``size`` bytes, private to one reader."""

    file: File
    size: int


class _Dump(NamedTuple):
    """A finished snapshot draft, and the number of keys in it."""

    draft: SnapshotDraft
    keys: int


class _Cooldown(NamedTuple):
    """The pause after a snapshot of ``keys`` keys; ``timer`` ends it."""

    keys: int
    timer: asyncio.TimerHandle


class Snapshotter:
    """Takes a snapshot of the applied state when the log has grown enough, and on request."""

    def __init__(
        self,
        context: NodeContext,
        cluster_id: int,
        *,
        store: SnapshotStore,
        writer: Writer,
        applied: Callable[[], Snapshot],
        installing: Callable[[], bool],
    ) -> None:
        """Take a snapshot about every ``snapshot_count`` entries.

        ``applied()`` describes the applied state, and ``installing()`` returns whether a snapshot from the
        leader is being fetched.
        """
        self._cluster_id = cluster_id
        self._limit = limit = context.config.snapshot_count
        self._core = context.core
        self._machine = context.machine
        self._store = store
        self._wal = context.wal
        self._writer = writer
        self._applied = applied
        self._installing = installing
        self._wake = context.wake.set
        self._latency = context.latency
        self._emit = context.emit
        newest = store.newest
        self._retention = LogRetention(limit, *((newest.snapshot.index, newest.size) if newest else (0, 0)))
        self._due = asyncio.Event()
        self._requests: list[asyncio.Future[None]] = []
        self._finished_backups: list[UnpublishedSnapshot] = []
        self._retry: asyncio.TimerHandle | None = None
        self._disk_was_full = False
        self._needs_replacement = False
        self._cooldown: _Cooldown | None = None
        self._clean_up_due = True
        self._suspicious = False
        store.on_suspect = self._suspect
        self._stopped = False

    # ---------------------------------------------------------------- for the Ready loop

    def applied(self, entries: Sequence[Entry]) -> None:
        """Count applied entries, and schedule a snapshot if one is due."""
        self._retention.applied(entries)
        if self._is_due():
            self._due.set()

    def replaced(self, ref: SnapshotRef) -> None:
        """Report that the leader's snapshot replaced the state. A snapshot in progress is then discarded."""
        self._store.replace(ref)
        self._retention = LogRetention(self._limit, ref.snapshot.index, ref.size)
        self._end_cooldown()

    def confirm(self) -> None:
        """Report that the replacement is durable, so that the replaced snapshots can be deleted."""
        self._store.confirm()
        self.clean_up()

    def clean_up(self) -> None:
        """Schedule the deletion of files that are no longer needed."""
        self._clean_up_due = True
        self._due.set()

    # ---------------------------------------------------------------- for services

    async def snapshot_now(self) -> None:
        """Take a snapshot of the applied state and compact the log. Raises NoSpace, NodeStopped."""
        if self._stopped:
            raise NodeStopped("the member is stopping")
        requested: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._requests.append(requested)
        self._due.set()
        await requested

    @asynccontextmanager
    async def backup(self) -> AsyncIterator[Backup]:
        """Write the applied state to a temporary snapshot file, which is deleted when the block ends.

        Raises NoSpace, StorageError.
        """
        draft = (await self._dump()).draft
        assert draft.ref is not None, "a dump is finished"
        try:
            yield Backup(draft.file, draft.ref.size)
        finally:
            # The task deletes it: the reader could be cancelled a second time while it waited here.
            self._finished_backups.append(draft)
            self.clean_up()

    @asynccontextmanager
    async def etcd_backup(self, is_busy: Callable[[], bool]) -> AsyncIterator[Backup]:
        """Like ``backup``, but the file is an etcd database. It pauses only while ``is_busy()``."""
        scratch = None
        try:
            scratch = await self._store.create_scratch()
            with self._latency.timed("snapshot cut"):
                view = EtcdView(self._machine)
            with closing(view):
                await self._write(
                    view.writes(), lambda write: scratch.write(*write), EXPORT_PAUSE_RATIO, is_busy
                )
            yield Backup(scratch.file, scratch.size)
        finally:
            if scratch is not None:
                self._finished_backups.append(scratch)
            self.clean_up()  # also if the file was created only after this task was cancelled

    def stop(self) -> None:
        """Fail pending and later snapshot requests with NodeStopped."""
        self._stopped = True
        self._end_cooldown()
        self._resolve_requests(len(self._requests), NodeStopped("the member is stopping"))

    # ---------------------------------------------------------------- the task

    async def run(self) -> None:
        """Take snapshots until cancelled. Raises StorageError if the disk fails."""
        while True:
            is_idle = await self._wait()
            if self._clean_up_due:
                self._clean_up_due = False
                await self._clean_up()
            if self._suspicious:
                self._suspicious = False
                await self._verify_suspect()
            is_wanted = self._needs_replacement or self._is_due() or (is_idle and self._is_worthwhile())
            if self._requests or (is_wanted and self._retry is None):
                await self._try_snapshot()

    async def _wait(self) -> bool:
        """Wait until there may be work; return whether the reason is that the member is idle."""
        index = self._applied().index
        with suppress(TimeoutError):
            async with asyncio.timeout(IDLE_SECONDS if self._retention.is_large else None):
                await self._due.wait()
        is_idle = not self._due.is_set() and self._applied().index == index
        self._due.clear()
        return is_idle

    def _is_due(self) -> bool:
        if self._cooldown is None or self._machine.store.live_keys > GROWTH_RATIO * max(
            self._cooldown.keys, SMALL_STORE_KEYS
        ):
            return self._retention.due
        return self._retention.overdue

    def _is_worthwhile(self) -> bool:
        """Return whether to take a snapshot early. Never during an install, or after the disk was full."""
        return self._retention.worthwhile and not self._installing() and not self._disk_was_full

    def _start_cooldown(self, keys: int, seconds: float) -> None:
        if self._cooldown is not None:
            self._cooldown.timer.cancel()
        self._cooldown = _Cooldown(keys, asyncio.get_running_loop().call_later(seconds, self._end_cooldown))

    def _end_cooldown(self) -> None:
        if self._cooldown is not None:
            self._cooldown.timer.cancel()
            self._cooldown = None
        if self._retention.due:
            self._due.set()

    def _suspect(self) -> None:
        self._suspicious = True
        self._due.set()

    async def _verify_suspect(self) -> None:
        """Verify a file that may be lost or corrupt, and take a new snapshot if it is."""
        error = await self._store.check_suspect()
        if error is not None:
            self._emit(DamageFound(error.path, error.reason, -1))
            self._needs_replacement = True
            await self._try_snapshot()

    async def _try_snapshot(self) -> None:
        """Take one snapshot. If the disk is full, schedule a retry."""
        requested = len(self._requests)
        index = self._applied().index
        try:
            await self._take_snapshot()
        except NoSpace as error:
            self._emit(SnapshotFailed(index, str(error)))
            if self._retry is not None:
                self._retry.cancel()
            self._retry = asyncio.get_running_loop().call_later(RETRY_SECONDS, self._allow_retry)
            self._disk_was_full = True
            self._resolve_requests(requested, error)
        else:
            self._disk_was_full = self._needs_replacement = False
            self._resolve_requests(requested, None)

    def _allow_retry(self) -> None:
        self._retry = None
        self._due.set()

    def _resolve_requests(self, count: int, error: RaftKvError | None) -> None:
        resolved, self._requests = self._requests[:count], self._requests[count:]
        for future in resolved:
            if not future.done() and error is not None:
                future.set_exception(error)
            elif not future.done():
                future.set_result(None)

    async def _take_snapshot(self) -> None:
        """Take a snapshot, unless one exists at this index or the leader's is installed meanwhile."""
        if Part.SNAPSHOTS not in self._core.parts:
            return  # the core could not restart from one, so the whole log is kept
        newest, replacements = self._store.newest, self._store.replacements
        if self._applied().index == (newest.snapshot.index if newest is not None else 0):
            return
        begin = asyncio.get_running_loop().time()
        dump = await self._dump()
        if self._store.replacements != replacements:
            await self._store.discard(dump.draft)
            return
        ref = await self._store.publish(dump.draft)
        if self._store.replacements != replacements:
            self._store.unpin(ref)
        else:
            self._start_cooldown(dump.keys, COOLDOWN_RATIO * (asyncio.get_running_loop().time() - begin))
            # No await may come between the check above and the queueing of this record.
            await self._writer.register_snapshots(self._store.kept_with(ref))
            if self._store.replacements == replacements:
                await self._compact_log(ref, dump.keys)
            else:
                self._store.keep_until_confirmed(ref)
        await self._clean_up()

    async def _compact_log(self, ref: SnapshotRef, keys: int) -> None:
        """Compact the log up to a snapshot that has just been registered in the WAL."""
        self._store.add(ref)
        snapshot = ref.snapshot
        # Keep entries only for followers that are fetching: one that merely got an offer may be dead.
        first_index = self._retention.first_index(snapshot.index, self._store.being_served())
        self._retention.published(snapshot.index, ref.size, first_index)
        steps = range(
            self._core.status().log.first_index + COMPACT_STEP_ENTRIES, first_index, COMPACT_STEP_ENTRIES
        )
        first_step, *later = *steps, first_index
        self._core.compacted(snapshot, first_step)
        self._wake()
        self._emit(SnapshotTaken(snapshot.index, keys, ref.size, first_index))
        for step in later:
            await asyncio.sleep(COMPACT_PAUSE_SECONDS)
            self._core.compacted(snapshot, step)  # ignored if the leader's snapshot was installed meanwhile
            self._wake()

    async def _clean_up(self) -> None:
        """Delete unregistered snapshot files, and WAL segments before the oldest registered snapshot."""
        while self._finished_backups:
            await self._store.discard(self._finished_backups.pop())
        oldest = self._store.oldest_index
        await self._store.prune(self._offered())
        if oldest:
            await self._wal.release(oldest)

    def _offered(self) -> list[int]:
        """Return the indexes of the snapshots that were offered to followers."""
        peers = self._core.status().peers.values()
        return [peer.next_index - 1 for peer in peers if peer.state == INSTALLING]

    # ---------------------------------------------------------------- the dump

    async def _dump(self) -> _Dump:
        """Write the applied state to a draft, in slices. Raises NoSpace, and leaves no file behind then."""
        with self._latency.timed("snapshot cut"):
            self._retention.sample()
            applied = self._applied()
            view = self._machine.view()
        try:
            meta = SnapshotMeta(self._cluster_id, applied, view.revision, view.compact_revision, view.keys)
            draft = await self._store.create(meta)
            try:
                await self._write(view.blocks(), lambda block: draft.write(Block(*block)), DUMP_PAUSE_RATIO)
                await draft.finish()
            except asyncio.CancelledError:
                with suppress(NoSpace):  # it would replace the cancellation, and the task would carry on
                    await self._store.discard(draft)
                raise
        except asyncio.CancelledError:
            self.clean_up()  # the file may have been created after this task was cancelled
            raise
        finally:
            view.close()
        return _Dump(draft, view.keys)

    async def _write[T](
        self,
        blocks: Iterator[T],
        write: Callable[[T], Awaitable[None]],
        pause_ratio: float,
        is_busy: Callable[[], bool] = lambda: True,
    ) -> None:
        """Produce and write one block at a time, with a pause after each."""
        loop = asyncio.get_running_loop()
        while True:
            begin = loop.time()
            block = next(blocks, None)
            took = loop.time() - begin
            self._latency.took("snapshot dump", took)
            if block is None:
                return
            await write(block)
            await asyncio.sleep(pause_ratio * took if is_busy() else 0)

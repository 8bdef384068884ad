"""Mutants of watches."""

from collections.abc import Iterable, Iterator
from typing import cast

from raftkv.errors import Compacted
from raftkv.lab.mutants.families import WATCH_ANOMALIES
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft import Ready
from raftkv.raft.types import Entry, EntryKind
from raftkv.schema.kv import DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.watch import WatchCreateRequest, WatchResponse
from raftkv.server.node.loop import ReadyLoop
from raftkv.server.node.node import Node
from raftkv.server.service.watch import Watch, WatchStream
from raftkv.server.state.commands import decode_command
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.version_table import newest_of
from raftkv.server.state.mvcc.versions import CREATE, KEY, MOD, VERSION, Version, deletion
from raftkv.server.state.watch.watchers import EventBatch, Watcher, Watches

FEW = 3
"""The number of revisions that T1 skips."""


def t1_gap_before_synced(patch: Patch) -> None:
    """Treat a watcher as synced while it is still a few revisions behind."""

    def add(self: Watches, watcher: Watcher) -> None:
        self._follow()
        if not self._synced:
            self._begin_at(self._store.revision)
        if watcher.next_revision + FEW > self._seen:
            self._join(watcher)
        else:
            watcher.fall_behind()

    patch.set(Watches, "add", add)


def t2_doubled_on_resume(patch: Patch) -> None:
    """Start a watch one revision early, so that a resuming client gets events twice."""
    begin = Watch.__init__

    def begin_before(
        self: Watch, stream: WatchStream, watch_id: int, request: WatchCreateRequest, start_revision: int
    ) -> None:
        begin(self, stream, watch_id, request, start_revision - (request.start_revision > 1))

    patch.set(Watch, "__init__", begin_before)


def t4_progress_ahead_of_events(patch: Patch) -> None:
    """Send a progress notification with the store's revision ahead of queued events."""
    at_present = WatchStream._is_up_to_date

    def tick(self: WatchStream) -> None:
        notified = [watch for watch in self._watches.values() if watch.notified]
        self._ticking = self._loop.call_later(self._interval, self._tick) if notified else None
        for watch in notified:
            if at_present(self, watch):
                self._queue.insert(0, WatchResponse(self._header(self._store.revision), watch.id))
                self._wake()

    patch.set(WatchStream, "_tick", tick)


def t5_start_revision_ignored(patch: Patch) -> None:
    """Send all events to synced watchers, ignoring their start revision."""

    def tell(self: Watches, watcher: Watcher, changes: EventBatch) -> None:
        changes = changes.filtered_for(watcher)
        if watcher.synced and changes.versions and not watcher.take(changes):
            watcher.next_revision = changes.revision
            self._leave(watcher)
            watcher.fall_behind()

    patch.set(Watches, "_deliver", tell)


def t7_silence_for_compacted(patch: Patch) -> None:
    """Continue from the current revision, without an error, when the start revision is compacted."""
    catch_up = Watches.catch_up

    def go_on(self: Watches, watcher: Watcher, budget: int) -> EventBatch | None:
        try:
            return catch_up(self, watcher, budget)
        except Compacted:
            watcher.next_revision = self._store.revision + 1
            self.add(watcher)
            return None

    patch.set(Watches, "catch_up", go_on)


def t8_uncommitted_is_shown(patch: Patch) -> None:
    """Send an entry's events to synced watchers when it is appended, and not again when it is applied."""
    carry_out, tell, at_present = ReadyLoop._handle_ready, Watches._deliver, WatchStream._is_up_to_date

    async def early(self: ReadyLoop, ready: Ready) -> None:
        node = cast("Node", self._observer)
        if ready.write is not None and not node.watches.behind:
            for entry in ready.write.entries:
                if entry.index == self.applied.index + 1:
                    _show(node.watches, _predicted(node.machine.store, entry))
        await carry_out(self, ready)

    def once(self: Watches, watcher: Watcher, changes: EventBatch) -> None:
        if _shown_early(self).get(watcher) != changes.revision:
            tell(self, watcher, changes)

    patch.set(ReadyLoop, "_handle_ready", early)

    def no_further(self: WatchStream, watch: Watch) -> bool:
        ahead = _shown_early(self._node.watches).get(watch, 0) > self._store.revision
        return not ahead and at_present(self, watch)

    patch.set(Watches, "_deliver", once)
    patch.set(WatchStream, "_is_up_to_date", no_further)


def _shown_early(watches: Watches) -> dict[Watcher, int]:
    """Return the last revision that each watcher received before it was committed."""
    select: dict[Watcher, int] = watches.__dict__.setdefault("shown_early", {})
    return select


def _predicted(store: Store, entry: Entry) -> list[Version]:
    """Predict the changes that an entry would make if applied next. Handles only simple requests."""
    request = decode_command(entry.data).request if entry.kind == EntryKind.COMMAND else None
    if not isinstance(request, TxnRequest):
        return list(_changes(store, [request]))
    operations = request.success if not request.compare else ()
    return list(_changes(store, (one.request_put or one.request_delete_range for one in operations)))


def _changes(store: Store, operations: Iterable[object]) -> Iterator[Version]:
    number, revision = 0, store.revision + 1
    for one in operations:
        if not isinstance(one, PutRequest | DeleteRangeRequest):
            continue
        entry = store.table.entries.get(one.key)
        before = newest_of(entry) if entry is not None else None
        lives = before is not None and before[VERSION] > 0
        if isinstance(one, PutRequest):
            created, version = (before[CREATE], before[VERSION] + 1) if before and lives else (revision, 1)
            yield revision, number, created, version, one.lease, one.key, one.value
        elif lives:
            yield deletion(revision, number, one.key)
        number += isinstance(one, PutRequest) or lives


def _show(watches: Watches, versions: list[Version]) -> None:
    told: dict[Watcher, list[Version]] = {}
    for version in versions:
        for group in watches._groups_at(version[KEY]):
            for watcher in group.watchers:
                told.setdefault(watcher, []).append(version)
    for watcher, of_it in told.items():
        revision = of_it[0][MOD]
        changes = EventBatch(revision, watcher.select(of_it))
        if (
            watcher.synced
            and watcher.next_revision <= revision
            and changes.versions
            and watcher.take(changes)
        ):
            _shown_early(watches)[watcher] = revision


MUTANTS = (
    Mutant("T1", "events lost between unsynced and synced", t1_gap_before_synced, WATCH_ANOMALIES),
    Mutant("T2", "events duplicated on resume", t2_doubled_on_resume, WATCH_ANOMALIES),
    Mutant(
        "T4", "progress notification ahead of queued events", t4_progress_ahead_of_events, WATCH_ANOMALIES
    ),
    Mutant(
        "T5", "watch at a future revision gets earlier events", t5_start_revision_ignored, WATCH_ANOMALIES
    ),
    Mutant(
        "T7", "no error for a start below the compact revision", t7_silence_for_compacted, WATCH_ANOMALIES
    ),
    Mutant(
        "T8", "events sent to watchers before they are committed", t8_uncommitted_is_shown, WATCH_ANOMALIES
    ),
)

"""Mutants of watches."""

from collections.abc import Iterable, Iterator
from typing import cast

from raftkv.lab.mutants.families import WATCH_ANOMALIES
from raftkv.lab.mutants.mutant import Patch, bug, edit
from raftkv.raft import Ready
from raftkv.raft.types import Entry, EntryKind
from raftkv.schema.kv import DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.server.node.loop import ReadyLoop
from raftkv.server.node.node import Node
from raftkv.server.service.watch import Watch, WatchStream
from raftkv.server.state.commands import decode_command
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.version_table import newest_of
from raftkv.server.state.mvcc.versions import CREATE, KEY, MOD, VERSION, Version, deletion
from raftkv.server.state.watch.watchers import EventBatch, Watcher, Watches


def uncommitted_is_shown(patch: Patch) -> None:
    """Send an entry's events to synced watchers when it is appended, and not again when it is applied."""
    carry_out, tell, at_present = ReadyLoop._handle_ready, Watches._deliver, WatchStream._is_up_to_date

    async def early(self: ReadyLoop, ready: Ready) -> None:
        node = cast("Node", self.applier._observer)
        if ready.write is not None and not node.watches.behind:
            for entry in ready.write.entries:
                if entry.index == self.applier.applied.index + 1:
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


# fmt: off
MUTANTS = (
    bug("T1", "events lost between unsynced and synced", WATCH_ANOMALIES,
        edit(Watches, "add", "> max(self._seen, self._store.compact_revision - 1)", "+ 3 > self._seen")),
    bug("T2", "events duplicated on resume", WATCH_ANOMALIES,
        edit(Watch, "__init__", "start_revision,", "start_revision - (request.start_revision > 1),")),
    bug("T4", "progress notification ahead of queued events", WATCH_ANOMALIES,
        edit(WatchStream, "_tick", "watch.quiet and is_due and len(self._queue) < MAX_QUEUED_REPLIES",
             "self._is_up_to_date(watch)"),
        edit(WatchStream, "_tick",
             "self._respond(self._node.watches.delivered, WatchResponse(watch_id=watch.id))",
             "self._queue.insert(0, WatchResponse(self._header(self._store.revision), watch.id))\n"
             "self._wake()\ncontinue")),
    bug("T5", "watch at a future revision gets earlier events", WATCH_ANOMALIES,
        edit(Watches, "_deliver", " or changes.revision < watcher.next_revision", "")),
    bug("T7", "no error for a start below the compact revision", WATCH_ANOMALIES,
        edit(Watches, "catch_up", "raise errors.Compacted",
             "watcher.next_revision = store.revision + 1\nreturn self.add(watcher)")),
    bug("T8", "events sent to watchers before they are committed", WATCH_ANOMALIES, uncommitted_is_shown),
)
# fmt: on

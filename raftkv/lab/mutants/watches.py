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
    handle_ready, deliver = ReadyLoop._handle_ready, Watches._deliver
    is_up_to_date = WatchStream._is_up_to_date

    async def show_and_handle_ready(self: ReadyLoop, ready: Ready) -> None:
        node = cast("Node", self.applier._observer)
        if ready.write is not None and not node.watches.behind:
            for entry in ready.write.entries:
                if entry.index == self.applier.applied.index + 1:  # only its changes can be predicted
                    _show(node.watches, _predicted(node.machine.store, entry))
        await handle_ready(self, ready)

    def deliver_unless_shown(self: Watches, watcher: Watcher, changes: EventBatch) -> None:
        shown = _shown_early(self).get(watcher)
        if others := [version for version in changes.versions if version[MOD] != shown]:
            deliver(self, watcher, EventBatch(others[-1][MOD], others, changes.previous))

    def is_up_to_date_unless_ahead(self: WatchStream, watch: Watch) -> bool:
        """Keep a progress notification from going back behind an event that was shown early."""
        is_ahead = _shown_early(self._node.watches).get(watch, 0) > self._store.revision
        return not is_ahead and is_up_to_date(self, watch)

    patch.set(ReadyLoop, "_handle_ready", show_and_handle_ready)
    patch.set(Watches, "_deliver", deliver_unless_shown)
    patch.set(WatchStream, "_is_up_to_date", is_up_to_date_unless_ahead)


def _shown_early(watches: Watches) -> dict[Watcher, int]:
    """Return the last revision that each watcher received before it was committed."""
    revisions: dict[Watcher, int] = vars(watches).setdefault("shown_early", {})
    return revisions


def _predicted(store: Store, entry: Entry) -> list[Version]:
    """Predict the changes that an entry would make if applied next. Handles only simple requests."""
    request = decode_command(entry.data).request if entry.kind == EntryKind.COMMAND else None
    if not isinstance(request, TxnRequest):
        return list(_changes(store, [request]))
    operations = request.success if not request.compare else ()
    return list(_changes(store, (one.request_put or one.request_delete_range for one in operations)))


def _changes(store: Store, operations: Iterable[object]) -> Iterator[Version]:
    """Yield the versions that the puts and deletes among ``operations`` would write at the next revision."""
    sub_revision, revision = 0, store.revision + 1
    for request in operations:
        if not isinstance(request, PutRequest | DeleteRangeRequest):
            continue
        entry = store.table.entries.get(request.key)
        newest = None if entry is None else newest_of(entry)
        live = newest if newest is not None and newest[VERSION] > 0 else None  # version 0 is a deletion
        if isinstance(request, PutRequest):
            created, version = (live[CREATE], live[VERSION] + 1) if live else (revision, 1)
            yield revision, sub_revision, created, version, request.lease, request.key, request.value
            sub_revision += 1
        elif live:
            yield deletion(revision, sub_revision, request.key)
            sub_revision += 1


def _show(watches: Watches, versions: list[Version]) -> None:
    """Send the versions of one revision to the synced watchers of their keys, and note who got them."""
    by_watcher: dict[Watcher, list[Version]] = {}
    for version in versions:
        for group in watches._groups_at(version[KEY]):
            for watcher in group.watchers:
                by_watcher.setdefault(watcher, []).append(version)
    for watcher, watched in by_watcher.items():
        revision = watched[0][MOD]  # the mod_revision, which all of them share
        previous = {id(version): old for version in watched if (old := watches._store.previous(version))}
        changes = EventBatch(revision, watcher.select(watched), previous)
        is_due = watcher.synced and watcher.next_revision <= revision
        # ``select`` has applied the watcher's filters, and ``take`` says whether it accepts the batch.
        if is_due and changes.versions and watcher.take(changes):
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
             "self._respond(self._node.watches.progress_of(watch), WatchResponse(watch_id=watch.id))",
             "self._queue.insert(0, WatchResponse(self._header(self._store.revision), watch.id))\n"
             "self._wake()\ncontinue")),
    bug("T5", "watch at a future revision gets earlier events", WATCH_ANOMALIES,
        edit(Watches, "_deliver", " or changes.revision < watcher.next_revision", ""),
        edit(Watches, "_deliver", ".starting_at(watcher.next_revision)", "")),
    bug("T7", "no error for a start below the compact revision", WATCH_ANOMALIES,
        edit(Watches, "catch_up", "raise errors.Compacted",
             "watcher.next_revision = store.revision + 1\nreturn self.add(watcher)")),
    bug("T8", "events sent to watchers before they are committed", WATCH_ANOMALIES, uncommitted_is_shown),
    bug("T9", "watch that refuses a merged reply resumes at its last revision", WATCH_ANOMALIES,
        edit(Watches, "_deliver", "changes.versions[0][MOD]", "changes.revision")),
)
# fmt: on

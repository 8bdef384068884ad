"""The model's run over the committed log, with which every check of a state or a response compares.

From the server it takes only the decoding of entries and the size of the deduplication table, so it does not
share the server's bugs.
"""

from collections.abc import Iterable
from copy import copy
from dataclasses import dataclass, replace
from typing import Any

from raftkv.lab.sim.api.cluster_model import ClusterModel, ClusterRecord, RequestIds
from raftkv.lab.sim.api.model import State, is_error, outcome
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.port import Change, ChangeHistory
from raftkv.raft import Entry, EntryKind, decode_configuration
from raftkv.schema.kv import KeyValue
from raftkv.schema.maintenance import AlarmType
from raftkv.schema.watch import Event, EventType
from raftkv.server.state.commands import CheckpointLeases, Command, ExpireLease, decode_command


@dataclass(eq=False)
class Write:
    """A client's command in the log, with the response or error class that the model gives it."""

    index: int
    command: Command
    result: Any


class History:
    """The model's run over a committed log.

    ``states[i]`` is the state after entry i. ``events`` has all changes in order, each with its previous
    pair, and ``index_of`` gives the entry that created a revision. ``writes`` is keyed by the log index.
    """

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.states = [State()]
        self.writes: dict[int, Write] = {}
        self.events: list[Event] = []
        # By revision: the index of the entry that made it. The empty store has revision 1.
        self.index_of = {1: 0}
        self.request_ids = RequestIds()
        # By revision: the keys and their values. All states share this dict, so it keeps growing.
        self.revisions = self.states[0].store.states

    def extend(self, entries: Iterable[Entry]) -> None:
        """Apply the next committed entries."""
        for entry in entries:
            state = self._apply(entry)
            self.entries.append(entry)
            self.states.append(state)
            self.index_of.setdefault(state.store.revision, entry.index)
        for change in self.states[-1].store.changes[len(self.events) :]:
            self.events.append(self._event(change.revision, change.key, change.kv))

    def change_log(self) -> ChangeHistory:
        """Return all changes, in the form that the workloads' checkers read."""
        store, changes = self.states[-1].store, []
        for change in store.changes:
            kv = change.kv or KeyValue()
            value = None if change.deleted else kv.value
            changes.append(
                Change(change.revision, change.key, value, kv.create_revision, kv.version, kv.lease)
            )
        return ChangeHistory(changes, store.compact_revision)

    def between(self, low: int, high: int) -> list[State]:
        """Return the distinct states from index ``low`` to ``high``, newest first; never none."""
        return list(dict.fromkeys(reversed(self.states[low : max(low, high) + 1])))

    def _event(self, revision: int, key: bytes, kv: KeyValue | None) -> Event:
        previous = self.revisions[revision - 1].get(key)
        if kv is None:
            return Event(EventType.DELETE, KeyValue(key, mod_revision=revision), previous)
        return Event(EventType.PUT, kv, previous if kv.version > 1 else None)

    def _apply(self, entry: Entry) -> State:
        """Return the state after an entry."""
        before = self.states[-1]
        if entry.kind == EntryKind.COMMAND:
            return self._apply_command(decode_command(entry.data), entry)
        if entry.kind == EntryKind.CONFIGURATION:
            _, context = decode_configuration(entry.data)
            return self._with_cluster(before.cluster.after_configuration(context))
        return before

    def _apply_command(self, command: Command, entry: Entry) -> State:
        """Return the state after a command. A duplicate or a command that fails leaves it unchanged."""
        before, request = self.states[-1], command.request
        if not self.request_ids.admit(command.request_id, entry.index):
            return before
        if isinstance(request, ExpireLease):
            return self._expire(request, entry)
        if isinstance(request, CheckpointLeases):
            return self._checkpoint(request) if request.term == entry.term else before
        if isinstance(request, ClusterRecord):
            return self._with_cluster(before.cluster.after_record(request, entry.term))
        after = before.successor()
        result = outcome(after.write, command, entry.index)
        self.writes[entry.index] = Write(entry.index, command, result)
        return before if is_error(result) else after

    def _with_cluster(self, cluster: ClusterModel) -> State:
        after = copy(self.states[-1])
        after.cluster = cluster
        return after

    def _expire(self, request: ExpireLease, entry: Entry) -> State:
        """Apply an expiry, valid only in its leader's term and for the grant which that leader saw."""
        before = self.states[-1]
        lease = before.leases.get(request.id)
        # ``seen`` is the leader's applied index when it decided. A later grant with the same id stays.
        if lease is None or lease.index > request.seen or request.term != entry.term:
            return before
        if before.has_alarm(AlarmType.CORRUPT):
            return before
        after = before.successor()
        after.revoke(request.id)
        return after

    def _checkpoint(self, request: CheckpointLeases) -> State:
        """Apply a checkpoint of leases' remaining seconds, except to a grant after index ``seen``."""
        after = self.states[-1].successor()
        for checkpoint in request.checkpoints:
            lease, seconds = after.leases.get(checkpoint.ID), checkpoint.remaining_TTL
            if lease is not None and lease.index <= request.seen:
                remaining = seconds if 0 < seconds < lease.ttl else 0  # 0 stands for the whole TTL
                after.leases[checkpoint.ID] = replace(lease, remaining=remaining)
        return after


def history_of(world: World) -> History:
    """Return the model of a run, brought up to the last entry that any member has committed."""
    history, committed = world.get(_empty_history), world.observer.ledger.committed
    if len(history.entries) < committed.end:
        history.extend(committed[len(history.entries) :])
    return history


def _empty_history(_world: World) -> History:
    return History()

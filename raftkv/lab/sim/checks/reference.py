"""The reference: the state and the changes that the committed log implies, computed on demand."""

import sys

from raftkv.lab.invariants.partial_log import PartialLog
from raftkv.lab.sim.api.content import key_value
from raftkv.lab.sim.difference import difference
from raftkv.lab.sim.world.limits import default_sizes
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.port import Change, ChangeHistory
from raftkv.raft import Entry, EntryKind, decode_configuration
from raftkv.schema.watch import Event, EventType
from raftkv.server.state.machine import Machine
from raftkv.server.state.mvcc.versions import Version


class LogReplay:
    """A state machine that applies committed entries again, and records the versions that they write."""

    def __init__(self, entries: PartialLog | list[Entry]) -> None:
        self.machine = Machine()
        self.versions: list[Version] = []
        self.index = 0  # of the last applied entry
        self._entries = entries

    @property
    def truth(self) -> ChangeHistory:
        """The change log of the entries applied so far."""
        changes = [
            Change(revision, key, value if number else None, created, number, lease)
            for revision, _, created, number, lease, key, value in self.versions
        ]
        return ChangeHistory(changes, self.machine.store.compact_revision)

    def run(self, end: int | None = None) -> None:
        """Apply the entries up to ``end``, or all."""
        if entries := self._entries[self.index : end]:
            with default_sizes():
                for entry in entries:
                    self._apply(entry)
                    self.index = entry.index

    def _apply(self, entry: Entry) -> None:
        before = self.machine.store.revision
        if entry.kind == EntryKind.COMMAND:
            self.machine.apply_command(entry.index, entry.data, entry.term)
        elif entry.kind == EntryKind.CONFIGURATION:
            self.machine.apply_configuration(entry.index, decode_configuration(entry.data)[1])
        after = self.machine.store.revision
        if after > before:
            self.versions += self.machine.store.table.changes.read((after, 0), after, sys.maxsize)


class Reference:
    """The replays of one world's committed log. ``events`` has its changes, up to the last ``extend_events``.

    A replay cannot go back, so one that is past the wanted index is kept for later and another is started.
    Checks ask in nearly ascending order, so a run needs few.
    """

    def __init__(self, world: World) -> None:
        self.events: list[Event] = []
        self._committed = world.observer.ledger.committed
        self._replays: list[LogReplay] = []

    def at(self, index: int | None = None) -> LogReplay:
        """Return a replay up to a committed entry, by default the last. It is valid until the next call."""
        usable = [replay for replay in self._replays if index is None or replay.index <= index]
        if not usable:
            usable.append(LogReplay(self._committed))
            self._replays += usable
        replay = max(usable, key=lambda replay: replay.index)
        replay.run(index)
        return replay

    def extend_events(self) -> None:
        """Add the changes to ``events`` that have been committed since the last call."""
        for kv in map(key_value, self.at().versions[len(self.events) :]):
            self.events.append(Event(EventType.PUT if kv.version else EventType.DELETE, kv))

    def difference(self, machine: Machine, index: int) -> str:
        """Describe how a member's state differs from the state at ``index``, or return ""."""
        return difference(_content(machine), _content(self.at(index).machine), "state")


def _content(machine: Machine) -> dict[str, object]:
    """Return every section of a state, and the indexes that loading must rebuild."""
    store = machine.store
    return {
        **{section.name: list(section.content()) for section in machine.sections()},
        "applied index": machine.applied_index,
        "number of keys": store.live_keys,
        "index of leased keys": {
            lease: sorted(store.table.attachments.unsorted_keys_of(lease)) for lease in machine.leases.ids()
        },
    }

"""Checks at the end of a run.

Raft's invariants are checked after every step by the invariant observer. The checks here need the whole run:
they replay the committed log and compare it with the clients' responses, the snapshot files and every
member's state.
"""

import sys
from collections.abc import Callable, Iterable, Mapping
from hashlib import sha256
from math import isinf
from typing import NamedTuple

import msgpack

from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.invariants.partial_log import PartialLog
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.limits import default_sizes
from raftkv.lab.sim.world.members import CLUSTER_ID, SNAPSHOTS
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.port import Change, Finding, Truth
from raftkv.lab.workloads.record import operation_text
from raftkv.raft import Configuration, Entry, EntryKind, Snapshot, decode_configuration
from raftkv.server.node.node import Node
from raftkv.server.state.leases import Leases
from raftkv.server.state.machine import Machine
from raftkv.server.state.mvcc.dump import CHANGES, VERSIONS
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.versions import Version
from raftkv.server.state.sections import unpack_block
from raftkv.server.storage.snapshot_format import SnapshotDecoder, SnapshotMeta
from raftkv.trace import Event, SnapshotTaken

MAX_EXTRA_ENTRIES = 5_500
"""Entries that a log may hold beyond three times ``snapshot-count`` before the check "bounds" fails.

This allows for the tail retained for slow followers, plus one batch.
"""


class Replay:
    """Reference state machine: applies the committed log again and records the changes of each revision."""

    def __init__(
        self, entries: PartialLog | list[Entry], configuration_at: Callable[[int], Configuration]
    ) -> None:
        self.machine = Machine()
        self.snapshots: dict[int, bytes] = {}
        self._configuration_at = configuration_at
        self.changes: list[Change] = []
        self._entries = entries
        self.index = 0  # of the last applied entry

    @property
    def truth(self) -> Truth:
        """The reference change log of the entries applied so far."""
        return Truth(self.changes, self.machine.store.compact_revision)

    def run(self, wanted: Iterable[int] = (), end: int | None = None) -> None:
        """Apply the entries up to ``end``, or all. Record the snapshot digest at each index in ``wanted``."""
        wanted = set(wanted)
        with default_sizes():
            for entry in self._entries[self.index : end]:
                self._apply(entry)
                self.index = entry.index
                if entry.index in wanted:
                    self.snapshots[entry.index] = self._snapshot_at(entry)

    def _snapshot_at(self, entry: Entry) -> bytes:
        """Return the digest that a snapshot of the current state must have."""
        snapshot = Snapshot(entry.index, entry.term, self._configuration_at(entry.index))
        view = self.machine.view()
        meta = SnapshotMeta(CLUSTER_ID, snapshot, view.revision, view.compact_revision, view.keys)
        digest = snapshot_digest(meta, view.blocks())
        view.close()
        return digest

    def _apply(self, entry: Entry) -> None:
        before = self.machine.store.revision
        if entry.kind == EntryKind.COMMAND:
            self.machine.apply_command(entry.index, entry.data, entry.term)
        elif entry.kind == EntryKind.CONFIGURATION:
            self.machine.apply_configuration(entry.index, decode_configuration(entry.data)[1])
        after = self.machine.store.revision
        if after > before:
            versions = self.machine.store.table.changes.read((after, 0), after, sys.maxsize)
            self.changes += map(_change, versions)


def _change(version: Version) -> Change:
    revision, _, created, number, lease, key, value = version
    return Change(revision, key, value if number else None, created, number, lease)


class Anomaly(NamedTuple):
    """A description of an anomaly, and the simulated time in seconds at which a client observed it."""

    text: str
    at: float | None


CHECK_NAMES = {MvccKv.name: "linearizability", CasRegister.name: "linearizability"}
"""The check name for each model whose verdicts do not name an anomaly."""


def anomaly_of(finding: Finding) -> tuple[str, Anomaly] | None:
    """Return the failed check's name and the anomaly, or None if the finding is valid."""
    model, verdict, _ = finding
    if verdict.validity is Validity.VALID:
        return None
    if verdict.anomalies:
        name, description, operations = verdict.anomalies[0]
        return name, Anomaly(description, max(map(_ended, operations), default=None))
    seen = max(map(_ended, verdict.refused), default=None)
    parts = [verdict.reason, *(f"cannot be linearized: {operation_text(one)}" for one in verdict.refused[:3])]
    return CHECK_NAMES.get(model, model), Anomaly(
        f"{verdict.validity.value}: {'; '.join(filter(None, parts))}", seen
    )


def _ended(operation: Operation) -> float:
    """Return the operation's completion time, or its invocation time if it never completed."""
    ended = operation.returned
    return operation.call if ended is None or isinf(ended) else ended


def snapshot_digest(meta: SnapshotMeta | None, blocks: Iterable[tuple[str, int, bytes]]) -> bytes:
    """Return a SHA-256 digest of a snapshot's logical content.

    The store's block boundaries depend on which writes arrived during the dump, so its rows are hashed one by
    one. So are the leases, whose block size a scenario may set.
    """
    hashed, pack = sha256(repr(meta).encode()), msgpack.Packer().pack
    for part, version, data in blocks:
        match unpack_block(data) if part in (Store.name, Leases.name) else ():
            case leases if part == Leases.name:
                hashed.update(b"".join(map(pack, leases)))
            case (int(kind), tuple(rows)) if kind in (VERSIONS, CHANGES):
                hashed.update(b"".join([pack((kind, row)) for row in rows]))
            case _:
                hashed.update(b"%s %d %d " % (part.encode(), version, len(data)) + data)
    return hashed.digest()


class SnapshotRecorder(Listener):
    """Records the digest of every snapshot that a member writes, for comparison with the replayed log."""

    def __init__(self, world: World) -> None:
        self._members = world.members
        world.subscribe(self)
        self.taken: dict[int, dict[str, bytes]] = {}

    def happened(self, node: int, event: Event) -> None:
        """Record the digest of the file announced by a ``SnapshotTaken`` event."""
        if not isinstance(event, SnapshotTaken):
            return
        disk, name = self._members[node].disk, self._members[node].name
        start = f"{SNAPSHOTS}/{event.snapshot_index:016x}-"
        for path in sorted(disk.names):
            if path.startswith(start) and path.endswith(".snap"):
                self.taken.setdefault(event.snapshot_index, {})[name] = _file_digest(
                    path, bytes(disk.content(path))
                )

    def compare(self, expected: Mapping[int, bytes]) -> str | None:
        """Describe the first snapshot that differs from the expected state at its index, or return None."""
        for index, files in self.taken.items():
            for name, digest in files.items():
                if expected.get(index) != digest:
                    return f"the snapshot of {name} at index {index} differs from the state at that index"
        return None


def _file_digest(path: str, content: bytes) -> bytes:
    decoder = SnapshotDecoder(path)
    blocks = decoder.feed(content)
    return snapshot_digest(decoder.meta, blocks)


def equal_content(nodes: dict[str, Node], replay: Replay) -> str | None:
    """Describe the first member whose state differs from the replayed log, or return None."""
    expected = replay.machine.digest()
    for name, node in nodes.items():
        if node.machine.digest() != expected:
            return f"the state of {name} at index {node.applied_index} differs from the committed log"
    return None


def bounded(node: Node, snapshot_count: int) -> str | None:
    """Describe a log or request queue that has outgrown its bound, or return None."""
    status = node.status()
    held = status.log.last_index - status.log.first_index + 1
    limit = 3 * snapshot_count + MAX_EXTRA_ENTRIES
    if held > limit:
        return f"the log holds {held} entries; the limit is {limit}"
    if node.waiting > 10_000:
        return f"{node.waiting} requests are still pending"
    return None

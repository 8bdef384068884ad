"""Checks at the end of a run.

Raft's invariants are checked after every step by the invariant observer. The checks here need the whole run:
they replay the committed log and compare it with the clients' responses, the snapshot files and every
member's state.
"""

from collections.abc import Iterable
from contextlib import closing
from math import isinf

from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.sim.checks.reference import Reference
from raftkv.lab.sim.difference import difference
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.limits import default_sizes
from raftkv.lab.sim.world.members import CLUSTER_ID, SNAPSHOTS
from raftkv.lab.sim.world.world import CheckFailed, World
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import operation_text
from raftkv.raft import Snapshot
from raftkv.server.node.node import Node
from raftkv.server.state.leases import Leases
from raftkv.server.state.mvcc.dump import CHANGES, VERSIONS
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.sections import unpack_block
from raftkv.server.storage.snapshot_format import SnapshotDecoder, SnapshotMeta
from raftkv.trace import Event, SnapshotTaken

MAX_EXTRA_ENTRIES = 5_500
"""Entries that a log may hold beyond three times ``snapshot-count`` before the check "bounds" fails.

This allows for the tail retained for slow followers, plus one batch.
"""


CHECK_NAMES = {MvccKv.name: "linearizability", CasRegister.name: "linearizability"}
"""The check name for each model whose verdicts do not name an anomaly."""


def anomaly_of(finding: Finding) -> CheckFailed | None:
    """Return the failure of a finding, at the time at which a client observed it, or None if it is valid."""
    model, verdict, _ = finding
    if verdict.validity is Validity.VALID:
        return None
    if verdict.anomalies:
        name, description, operations = verdict.anomalies[0]
        return CheckFailed(name, description, max(map(_ended, operations), default=None))
    parts = [verdict.reason, *(f"cannot be linearized: {operation_text(one)}" for one in verdict.refused[:3])]
    text = f"{verdict.validity.value}: {'; '.join(filter(None, parts))}"
    return CheckFailed(CHECK_NAMES.get(model, model), text, max(map(_ended, verdict.refused), default=None))


def _ended(operation: Operation) -> float:
    """Return the operation's completion time, or its invocation time if it never completed."""
    ended = operation.returned
    return operation.call if ended is None or isinf(ended) else ended


def snapshot_rows(blocks: Iterable[tuple[str, int, bytes]]) -> dict[str, list[object]]:
    """Return a snapshot's logical content by section.

    The store's block boundaries depend on which writes arrived during the dump, so its blocks are split into
    rows. So are those of the leases, whose size a scenario may set.
    """
    found: dict[str, list[object]] = {}
    for part, version, data in blocks:
        rows = found.setdefault(f"{part} v{version}", [])
        match block := unpack_block(data):
            case (int(kind), tuple(some)) if part == Store.name and kind in (VERSIONS, CHANGES):
                rows += [(kind, row) for row in some]
            case _:
                rows += block if part == Leases.name else [block]
    return found


class SnapshotRecorder(Listener):
    """Keeps every snapshot file that a member writes, for comparison with the replayed log."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._files: dict[int, dict[bytes, str]] = {}  # by index: each content, and who wrote it first
        world.subscribe(self)

    def happened(self, node: int, event: Event) -> None:
        if isinstance(event, SnapshotTaken):
            member, start = self._world.members[node], f"{SNAPSHOTS}/{event.snapshot_index:016x}-"
            for path in member.disk.names:
                if path.startswith(start) and path.endswith(".snap"):
                    files = self._files.setdefault(event.snapshot_index, {})
                    files.setdefault(bytes(member.disk.content(path)), member.name)

    def compare(self) -> str | None:
        """Describe the first snapshot that differs from the state at its index, or return None."""
        for index, files in sorted(self._files.items()):
            expected = self._expected(index)
            for content, name in files.items():
                decoder = SnapshotDecoder(f"the snapshot of {name} at index {index}")
                rows = snapshot_rows(decoder.feed(content))
                if found := difference({"header": decoder.meta, **rows}, expected, "snapshot"):
                    return f"the snapshot of {name} at index {index} differs from the log: {found}"
        return None

    def _expected(self, index: int) -> dict[str, object]:
        ledger = self._world.observer.ledger
        snapshot = Snapshot(index, ledger.committed[index - 1].term, ledger.configuration_at(index))
        machine = self._world.get(Reference).at(index).machine
        with default_sizes(), closing(machine.view()) as view:
            meta = SnapshotMeta(CLUSTER_ID, snapshot, view.revision, view.compact_revision, view.keys)
            return {"header": meta, **snapshot_rows(view.blocks())}


def equal_content(node: Node, reference: Reference) -> str | None:
    """Describe how a member's state differs from the replayed log, or return None."""
    found = reference.difference(node.machine, node.applied_index)
    where = f"the state of n{node.member_id} at index {node.applied_index}"
    return f"{where} differs from the committed log: {found}" if found else None


def bounded(node: Node, snapshot_count: int) -> str | None:
    """Describe a log that has outgrown its bound, or return None."""
    status = node.status()
    held = status.log.last_index - status.log.first_index + 1
    limit = 3 * snapshot_count + MAX_EXTRA_ENTRIES
    return f"the log holds {held} entries; the limit is {limit}" if held > limit else None

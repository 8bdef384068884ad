"""Checks at the end of a run.

Raft's invariants are checked after every step by the invariant observer. The checks here need the whole run:
they compare the clients' responses, the snapshot files and every member's state with the model.
"""

from collections.abc import Callable
from math import ceil, isinf

from raftkv.errors import RaftKvError
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv
from raftkv.lab.checkers.verdict import Validity, blamed_by
from raftkv.lab.checkers.wrong_answer import first_wrong_answer
from raftkv.lab.sim.api.content import difference_from_model, machine_in
from raftkv.lab.sim.api.history import History, history_of
from raftkv.lab.sim.difference import difference
from raftkv.lab.sim.failure import CheckFailed
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.members import CLUSTER_ID, SNAPSHOTS
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import MAX_CLIENTS, operation_text
from raftkv.raft import Snapshot
from raftkv.server.node.node import Node
from raftkv.server.storage.snapshot_format import SnapshotDecoder, SnapshotMeta
from raftkv.trace import Event, SnapshotTaken

MAX_EXTRA_ENTRIES = 5_500
"""Entries that a log may hold beyond three times ``snapshot-count`` before the check "bounds" fails.

This allows for the tail retained for slow followers, plus one batch.
"""

MAX_CHECKED_SNAPSHOTS = 16
"""Snapshot files of a run that are loaded and compared. Of more files, an evenly spaced sample is."""

CHECK_NAMES = {MvccKv.name: "linearizability", CasRegister.name: "linearizability"}
"""The check name for each model whose verdicts do not name an anomaly."""


def anomaly_of(finding: Finding, number_at: Callable[[int, float], int]) -> CheckFailed | None:
    """Return the failure of a finding, at the time at which a client observed it, or None if it is valid.

    ``number_at`` returns the number of the operation that a client was running at a time.
    """
    model, verdict = finding.model, finding.verdict
    if verdict.validity is Validity.VALID:
        return None
    wrong = None
    if finding.records and (first := first_wrong_answer(finding.records, model, verdict)):
        wrong, verdict = first.operation, first.verdict
    if verdict.anomalies:
        check, detail, operations = verdict.anomalies[0]
        wrong = wrong or blamed_by(verdict.anomalies[0])
    else:
        parts = [verdict.reason] if verdict.reason else []
        parts += [f"cannot be linearized: {operation_text(operation)}" for operation in verdict.refused[:3]]
        check, detail = CHECK_NAMES.get(model, model), f"{verdict.validity.value}: {'; '.join(parts)}"
        operations = verdict.refused
    if wrong is None:
        return CheckFailed(check, detail, max(map(_ended, operations), default=None))
    client = wrong.process % MAX_CLIENTS  # a process number is that plus a multiple of ``MAX_CLIENTS``
    number = number_at(client, wrong.call)
    return CheckFailed(
        check, detail, _ended(wrong), client=client, request=operation_text(wrong), operation=number
    )


def _ended(operation: Operation) -> float:
    """Return the operation's completion time, or its invocation time if it never completed."""
    ended = operation.returned
    return operation.call if ended is None or isinf(ended) else ended


class SnapshotRecorder(Listener):
    """Keeps every snapshot file that a member writes, for comparison with the model."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._files: dict[int, dict[bytes, int]] = {}  # by index: each content, and who wrote it first

    def happened(self, node: int, event: Event) -> None:
        """Keep the content of a snapshot file that a member has just written."""
        if isinstance(event, SnapshotTaken):
            member, start = self._world.members[node], f"{SNAPSHOTS}/{event.snapshot_index:016x}-"
            for path in member.disk.names:
                if path.startswith(start) and path.endswith(".snap"):
                    files = self._files.setdefault(event.snapshot_index, {})
                    files.setdefault(bytes(member.disk.content(path)), node)

    def check(self) -> None:
        """Raise CheckFailed for the first snapshot that differs from the model at its index."""
        files = [(index, content) for index in sorted(self._files) for content in self._files[index]]
        stride = max(1, ceil(len(files) / MAX_CHECKED_SNAPSHOTS))
        for position, (index, content) in enumerate(files):
            is_sampled = position % stride == 0
            if not self._world.applies("snapshot content", is_sampled):
                continue
            if found := self._difference(index, content):
                member = self._files[index][content]
                detail = f"the snapshot of n{member} at index {index} differs from the log: {found}"
                raise CheckFailed("snapshot content", detail, members=(member,), log_index=index)

    def _difference(self, index: int, content: bytes) -> str:
        """Describe how a snapshot file differs from the model at ``index``, or return ""."""
        ledger, history = self._world.observer.ledger, history_of(self._world)
        decoder = SnapshotDecoder("the file")
        try:
            machine = machine_in(decoder, content)
        except RaftKvError as error:
            return str(error)
        store = history.states[index].store
        snapshot = Snapshot(index, ledger.committed[index - 1].term, ledger.configuration_at(index))
        header = SnapshotMeta(CLUSTER_ID, snapshot, store.revision, store.compact_revision, len(store.now))
        return difference(decoder.meta, header, "header") or difference_from_model(machine, index, history)


def check_content(node: Node, history: History) -> None:
    """Raise CheckFailed if a member's state differs from the model."""
    index = node.applied_index
    if found := difference_from_model(node.machine, index, history):
        detail = f"the state of n{node.member_id} at index {index} differs from the committed log: {found}"
        raise CheckFailed("equal content", detail, members=(node.member_id,), log_index=index)


def check_bounds(node: Node, snapshot_count: int) -> None:
    """Raise CheckFailed if a member's log has outgrown its bound."""
    log = node.status().log
    held = log.last_index - log.first_index + 1
    limit = 3 * snapshot_count + MAX_EXTRA_ENTRIES
    if held > limit:
        detail = f"the log holds {held} entries; the limit is {limit}"
        raise CheckFailed("bounds", detail, members=(node.member_id,))

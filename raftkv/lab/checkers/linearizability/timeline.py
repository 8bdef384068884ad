"""Operations arranged by the revisions in their responses, and the real-time checks on that arrangement."""

from collections.abc import Hashable, Sequence
from itertools import takewhile
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import NEVER, Operation, Outcome
from raftkv.lab.checkers.linearizability.mvcc_kv import (
    Kv,
    MvccKv,
    Request,
    changes_state,
    done_requests,
    result_of,
    revision_of,
)
from raftkv.lab.checkers.verdict import Validity, Verdict


class Slot(NamedTuple):
    """One revision: the successful operation that created it, if any, and those that only observed it."""

    revision: int
    change: Operation | None
    seen: list[Operation]
    gap: bool
    """Whether an indeterminate operation must have created it."""

    def answered(self) -> list[Operation]:
        """Return the successful operations at this revision, the change first."""
        return [self.change, *self.seen] if self.change is not None else self.seen


class Timeline(NamedTuple):
    """The revisions in order, and the indeterminate operations in call order."""

    slots: list[Slot]
    unanswered: list[Operation]

    def order_before(self, operation: Operation) -> tuple[Operation, ...]:
        """Return the successful operations that precede this one."""
        answered = (one for slot in self.slots for one in slot.answered())
        return tuple(takewhile(lambda one: one is not operation, answered))


class _ByRevision(NamedTuple):
    """The successful operations by the revision that they created or saw, and the indeterminate ones."""

    changes: dict[int, Operation]
    seen: dict[int, list[Operation]]
    unanswered: list[Operation]


def build_timeline(operations: Sequence[Operation], model: MvccKv) -> Timeline | Verdict | None:
    """Return the timeline; a verdict if the revisions conflict; or None if a response lacks its revision."""
    groups = _ByRevision(changes={}, seen={}, unanswered=[])
    for operation in operations:
        if operation.outcome is Outcome.UNKNOWN:
            groups.unanswered.append(operation)
            continue
        revision = revision_of(operation)
        if revision is None:
            return None
        if not changes_state(operation):
            groups.seen.setdefault(revision, []).append(operation)
        elif groups.changes.setdefault(revision, operation) is not operation:  # another one created it
            both = (groups.changes[revision], operation)
            return invalid(f"two operations made revision {revision}", placed=(), refused=both)
    groups.unanswered.sort(key=lambda operation: operation.call)
    return _slots(groups, model.initial_revision)


def invalid(reason: str, placed: tuple[Operation, ...], refused: tuple[Operation, ...]) -> Verdict:
    """Return the verdict on a history that has no order."""
    return Verdict(Validity.INVALID, len(placed) + len(refused), reason, placed, refused)


def _slots(groups: _ByRevision, initial: int) -> Timeline | Verdict:
    """Build the timeline, with a gap for each revision that no successful operation created.

    Returns a verdict if a revision precedes ``initial``, or if there are too few operations to fill the gaps.
    """
    changes, seen = groups.changes, groups.seen
    # ``changes`` and ``seen`` map a revision to the write that created it, and to the reads that saw it. A
    # write that created revision r shows that the store was at r - 1.
    before_changes = [revision - 1 for revision in changes]
    lowest = min([initial, *seen, *before_changes])
    if lowest < initial:
        too_early = seen.get(lowest) or [changes[lowest + 1]]
        return invalid(f"the store begins at revision {initial}", placed=(), refused=tuple(too_early))
    last = max([initial, *seen, *changes])
    missing = last - initial - len(changes)
    if missing > len(groups.unanswered):
        reason = (
            f"{missing} revisions up to {last} were made by no answered operation, "
            f"and there are only {len(groups.unanswered)} without an answer"
        )
        at_last_revision = seen.get(last) or [changes[last]]
        return invalid(reason, placed=(), refused=tuple(at_last_revision))
    slots = [Slot(initial, None, seen.get(initial, []), gap=False)]
    for revision in range(initial + 1, last + 1):
        change = changes.get(revision)
        slots.append(Slot(revision, change, seen.get(revision, []), gap=change is None))
    return Timeline(slots, groups.unanswered)


def real_time_violation(timeline: Timeline) -> Verdict | None:
    """Return an invalid verdict if the revision order contradicts the real-time order.

    No operation may return before the call of one that precedes it. A change precedes the reads of its
    revision, but those reads may be in any order.
    """
    latest: Operation | None = None  # of the preceding operations, the one that was called last
    for slot in timeline.slots:
        change = [] if slot.change is None else [slot.change]
        # Compare a whole group with ``latest`` before updating that: within a group, any order is fine.
        for unordered in (change, slot.seen):
            for operation in unordered:
                if latest is not None and returned(operation) < latest.call:
                    reason = (
                        f"an operation with revision {revision_of(operation)} had returned before one with "
                        f"revision {revision_of(latest)} was called, which must come first"
                    )
                    return invalid(reason, timeline.order_before(operation), (operation, latest))
            for operation in unordered:
                if latest is None or operation.call > latest.call:
                    latest = operation
    return None


def returned(operation: Operation) -> float:
    """Return when the operation returned, or ``NEVER``."""
    return NEVER if operation.returned is None else operation.returned


def latest_calls(timeline: Timeline) -> dict[int, float]:
    """Return for each gap the latest time at which the operation that fills it can have been called.

    A gap is a revision that no successful operation created. The indeterminate one that did precedes all
    operations with that revision or a later one, so it was called before any of them returned.
    """
    limits: dict[int, float] = {}
    earliest = NEVER
    for slot in reversed(timeline.slots):
        earliest = min([earliest, *map(returned, slot.seen)])
        if slot.gap:
            limits[slot.revision] = earliest
        if slot.change is not None:
            earliest = min(earliest, returned(slot.change))
    return limits


def evidence_of(timeline: Timeline) -> dict[int, dict[Hashable, Kv]]:
    """Return what reads reveal of each gap, a revision that no successful operation created.

    A get whose result has the gap as its mod_revision shows a write made there. The result maps each gap to
    those keys and their states.
    """
    evidence: dict[int, dict[Hashable, Kv]] = {slot.revision: {} for slot in timeline.slots if slot.gap}
    for slot in timeline.slots:
        for operation in slot.answered():
            for request, result in done_with_results(operation):
                match request, result:
                    case ("get", key), (_, _, mod_revision, _) if mod_revision in evidence:
                        evidence[mod_revision].setdefault(key, Kv(*result))
    return evidence


def done_with_results(operation: Operation) -> list[tuple[Request, Any]]:
    """Return the gets, puts and deletes that a successful operation executed, each with its result."""
    if operation.name != "txn":
        return [(operation.input, result_of(operation))]
    _succeeded, results = result_of(operation)
    return list(zip(done_requests(operation), results, strict=True))

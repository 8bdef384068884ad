"""Resolution of indeterminate operations from the change log, which etcd calls patching a history.

The change log decides the outcome of most indeterminate operations. One whose value was written took effect
at that revision, and one whose value was never written had no effect. That leaves almost nothing to search.
It also makes the check stricter, because the change log must agree with the responses.

The check then trusts the change log. It misses a bug that corrupts the log on all members alike, if every
response still fits. Raft's invariants and the durability check cover that case.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence

from raftkv.lab.checkers.history import NEVER, Operation, Outcome
from raftkv.lab.checkers.linearizability.mvcc_kv import Request, could_change, puts_in

Write = tuple[Hashable, Hashable | None]
"""A key and the value written to it; None is a deletion."""

Writes = Mapping[int, Iterable[Write]]
"""Revision -> the writes made at it."""


def patch_history(history: Sequence[Operation], writes: Writes) -> list[Operation]:
    """Return an ``mvcc-kv`` history with its indeterminate operations resolved where the writes allow it.

    An operation that took effect becomes a successful one with its revision, which never returned. One that
    had no effect is dropped. An operation stays indeterminate if it writes no unique value, if its value was
    written at several revisions, if both of its branches could have written it, or if it includes a read.
    """
    written_at = {revision: frozenset(written) for revision, written in writes.items()}
    revisions_of: dict[Write, list[int]] = {}
    for revision, written in written_at.items():
        for write in written:
            revisions_of.setdefault(write, []).append(revision)
    writers = Counter(write for operation in history for write in dict.fromkeys(puts_of(operation)))
    patched = []
    for operation in history:
        if operation.outcome is not Outcome.UNKNOWN or not _is_identifiable(operation, writers):
            patched.append(operation)
            continue
        revisions = {revision for put in puts_of(operation) for revision in revisions_of.get(put, ())}
        if not revisions:
            continue  # it had no effect
        if len(revisions) == 1:
            [revision] = revisions
            patched.append(_as_successful(operation, revision, written_at[revision]))
        else:
            patched.append(operation)  # applied twice; it can explain only one of the revisions
    return patched


def _branches(request: Request) -> list[tuple[bool, tuple[Request, ...]]]:
    """Return each branch as (whether the compares succeeded, requests). Only a txn has two."""
    match request:
        case ("txn", _, then, orelse):
            return [(True, then), (False, orelse)]
    return [(True, (request,))]


def puts_of(operation: Operation) -> list[Write]:
    """Return the (key, value) pairs that an operation puts in any of its branches."""
    return [put for _, branch in _branches(operation.input) for put in puts_in(branch)]


def _is_identifiable(operation: Operation, writers: Counter[Write]) -> bool:
    """Return whether each branch that writes puts a value that no other operation puts.

    The change log then shows whether the operation took effect. ``writers`` counts the operations that may
    put each (key, value).
    """
    for _succeeded, branch in _branches(operation.input):
        writes = any(map(could_change, branch))
        if writes and not any(writers[put] == 1 for put in puts_in(branch)):
            return False
    return True


def _as_successful(operation: Operation, revision: int, written: frozenset[Write]) -> Operation:
    """Return an indeterminate operation as a successful one, given what was ``written`` at its revision.

    The response is reconstructed from the one branch whose puts were all written. If there is not exactly
    one, or it has a get, the operation is returned unchanged.
    """
    fitting = [
        (succeeded, branch)
        for succeeded, branch in _branches(operation.input)
        if puts_in(branch) and written.issuperset(puts_in(branch))
    ]
    if len(fitting) != 1:
        return operation
    [(succeeded, branch)] = fitting
    results: list[int | None] = []
    for request in branch:
        match request:
            case ("get", _):
                return operation  # the writes do not show what it read
            case ("delete", key):
                deleted_keys = 1 if (key, None) in written else 0
                results.append(deleted_keys)
            case _:
                results.append(None)  # a put has no result
    result = (succeeded, tuple(results)) if operation.name == "txn" else None
    return operation._replace(returned=NEVER, output=(revision, result), outcome=Outcome.OK)

"""Checks of a kv workload's history, against the model and against the change log."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from raftkv.lab.checkers.history import NEVER, Change, Operation, Outcome
from raftkv.lab.checkers.linearizability.check import check
from raftkv.lab.checkers.linearizability.mvcc_kv import (
    OTHERS,
    MvccKv,
    changes_state,
    done_requests,
    puts_in,
    revision_of,
)
from raftkv.lab.checkers.linearizability.patch import Write, patch_history, puts_of
from raftkv.lab.checkers.linearizability.timeline import done_with_results
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict, WrongAnswerAnomaly
from raftkv.lab.workloads.port import ChangeHistory
from raftkv.text.values import plain

EXACTLY_ONCE = "exactly once"

Writes = Mapping[int, set[Write]]
Owns = Callable[[str], bool]


class PastRead(NamedTuple):
    """The result of reading ``key`` at an older revision. ``value`` is None if the key did not exist."""

    revision: int
    key: str
    value: str | None


def judge(
    history: Sequence[Operation],
    past: Sequence[PastRead],
    truth: ChangeHistory | None,
    owns: Owns,
    initial_revision: int = 1,
) -> Verdict:
    """Check that a history is linearizable and agrees with ``truth``, the store's change log.

    The history is about the keys for which ``owns`` is true; other workloads may write to the rest. ``past``
    has the reads at older revisions. The change log resolves indeterminate operations. It must contain every
    acknowledged write, and nothing that no client requested. Without it, only linearizability is checked, and
    revisions that other workloads created would look like skipped ones.
    """
    model = MvccKv(initial_revision)
    if truth is None:
        return check(history, model)
    known = with_others(history, truth, owns, initial_revision)
    writes = writes_of(truth, owns)
    verdict = check(patch_history(known, writes), model)
    if verdict.validity is not Validity.VALID:
        return verdict
    found = durability(history, writes) or exactly_once(history, writes) or past_reads(past, truth)
    if found is None:
        return verdict
    return Verdict(Validity.INVALID, verdict.steps, found.text, anomalies=(found,))


def with_others(
    history: Sequence[Operation], truth: ChangeHistory | None, owns: Owns, initial_revision: int = 1
) -> list[Operation]:
    """Return the history plus a placeholder put for each revision that another workload created.

    The model would otherwise see revisions being skipped. Each placeholder spans the whole run, so the
    checker may order it anywhere. ``truth`` is the store's change log, and ``owns`` tests for this workload's
    keys.
    """
    if truth is None:
        return list(history)
    own = {change.revision for change in truth.changes if owns(text(change.key))}
    others = dict.fromkeys(change.revision for change in truth.changes if change.revision not in own)
    begun = min((operation.call for operation in history), default=0.0)
    placeholders = [
        Operation(
            process=-revision,  # a process of its own
            call=begun,
            returned=NEVER,
            input=("put", OTHERS, str(revision)),
            output=(revision, None),
        )
        for revision in others
        if revision > initial_revision
    ]
    return [*history, *placeholders]


def text(data: bytes) -> str:
    """Decode a key or value as the history has it."""
    return data.decode("utf-8", "backslashreplace")


def writes_of(truth: ChangeHistory, owns: Owns) -> dict[int, set[Write]]:
    """Return the writes to owned keys, by revision."""
    writes: dict[int, set[Write]] = {}
    for change in truth.changes:
        key = text(change.key)
        if owns(key):
            value = None if change.value is None else text(change.value)
            writes.setdefault(change.revision, set()).add((key, value))
    return writes


def durability(history: Sequence[Operation], writes: Writes) -> Anomaly | None:
    """Return the first acknowledged write that the change log lacks at its revision, or None."""
    for operation in history:
        if operation.outcome is not Outcome.OK:
            continue
        revision = revision_of(operation)
        wrote = set(puts_in(done_requests(operation)))
        if wrote and not wrote <= writes.get(revision or 0, set()):
            message = f"{plain(operation.input)} was acknowledged at revision {revision}, but was lost"
            return WrongAnswerAnomaly("durability", message, (operation,))
    return None


def exactly_once(history: Sequence[Operation], writes: Writes) -> Anomaly | None:
    """Return the first change that was not requested, differs from its response, or happened twice.

    Values are unique, so a value identifies its writer. An indeterminate delete cannot be identified.
    """
    # ``writes`` has the (key, value) pairs that the change log shows at each revision. A delete has None.
    answered = [one for one in history if one.outcome is Outcome.OK and changes_state(one)]
    by_revision = {revision_of(one): one for one in answered}
    owners: dict[Write, list[Operation]] = {}  # the operations that requested each put
    for operation in history:
        for put in puts_of(operation):
            owners.setdefault(put, []).append(operation)
    first_revision: dict[Write, int] = {}
    for revision, written in writes.items():
        writer = by_revision.get(revision)
        if writer is not None and (wrote := _reported_writes(writer)) != written:
            message = (
                f"revision {revision} wrote {_named(written)}, but the response reported {_named(wrote)}"
            )
            return WrongAnswerAnomaly(EXACTLY_ONCE, message, (writer,))
        for write in sorted(written, key=repr):
            _key, value = write
            if value is not None and (anomaly := _not_owned(write, owners.get(write, []))):
                return anomaly
            earlier = first_revision.setdefault(write, revision)
            if earlier != revision and len(owners.get(write, [])) == 1:
                message = f"{_named([write])} was done at revision {earlier} and again at {revision}"
                return WrongAnswerAnomaly(EXACTLY_ONCE, message, tuple(owners[write]))
    return None


def _not_owned(write: Write, owners: list[Operation]) -> Anomaly | None:
    """Return an anomaly if none of the operations that requested a write can have made it."""
    if not owners:
        return Anomaly(EXACTLY_ONCE, f"{_named([write])} was written, but no client requested it")
    if all(owner.outcome is Outcome.FAIL for owner in owners):
        message = f"{_named([write])} was written, but its request had failed"
        return WrongAnswerAnomaly(EXACTLY_ONCE, message, tuple(owners[:1]))
    return None


def _named(writes: Iterable[Write]) -> str:
    return ", ".join(f"{key}={plain(value)}" for key, value in sorted(writes, key=repr)) or "nothing"


def _reported_writes(operation: Operation) -> set[Write]:
    """Return the writes that a successful operation reports."""
    writes: set[Write] = set()
    for request, result in done_with_results(operation):
        match request:
            case ("put", key, value):
                writes.add((key, value))
            case ("delete", key) if result:  # the number of keys that it deleted
                writes.add((key, None))
    return writes


def past_reads(reads: Iterable[PastRead], truth: ChangeHistory) -> Anomaly | None:
    """Return the first read at an older revision that contradicts the change log, or None."""
    changes_of: dict[str, list[Change]] = {}
    for change in truth.changes:
        changes_of.setdefault(text(change.key), []).append(change)
    for revision, key, value in reads:
        logged = _value_at(changes_of.get(key, []), revision)
        if value != logged:
            message = f"{key} at revision {revision} was read as {plain(value)}, and was {plain(logged)}"
            return Anomaly("past reads", message)
    return None


def _value_at(changes: list[Change], revision: int) -> str | None:
    """Return a key's value at a revision, given all changes of that key."""
    count = bisect_right(changes, revision, key=lambda change: change.revision)
    value = changes[count - 1].value if count else None
    return None if value is None else text(value)

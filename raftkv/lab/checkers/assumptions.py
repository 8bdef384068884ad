"""Describes what the verdict on a history of events rests on, and what the history leaves unchecked."""

import re
from collections.abc import Hashable, Iterator, Mapping
from typing import Any

from raftkv.lab.checkers.elle.levels import STRICT, level_named
from raftkv.lab.checkers.formats.event_log import EventLog
from raftkv.lab.checkers.formats.records import (
    BANK,
    COUNTER,
    LIST_APPEND,
    RW_REGISTER,
    SET,
    TRANSACTIONAL,
    Records,
)
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.custom import CUSTOM
from raftkv.lab.checkers.values import show

_ATOMIC = "every operation appears to take effect at one instant between its call and its response"
_PROPERTIES = {
    "cas-register": f"each register should be linearizable: {_ATOMIC}",
    "kv-append": f"each key should be linearizable: {_ATOMIC}",
    "mvcc-kv": f"the store, with its revisions, should be linearizable: {_ATOMIC}",
    "mutex": "each lock should be linearizable: it is never acquired again before it is released",
    CUSTOM: f"each key should be linearizable under the given model: {_ATOMIC}",
    BANK: "each read should show the same accounts and total; single transfers are not traced",
    SET: "the set should be linearizable: a read has every acknowledged element, and none that was not added",
    COUNTER: "each read should lie between the sums of the acknowledged and the attempted additions",
    "watch": "each watch should receive every change of its keys, once and in the order of their revisions",
    "lease": "a lease and its keys should last while it is renewed, and go when it expires or is revoked",
    "lock": "a lock should have one holder at a time, or else fencing should refuse the older one's writes",
    "election": "an election should have one leader at a time, and observers should see the leaders in order",
}
_NULL = {LIST_APPEND: "the list is empty", SET: "the set is empty", BANK: "there are no accounts"}
_NOT_FOUND = re.compile(r"not.?found|not.exist", re.IGNORECASE)


def describe_check(model: str, consistency: str = STRICT) -> str:
    """Return one sentence on the property that a model checks. Only transactions have a ``consistency``."""
    if model not in TRANSACTIONAL:
        return _PROPERTIES[model]
    level = level_named(consistency)
    return f"transactions should be {level.name}: {level.meaning}"


def of_model(model: str, header: Mapping[str, Any], *, ignore_nulls: bool) -> Iterator[str]:
    """Yield the property that is checked, the initial state and the meaning of null."""
    yield describe_check(model, header.get("consistency", STRICT))
    if model == RW_REGISTER and header.get("writes_follow_reads"):
        yield "a write follows the version that its transaction read, at every level"
    elif model == RW_REGISTER:
        yield (
            "below snapshot isolation, a write may precede the version that it read; "
            "--writes-follow-reads rules that out"
        )
    if model == CUSTOM:
        return
    if model == "mutex":
        yield "a lock starts free, and any process may release it"
        return
    yield _initial_state(model, header)
    if ignore_nulls and model not in (*TRANSACTIONAL, "mvcc-kv"):
        yield "a read of null observed nothing, and is skipped (--null-reads ignore)"
    else:
        flag = " (--null-reads ignore does not apply to this model)" if ignore_nulls else ""
        yield f"a read of null means that {_NULL.get(model, 'there is no value')}{flag}"


def _initial_state(model: str, header: Mapping[str, Any]) -> str:
    initial = header.get("initial")
    if model in ("cas-register", RW_REGISTER):
        return f"a register starts {'without a value' if initial is None else f'at {show(initial)}'}"
    if model == "kv-append":
        return f"a key starts {f'as {show(initial)}' if initial else 'empty'}"
    if model == "mvcc-kv":
        revision = header.get("initial_revision", 1)
        return f"the store starts empty at revision {revision}, and no other client changed it"
    if model == COUNTER:
        return f"the counter starts at {initial or 0}"
    if model == BANK:
        total, accounts = (
            "as in the first read" if header.get(one) is None else show(header[one])
            for one in ("total", "accounts")
        )
        negative = "may" if header.get("negative_balances") else "must not"
        return f"the total is {total}, the accounts are {accounts}, and a balance {negative} be negative"
    return "the set starts empty" if model == SET else "each list starts empty"


def of_file(log: EventLog, records: Records) -> Iterator[str]:
    """Yield the conventions by which the file was read, as far as they applied to anything in it."""
    if log.independent:
        yield "values are [key value] pairs of jepsen.independent, and each key is checked alone"
    if any(map(is_failed_comparison, records.operations)):
        yield "a failed cas without an error found another value than it expected"
    if any(_lacks_revision(event.value) for event in log.events if isinstance(event.f, list | tuple)):
        yield 'a result without "rev" may have had any revision'
    outcomes = {one.outcome for one in records.operations}
    if Outcome.FAIL in outcomes:
        yield "a skipped operation had no effect and observed nothing"
    if Outcome.UNKNOWN in outcomes:
        yield "an indeterminate operation may take effect at any time after its call, or never"
    if log.other_lines:
        yield f"lines that are not client events do not matter ({log.other_lines:,} ignored)"
    if log.unread_fields:
        yield f"these fields do not matter: {', '.join(sorted(log.unread_fields)[:10])}"


def _lacks_revision(result: Any) -> bool:
    return isinstance(result, dict) and result.get("rev") is None


def is_failed_comparison(operation: Operation) -> bool:
    """Return whether an operation is a cas that compared unequal."""
    return operation.input[0] == "cas" and operation.output is False


def is_observation(operation: Operation) -> bool:
    """Return whether an operation completed with a result that could contradict the model."""
    if operation.outcome is not Outcome.OK:
        return False
    name, output = operation.input[0], operation.output
    if name == "txn" and len(operation.input) == 2:
        return any(step[0] == "r" for step in operation.input[1])
    return name in ("read", "get", "cas") or output not in (None, (None, None))


def gaps(log: EventLog, records: Records, model: str) -> Iterator[str]:
    """Yield warnings about lost writes that the history could not reveal."""
    last_read: dict[Hashable, float] = {}
    writes: list[tuple[Hashable, float]] = []
    for key, operation in zip(records.keys, records.operations, strict=True):
        if operation.outcome is not Outcome.OK or model in (BANK, "mvcc-kv", "mutex", CUSTOM):
            continue
        steps = operation.input[1] if model in TRANSACTIONAL else [(operation.input[0], key)]
        for name, on, *_ in steps:
            if name in ("read", "get", "r", "cas"):
                last_read[on] = operation.call
            if name not in ("read", "get", "r") and not is_failed_comparison(operation):
                writes.append((on, operation.returned or 0))
    if unread := sum(last_read.get(key, -1) <= returned for key, returned in writes):
        noun = {SET: "add", COUNTER: "add", LIST_APPEND: "append"}.get(model, "write")
        yield f"no read followed {unread:,} of {len(writes):,} acknowledged {noun}s; a loss would not show"
    failed = (one for one in log.events if one.type == "fail" and one.f in ("read", "get"))
    if absent := sum(_NOT_FOUND.search(str(one.error)) is not None for one in failed):
        yield f'reads that failed with "not found" are skipped ({absent:,}); an ok with null is checked'

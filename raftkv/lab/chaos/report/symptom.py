"""The symptom of a failure: the requests around a wrong answer about a register, or a stall."""

import json
from collections.abc import Sequence
from math import inf
from typing import Any, NamedTuple

from raftkv.lab.chaos.checks.coverage import UNAVAILABLE_SECONDS
from raftkv.lab.chaos.checks.verdict import timed
from raftkv.lab.chaos.clients.calls import as_text
from raftkv.lab.chaos.record import ClientOperation, Record
from raftkv.lab.checkers.formats.reader import parse_history
from raftkv.lab.checkers.history import Operation, Outcome, returned
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.workloads.record import MAX_CLIENTS, client_name, operation_text
from raftkv.text.values import counted

STALLS = ("progress", "last words", "healing")
"""The checks that fail if the system stops serving."""

LATE_REPLY_SECONDS = 0.2
"""A write whose reply takes longer becomes two events, since faults may come in between."""

RULE_SECONDS, RULE_LEAD_SECONDS = 3.0, 0.5
"""If a rule was broken this shortly before the write, the story begins a moment before that instead."""


class Symptom(NamedTuple):
    """The clients' ``events``, each a time and a clause. The story runs from ``begin`` to ``end``."""

    begin: float
    end: float
    events: Sequence[tuple[float, str]]
    is_stall: bool = False


def symptom_of(record: Record) -> Symptom | None:
    """Return the symptom of a violation on a register or of a stall, and None for any other run."""
    invalid = {one.model: one.verdict for one in record.findings if one.verdict.validity is Validity.INVALID}
    if CasRegister.name in invalid:
        return _wrong_answer(record, invalid[CasRegister.name])
    if record.stalled_kinds or not invalid.keys().isdisjoint(STALLS):
        return _stall(record)
    return None


def _stall(record: Record) -> Symptom | None:
    # If only one kind of request has stalled, the others may go on succeeding.
    kind = record.stalled_kinds[0] if len(record.stalled_kinds) == 1 else ""
    requests = [one for one in record.operations if one.words.startswith(kind)]
    last = max((one for one in requests if one.outcome == "ok"), key=_end, default=None)
    if last is None:
        return None
    begin, end = _end(last), max(map(_end, requests))
    if end - begin < UNAVAILABLE_SECONDS:
        return None
    later = counted(sum(one.call > begin for one in requests), kind or "request")
    success = (
        f"the last {kind or 'request'} succeeds: {client_name(last.process)} asks {last.node} to {last.words}"
    )
    return Symptom(
        begin, end, [(begin, success), (end, f"the run gives up, after {later} in vain")], is_stall=True
    )


def _end(operation: ClientOperation) -> float:
    return operation.returned or operation.call


def _wrong_answer(record: Record, verdict: Verdict) -> Symptom | None:
    named = [one for anomaly in verdict.anomalies for one in anomaly.operations] or verdict.refused
    if not named:
        return None
    wrong = min(named, key=returned)
    if (request := request_of(record.operations, wrong)) is None:
        return None
    end = _end(request)
    history = [one for one in _history(record, wrong.key) if one.call < end and one.call != wrong.call]
    contradicted = _contradicted(wrong, history)
    # The write of the value that the wrong answer saw may be much older, and then it is only mentioned.
    origin = _writes_of(_value_seen(wrong), history)[-1:]
    told = dict.fromkeys([*origin, *contradicted])
    events = [event for one in told for event in _events(one, request_of(record.operations, one))]
    begin = min(one.call for one in [wrong, *(contradicted or origin)])
    rule = record.facts.get("broken_rule")
    if rule and rule["time"] is not None and begin - RULE_SECONDS < rule["time"] < begin:
        begin = max(0.0, rule["time"] - RULE_LEAD_SECONDS)
    return Symptom(begin, end, [*events, (end, f"wrong answer: {_exchange(wrong, request)}")])


def _contradicted(wrong: Operation, history: Sequence[Operation]) -> list[Operation]:
    """Return the last write that a wrong answer contradicts, and a read of it if it was unacknowledged."""
    before = [one for one in history if one.outcome is Outcome.OK and returned(one) < wrong.call]
    last = max((one for one in before if _contradicts(wrong, one)), key=returned, default=None)
    if last is None:
        return [one for one in history if _may_write(one)][-1:]
    if last.name != "read":
        return [last]
    writes = [one for one in _writes_of(last.output, history) if one.call < returned(last)][-1:]
    return writes if writes and writes[0] in before else [*writes, last]


def _contradicts(wrong: Operation, earlier: Operation) -> bool:
    """Return whether an answer is impossible with the value that an earlier operation read or wrote."""
    if earlier.output is False:  # a refused cas does not tell the value
        return False
    value = earlier.output if earlier.name == "read" else earlier.input[-1]
    is_same: bool = value == _value_seen(wrong)
    return is_same if wrong.output is False else not is_same


def _may_write(operation: Operation) -> bool:
    return operation.name != "read" and operation.output is not False


def _writes_of(value: Any, history: Sequence[Operation]) -> list[Operation]:
    """Return the operations that try to write a value. Those that were refused count only if all were."""
    writes = [one for one in history if one.name != "read" and one.input[-1] == value]
    return [one for one in writes if _may_write(one) and one.outcome is not Outcome.FAIL] or writes


def _value_seen(operation: Operation) -> Any:
    """Return what a read has returned, or what a cas has expected."""
    return operation.input[2] if operation.name == "cas" else operation.output


def _history(record: Record, key: Any) -> list[Operation]:
    """Return the operations on one register in the order of their calls, with times in seconds."""
    header, *lines = record.histories[CasRegister.name]
    events = [event for event in map(json.loads, lines) if event["key"] == key]
    recorded = parse_history("\n".join([header, *map(json.dumps, events)]), CasRegister.name)
    return list(timed(recorded.operations, [event["time"] for event in events]))


def request_of(requests: Sequence[ClientOperation], operation: Operation) -> ClientOperation | None:
    """Return the request that made an operation of a history. The client's earlier ones may still be open."""
    client = operation.process % MAX_CLIENTS
    own = (one for one in requests if one.process % MAX_CLIENTS == client)
    open_then = (one for one in own if one.call - 1e-6 <= operation.call <= (one.returned or inf))
    return max(open_then, key=lambda one: one.call, default=None)


def _events(operation: Operation, request: ClientOperation | None) -> list[tuple[float, str]]:
    if request is None:  # the run ended while it was in flight
        return [(operation.call, operation_text(operation))]
    if _end(request) - request.call <= LATE_REPLY_SECONDS:
        return [(_end(request), _exchange(operation, request))]
    client = client_name(request.process)
    reply = f"{client} gets the answer to its {operation.name}: {_answer(operation, request)}"
    return [(request.call, _question(operation, request)), (_end(request), reply)]


def _exchange(operation: Operation, request: ClientOperation) -> str:
    return f"{_question(operation, request)}: {_answer(operation, request)}"


def _question(operation: Operation, request: ClientOperation) -> str:
    values = [as_text(value) for value in operation.input[2:]]
    forms = {"read": "read key {}", "write": "set key {} to {}", "cas": "change key {} from {} to {}"}
    action = forms[operation.name].format(operation.key, *values)
    return f"{client_name(request.process)} asks {request.node} to {action}"


def _answer(operation: Operation, request: ClientOperation) -> str:
    if request.outcome != "ok":
        return request.error or "no reply"
    if operation.name == "read":
        return "no such key" if operation.output is None else as_text(operation.output)
    return "it does not have that value" if operation.output is False else "ok"

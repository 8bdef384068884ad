"""The symptom of a failure: the requests around the first wrong answer, or a stall."""

import json
from collections.abc import Sequence
from itertools import islice
from typing import Any

from raftkv.lab.chaos.checks.coverage import UNAVAILABLE_SECONDS
from raftkv.lab.chaos.checks.verdict import timed
from raftkv.lab.chaos.record import Record, Symptom
from raftkv.lab.chaos.report.contradiction import contradiction
from raftkv.lab.chaos.report.requests import LATE_REPLY_SECONDS, Words, end_of, request_of
from raftkv.lab.checkers.formats.history_jsonl import NEMESIS
from raftkv.lab.checkers.formats.reader import parse_history
from raftkv.lab.checkers.formats.records import parse_records
from raftkv.lab.checkers.history import Operation, Outcome, returned
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.prefixes import PREFIX_MODELS, shortest_invalid_prefix
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.workloads.record import client_name
from raftkv.text.values import counted

STALLS = ("progress", "last words", "healing")
"""The checks that fail if the system stops serving."""

MAX_SEARCHED_EVENTS = 300_000
"""Events that the search for the first wrong answer checks in all. Beyond them, the run gets no story."""

MAX_PREFIX_EVENTS = MAX_SEARCHED_EVENTS // 4
"""Events that are read for that search. It could not finish on a longer prefix."""

AFTERMATH_SECONDS = 1.0
"""The story begins this long before its first request, since damage often shows just after its fault."""

RULE_SECONDS, RULE_LEAD_SECONDS = 3.0, 0.5
"""If a rule was broken this shortly before the write, the story begins a moment before that instead."""


def symptom_of(record: Record) -> Symptom | None:
    """Return the symptom of the earliest wrong answer or of a stall, or None if there is neither."""
    invalid = {one.model: one.verdict for one in record.findings if one.verdict.validity is Validity.INVALID}
    models = [model for model in invalid if model in PREFIX_MODELS and model in record.histories]
    found = [_first_wrong_answer(record, model, MAX_SEARCHED_EVENTS // len(models)) for model in models]
    if CasRegister.name in invalid:
        found.append(_wrong_answer(record, invalid[CasRegister.name]))
    if symptoms := [one for one in found if one]:
        return min(symptoms, key=lambda one: one.end)
    if record.stalled_kinds or not invalid.keys().isdisjoint(STALLS):
        return _stall(record)
    return None


def _stall(record: Record) -> Symptom | None:
    # If only one kind of request has stalled, the others may go on succeeding.
    kind = record.stalled_kinds[0] if len(record.stalled_kinds) == 1 else ""
    requests = [one for one in record.operations if one.words.startswith(kind)]
    last = max((one for one in requests if one.outcome == "ok"), key=end_of, default=None)
    if last is None:
        return None
    begin, end = end_of(last), max(map(end_of, requests))
    if end - begin < UNAVAILABLE_SECONDS:
        return None
    later = counted(sum(one.call > begin for one in requests), kind or "request")
    success = (
        f"the last {kind or 'request'} succeeds: {client_name(last.process)} asks {last.node} to {last.words}"
    )
    return Symptom(
        begin, end, [(begin, success), (end, f"the run gives up, after {later} in vain")], is_stall=True
    )


def _first_wrong_answer(record: Record, model: str, max_events: int) -> Symptom | None:
    """Search a history of one of the ``PREFIX_MODELS``. Return None if ``max_events`` do not suffice."""
    lines = list(islice(record.histories[model], 1 + MAX_PREFIX_EVENTS))
    times = [event["time"] for event in map(json.loads, lines[1:]) if event["process"] != NEMESIS]
    records = parse_records("\n".join(lines), model, order="lines")
    if (prefix := shortest_invalid_prefix(records, model, max_events)) is None:
        return None
    found = contradiction(records, model, prefix, times)
    [wrong], others = timed([prefix.last], times), timed(dict.fromkeys(found.others), times)
    if (request := request_of(record.operations, wrong)) is None:
        return None
    words = Words(model, records.keys[records.operations.index(prefix.last)], found.cited)
    events = [event for one in others for event in words.events(one, request_of(record.operations, one))]
    end, text = end_of(request), f"wrong answer: {words.exchange(wrong, request)}{found.remark}"
    if end - request.call > LATE_REPLY_SECONDS:
        text += f" (asked at {request.call:.1f} s)"
    first_call = min(one.call for one in [wrong, *others])
    begin = min(max(0.0, first_call - AFTERMATH_SECONDS), _with_broken_rule(record, first_call))
    return Symptom(begin, end, [*events, (end, text)], model=model, operations=(*others, wrong))


def _with_broken_rule(record: Record, begin: float) -> float:
    """Return when a story begins whose first request is at ``begin``."""
    rule = record.facts.get("broken_rule")
    if rule and rule["time"] is not None and begin - RULE_SECONDS < rule["time"] < begin:
        return max(0.0, rule["time"] - RULE_LEAD_SECONDS)
    return begin


def _wrong_answer(record: Record, verdict: Verdict) -> Symptom | None:
    """Return the symptom of a violation on a register."""
    named = [one for anomaly in verdict.anomalies for one in anomaly.operations] or verdict.refused
    if not named:
        return None
    wrong = min(named, key=returned)
    if (request := request_of(record.operations, wrong)) is None:
        return None
    end = end_of(request)
    history = [one for one in _history(record, wrong.key) if one.call < end and one.call != wrong.call]
    contradicted = _contradicted(wrong, history)
    # The write of the value that the wrong answer saw may be much older, and then it is only mentioned.
    origin = _writes_of(_value_seen(wrong), history)[-1:]
    told = dict.fromkeys([*origin, *contradicted])
    words = Words(CasRegister.name)
    events = [event for one in told for event in words.events(one, request_of(record.operations, one))]
    begin = _with_broken_rule(record, min(one.call for one in [wrong, *(contradicted or origin)]))
    return Symptom(begin, end, [*events, (end, f"wrong answer: {words.exchange(wrong, request)}")])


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
    events = [
        event for event in map(json.loads, lines) if event["process"] != NEMESIS and event["key"] == key
    ]
    recorded = parse_history("\n".join([header, *map(json.dumps, events)]), CasRegister.name)
    return list(timed(recorded.operations, [event["time"] for event in events]))

"""The message diagram around a violation, as a document for ``raftkv.viewer``."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from heapq import nsmallest
from itertools import pairwise
from math import inf
from operator import attrgetter, itemgetter
from typing import Any, NamedTuple

from raftkv.lab.chaos.record import Record, Symptom
from raftkv.lab.chaos.report.requests import request_of
from raftkv.lab.chaos.report.wording import (
    check_sentence,
    check_title,
    rule_lines,
    run_title,
    shown_violation,
    story_lines,
)
from raftkv.lab.chaos.systems.maelstrom.history import NodeCall
from raftkv.lab.chaos.systems.maelstrom.journal import Traced
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import excerpt
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.workloads.record import client_name
from raftkv.viewer import FORMAT, Document

BEFORE_SECONDS, AFTER_SECONDS = 3.0, 0.2
"""Seconds shown before and after the violation."""

LEAD_SECONDS, STALL_SECONDS = 1.0, 5.0
"""Seconds shown before the story begins, and after the last success before a stall."""

MAX_EARLIER_ENTRIES = 1000
"""Entries of each log that are shown from before the diagram begins."""

MAX_MESSAGES, MAX_CALLS = 1000, 500
"""Of more messages or requests, the diagram has those that are nearest to its key moments."""

UNKNOWN = "The nodes are seen from outside, so their roles, terms and logs are not known."
INFERRED = "Roles, terms and logs are drawn as the nodes' messages show them."

Step = dict[str, Any]

_SENT = attrgetter("sent")


def diagram(record: Record, network: MessageNetwork, calls: Sequence[NodeCall], stopped: float) -> Document:
    """Return the diagram of a failed run: up to its first wrong answer, or else to the time ``stopped``."""
    lanes = network.nodes
    finding = next(one for one in record.findings if one.verdict.validity is Validity.INVALID)
    moment, lane = stopped, None  # when and at which node the failure is drawn
    symptom = record.symptom
    if violation := shown_violation(record):
        finding, moment = violation.finding, min(stopped, violation.moment)
        if (wrong := violation.wrong) and (request := request_of(record.operations, wrong)):
            moment, lane = min(stopped, wrong.returned or wrong.call), lanes.index(request.node)

    if symptom and symptom.is_stall:
        moment = min(stopped, symptom.begin + STALL_SECONDS)

    # Select the time window, and within it the messages and calls that are nearest to the key moments.
    end = min(stopped, moment + AFTER_SECONDS)
    key_moments = [time for time in (moment, *_key_moments(record, symptom)) if 0 <= time <= end] or [end]
    distance = partial(_distance, key_moments)
    first_state = network.trace.states[0].time if network.trace.states else moment
    begin = max(min(moment - BEFORE_SECONDS, min(key_moments) - LEAD_SECONDS), min(moment, first_state))
    traced, begin, radius, omitted = _nearest_messages(network, key_moments, begin, end)
    calls = [call for call in calls if call.sent <= end and (call.returned or call.sent) >= begin]
    calls = sorted(
        nsmallest(MAX_CALLS, calls, key=lambda one: distance(one.sent, one.returned or inf)), key=_SENT
    )

    detail, *context = _explanation(record, finding.verdict).splitlines()
    failure_step = {"t": moment, "lane": lane, "text": detail, "weight": 2}
    annotations, entries = _annotations(network, begin, end, lambda time: distance(time) <= radius)
    steps = [*_states(network, begin, end), *annotations, *_arrivals(traced, lanes, end)]
    steps += [*_rule_steps(record, lanes, begin, end), failure_step]
    steps.sort(key=itemgetter("t"))
    failure = {
        "step": steps.index(failure_step),
        "check": check_title(finding.model),
        "source": "",
        "rule": check_sentence(finding.model, record),
        "detail": detail,
    }
    if not violation:  # a script has failed the run, and may have more to say
        failure |= network.trace.failure
    return {
        "format": FORMAT,
        "title": f"Messages before the violation: {run_title(record)}",
        "facts": [["seed", str(record.facts["seed"])]],
        "notes": [*context, *rule_lines(record)[:2], *omitted, INFERRED if annotations else UNKNOWN],
        "lanes": lanes,
        "begin": begin,
        "end": end,
        "entries": entries,
        "steps": steps,
        "messages": [_message(message, lanes, end) for message in traced],
        "spans": _fault_spans(record, begin, end),
        "cuts": _cuts(network, begin, end),
        "operations": [_operation(call, lanes) for call in calls],
        "failure": failure,
    }


def _explanation(record: Record, verdict: Verdict) -> str:
    """Return a line on the failure that is drawn, followed by lines of context."""
    symptom = record.symptom
    if symptom and symptom.operations:  # the anomaly may be a later one than the answer that is drawn
        _time, wrong_answer = symptom.events[-1]
        return "\n".join([wrong_answer, *story_lines(record)])
    return verdict.anomalies[0].text if verdict.anomalies else verdict.reason


class _Selection(NamedTuple):
    """The messages to draw: those from ``begin`` on, within ``radius`` seconds of a key moment."""

    messages: list[Traced]
    begin: float
    radius: float
    notes: list[str]


def _nearest_messages(
    network: MessageNetwork, key_moments: Sequence[float], begin: float, end: float
) -> _Selection:
    distance = partial(_distance, key_moments)
    in_window = [message for message in network.trace.messages if begin <= message.sent <= end]
    traced = sorted(nsmallest(MAX_MESSAGES, in_window, key=lambda one: distance(one.sent)), key=_SENT)
    radius, omitted = inf, []
    if len(traced) < len(in_window):
        radius = max(distance(one.sent) for one in traced)
        begin = max(begin, min(key_moments) - radius)
    if count := sum(one.sent >= begin for one in in_window) - len(traced):
        times = ", ".join(dict.fromkeys(f"{time:.1f} s" for time in sorted(key_moments)))
        omitted = [f"Only the messages within {radius:.2f} s of {times} are drawn, which leaves out {count}."]
    return _Selection(traced, begin, radius, omitted)


def _key_moments(record: Record, symptom: Symptom | None) -> Iterator[float]:
    """Yield when a rule was broken, and the times of the story's requests and of its first replay."""
    if (rule := record.facts.get("broken_rule")) and rule["time"] is not None:
        yield rule["time"]
    if symptom:
        yield symptom.begin
        yield from (time for time, _ in symptom.events if time > symptom.begin)
        yield from [
            one.begun for one in record.faults if one.kind == "links-step" and one.begun > symptom.begin
        ][:1]


def _distance(key_moments: Sequence[float], *times: float) -> float:
    return min(abs(time - moment) for time in times for moment in key_moments)


def _rule_steps(record: Record, lanes: Sequence[str], begin: float, end: float) -> Iterator[Step]:
    """Yield a step for the moment at which a rule was broken."""
    rule = record.facts.get("broken_rule")
    if rule and rule["time"] is not None and begin <= rule["time"] <= end:
        text = f"broken rule: {rule['detail']}"
        yield {"t": rule["time"], "lane": lanes.index(rule["node"]), "text": text, "weight": 2}


def _fault_spans(record: Record, begin: float, end: float) -> list[dict[str, Any]]:
    """Return the faults that were active between ``begin`` and ``end``."""
    return [
        {
            "lane": None,
            "kind": fault.kind,
            "text": f"{fault.kind}: {fault.detail}",
            "begin": fault.begun,
            "end": min(fault.ended, end),
        }
        for fault in record.faults
        if fault.begun <= end and fault.ended >= begin
    ]


def _cuts(network: MessageNetwork, begin: float, end: float) -> list[dict[str, Any]]:
    """Return the links that were cut between ``begin`` and ``end``. A set of cuts lasts until the next."""
    lane_of = network.nodes.index
    cuts = []
    for (since, links), (until, _) in pairwise([*network.trace.cuts, (end, frozenset())]):
        if since <= end and until >= begin:
            for source, dest in sorted(links):
                cuts.append(
                    {"from": lane_of(source), "to": lane_of(dest), "begin": since, "end": min(until, end)}
                )
    return cuts


def _annotations(
    network: MessageNetwork, begin: float, end: float, is_detailed: Callable[[float], bool]
) -> tuple[list[Step], list[Any]]:
    """Return the observed states as steps of the diagram, and the distinct log entries in them.

    In a step, ``entries`` is replaced by ``add``: the positions of those entries in the second list. A
    node's states before ``begin`` become one step, as do those of one role at times without detail.
    """
    steps: list[Step] = []
    mergeable: dict[int, Step] = {}  # by lane: its last step, if the next one may replace it
    roles: dict[int, tuple[Any, Any]] = {}
    for annotation in network.trace.annotations:
        time, lane, state = annotation["t"], annotation["lane"], annotation.get("set", {})
        if time > end:
            continue
        role = state.get("role"), state.get("term")
        is_minor = time <= begin or (not is_detailed(time) and roles.get(lane) == role)
        step = mergeable.pop(lane, None)
        if step is None or not is_minor or step["t"] <= begin < time:
            steps.append(step := {"add": {}})
        step.update(annotation, t=max(begin, time))
        step["add"].update((entry[0], tuple(entry)) for entry in step.pop("entries", ()))  # by index
        roles[lane] = role
        if is_minor:
            mergeable[lane] = step
    positions: dict[tuple[Any, ...], int] = {}
    for step in steps:
        entries = list(step["add"].values())
        entries = entries[-MAX_EARLIER_ENTRIES:] if step["t"] <= begin else entries
        step["add"] = [positions.setdefault(entry, len(positions)) for entry in entries]
    return steps, list(positions)


def _states(network: MessageNetwork, begin: float, end: float) -> list[Step]:
    """Return a step for each node's state at ``begin``, and for each later change."""
    changes = network.trace.states
    initial = {change.node: change._replace(time=begin) for change in changes if change.time <= begin}
    later = [change for change in changes if begin < change.time <= end]
    return [
        {
            "t": time,
            "lane": network.nodes.index(name),
            "text": f"{name} is {state}",
            "weight": 2,
            "set": {"state": state, "role": "running"},
        }
        for time, name, state in [*initial.values(), *later]
    ]


def _arrivals(traced: Sequence[Traced], lanes: Sequence[str], end: float) -> list[Step]:
    """Return a step for each message that has reached its node by ``end``."""
    return [
        {"t": one.ended, "lane": lanes.index(one.dest), "message": number}
        | {"text": f"{one.dest} receives {one.kind} from {one.sender}{' again' if one.is_repeat else ''}"}
        for number, one in enumerate(traced)
        if one.ended is not None and one.ended <= end and not one.lost
    ]


def _message(message: Traced, lanes: Sequence[str], end: float) -> dict[str, Any]:
    """Return a message's arrow, which ends in a loss or an arrival unless it is in flight at ``end``."""
    arrow = {
        "from": lanes.index(message.sender),
        "to": lanes.index(message.dest),
        "kind": message.kind,
        "text": excerpt(message.start_of_line),
        "sent": message.sent,
    }
    if message.ended is None or message.ended > end:
        return arrow
    if message.lost:
        return arrow | {"lost": message.ended, "why": message.lost}
    return arrow | {"arrived": message.ended}


def _operation(call: NodeCall, lanes: Sequence[str]) -> dict[str, Any]:
    return {
        "client": client_name(call.process),
        "lane": lanes.index(call.node),
        "text": call.words,
        "begin": call.sent,
        "end": call.returned,
        "outcome": call.outcome.value,
        "answer": call.answer,
    }

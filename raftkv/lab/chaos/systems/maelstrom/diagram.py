"""The message diagram around a violation, as a document for ``raftkv.viewer``."""

from collections.abc import Sequence
from itertools import pairwise
from operator import itemgetter
from typing import Any

from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.report.wording import check_sentence, check_title, culprit, first_violation, run_title
from raftkv.lab.chaos.systems.maelstrom.history import NodeCall
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork, Traced
from raftkv.lab.chaos.systems.maelstrom.protocol import excerpt
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.workloads.record import client_name
from raftkv.viewer import FORMAT, Document

BEFORE_SECONDS, AFTER_SECONDS = 3.0, 0.2
"""Seconds shown before and after the violation."""

MAX_MESSAGES, MAX_CALLS = 1000, 500
"""The diagram starts later if it would have more messages or requests."""

UNKNOWN = "The nodes are seen from outside, so their roles, terms and logs are not known."
INFERRED = "Roles, terms and logs are drawn as the nodes' messages show them."

Step = dict[str, Any]


def diagram(record: Record, network: MessageNetwork, calls: Sequence[NodeCall], stopped: float) -> Document:
    """Return the diagram of a failed run: up to its first wrong answer, or else to the time ``stopped``."""
    lanes = network.nodes
    finding = next(one for one in record.findings if one.verdict.validity is Validity.INVALID)
    moment, lane = stopped, None  # when and at which node the failure is drawn
    if violation := first_violation(record.findings):
        finding, operations = violation
        operation = culprit(operations)
        moment = min(stopped, operation.returned or operation.call)
        lane = next((lanes.index(call.node) for call in calls if call.sent == operation.call), None)

    # Select the time window around that moment, and the messages and calls within it.
    end = min(stopped, moment + AFTER_SECONDS)
    traced = [message for message in network.trace.messages if message.sent <= end][-MAX_MESSAGES:]
    begin = _begin(moment, network, traced)
    traced = [message for message in traced if message.sent >= begin]
    calls = [call for call in calls if call.sent <= end][-MAX_CALLS:]
    calls = [call for call in calls if (call.returned or call.sent) >= begin]

    verdict = finding.verdict
    explanation = verdict.anomalies[0].text if verdict.anomalies else verdict.reason
    detail, *context = explanation.splitlines()
    failure_step = {"t": moment, "lane": lane, "text": detail, "weight": 2}
    annotations, entries = _annotations(network, begin, end)
    steps = [*_states(network, begin, end), *annotations, *_arrivals(traced, lanes, end), failure_step]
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
        "notes": [*context, INFERRED if annotations else UNKNOWN],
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


def _begin(moment: float, network: MessageNetwork, traced: Sequence[Traced]) -> float:
    """Return when a diagram of ``moment`` begins: a while before it, but not before anything is known."""
    first_state = network.trace.states[0].time if network.trace.states else moment
    begin = max(moment - BEFORE_SECONDS, min(moment, first_state))
    is_truncated = len(traced) == MAX_MESSAGES
    return max(begin, min(moment, traced[0].sent)) if is_truncated else begin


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


def _annotations(network: MessageNetwork, begin: float, end: float) -> tuple[list[Step], list[Any]]:
    """Return a script's annotations as steps of the diagram, and the distinct log entries in them.

    In a step, ``entries`` is replaced by ``add``: the positions of those entries in the second list.
    """
    steps = []
    positions: dict[tuple[Any, ...], int] = {}
    for annotation in network.trace.annotations:
        if annotation["t"] <= end:
            step = {**annotation, "t": max(begin, annotation["t"])}
            entries = step.pop("entries", ())
            step["add"] = [positions.setdefault(tuple(entry), len(positions)) for entry in entries]
            steps.append(step)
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
        | {"text": f"{one.dest} receives {one.kind} from {one.sender}"}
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

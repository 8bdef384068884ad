"""Reads the histories that a run has written, and gives their operations the run's times and processes."""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from raftkv.lab.checkers.certificate import CERTIFIED_MODELS, Certificate, find_certificate
from raftkv.lab.checkers.elle.transactions import TransactionAnomaly
from raftkv.lab.checkers.event_checks import (
    MAX_SEARCHED_EVENTS,
    shortest_invalid_prefix,
)
from raftkv.lab.checkers.formats.history_jsonl import NEMESIS
from raftkv.lab.checkers.formats.records import TRANSACTIONAL, Records, parse_records
from raftkv.lab.checkers.history import NamedProcess, Operation
from raftkv.lab.checkers.prefixes import PREFIX_MODELS, Prefix, refusing, suspects_of
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import MAX_CLIENTS

_POSITION = re.compile(r"(?:(?<=called at )|(?<=answered at ))\d+(?![\d.e])")
"""The position of an event in the text of an anomaly."""


def naming_clients(lines: Sequence[str]) -> list[str]:
    """Return a workload's history with a header that lets the checkers name processes after their clients."""
    header, *events = lines
    return [json.dumps(json.loads(header) | {"process_stride": MAX_CLIENTS}), *events]


def read_lines(lines: Sequence[str], model: str) -> tuple[Records, list[float]]:
    """Return a history, whose times are positions of events, and the time in seconds of each position."""
    return parse_records("\n".join(lines), model, order="lines"), times_of(lines)


def times_of(lines: Sequence[str]) -> list[float]:
    """Return the time in seconds of each event of a history, or [] if its lines are not events."""
    times = []
    for event in map(json.loads, lines[1:]):
        if event.get("process") == NEMESIS:
            continue
        if "type" not in event or "time" not in event:
            return []
        times.append(float(event["time"]))
    return times


def certificate_of(finding: Finding, histories: Mapping[str, Sequence[str]]) -> Certificate | None:
    """Return the certificate for a history that is not linearizable, with times in seconds, or None."""
    model = finding.model
    if finding.certificate:
        return finding.certificate
    if not (finding.verdict.refused and model in CERTIFIED_MODELS and model in histories):
        return None
    records, times = read_lines(histories[model], model)
    suspects = _in_history(finding.verdict.refused, records, times)
    if (found := find_certificate(records, model, suspects)) is None:
        return None
    answers, context = timed(found.answers, times), timed(found.context, times)
    return found._replace(wrong=_timed(found.wrong, times), answers=answers, context=context)


def blaming(finding: Finding, histories: Mapping[str, Sequence[str]]) -> Verdict:
    """Return a finding's verdict. It names the first wrong answer, if the model has one."""
    model, verdict = finding.model, finding.verdict
    if certificate := certificate_of(finding, histories):
        return certificate.blaming(verdict)
    if model in PREFIX_MODELS and model in histories and verdict.validity is Validity.INVALID:
        records, times = read_lines(naming_clients(histories[model]), model)
        if found := wrong_prefix(finding, records, times):
            return found[1]
    return verdict


def wrong_prefix(
    finding: Finding, records: Records, times: Sequence[float], max_events: int = MAX_SEARCHED_EVENTS
) -> tuple[Prefix, Verdict] | None:
    """Search a history of one of the ``PREFIX_MODELS`` for its first wrong answer.

    Return the prefix that it ends, and the finding's verdict with that answer as the refused one.
    """
    model, verdict = finding.model, finding.verdict
    suspects = _in_history(suspects_of(verdict), records, times)
    if (prefix := shortest_invalid_prefix(records, model, suspects, max_events)) is None:
        return None
    if model in TRANSACTIONAL:
        return prefix, with_times(prefix.blaming(verdict), times)
    return prefix, refusing(verdict, _timed(prefix.last, times))


def _in_history(operations: Iterable[Operation], records: Records, times: Sequence[float]) -> list[Operation]:
    """Return those of the records that were called at the same time in seconds as one of the operations."""
    calls = {one.call for one in operations}
    return [one for one in records.operations if _at(one.call, times) in calls]


def with_times(verdict: Verdict, times: Sequence[float]) -> Verdict:
    """Return a verdict whose operations are ``timed``, also in the texts of its anomalies."""

    def in_seconds(position: re.Match[str]) -> str:
        return str(round(_at(int(position[0]), times), 6))

    def converted(anomaly: Anomaly) -> Anomaly:
        if not isinstance(anomaly, TransactionAnomaly):  # that kind writes its text again
            anomaly = Anomaly(anomaly.name, _POSITION.sub(in_seconds, anomaly.text), anomaly.operations)
        return anomaly.converted(partial(_timed, times=times))

    anomalies = tuple(map(converted, verdict.anomalies))
    return verdict._replace(refused=timed(verdict.refused, times), anomalies=anomalies)


def timed(operations: Iterable[Operation], times: Sequence[float]) -> tuple[Operation, ...]:
    """Return the operations with times for their event positions, and the run's process numbers."""
    return tuple(_timed(one, times) for one in operations)


def _timed(one: Operation, times: Sequence[float]) -> Operation:
    return one._replace(
        process=_in_run(one.process), call=_at(one.call, times), returned=_at(one.returned, times)
    )


def _in_run(process: int) -> int:
    return process.in_file if isinstance(process, NamedProcess) and process.in_file is not None else process


def _at(position: Any, times: Sequence[float]) -> Any:
    known = isinstance(position, int) and 0 <= position < len(times)
    return times[position] if known else position

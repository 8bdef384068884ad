"""Reads the histories that a run has written, and gives their operations the run's times and processes."""

import json
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from raftkv.lab.checkers.certificate import CERTIFIED_MODELS, Certificate, find_certificate
from raftkv.lab.checkers.event_checks import shortest_invalid_prefix
from raftkv.lab.checkers.formats.history_jsonl import NEMESIS
from raftkv.lab.checkers.formats.records import TRANSACTIONAL, Records, parse_records
from raftkv.lab.checkers.history import NamedProcess, Operation
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import MAX_CLIENTS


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
    if not (finding.verdict.refused and model in CERTIFIED_MODELS and model in histories):
        return None
    records, times = read_lines(histories[model], model)
    if (found := find_certificate(records, model)) is None:
        return None
    answers, context = timed(found.answers, times), timed(found.context, times)
    return found._replace(wrong=_timed(found.wrong, times), answers=answers, context=context)


def blaming(finding: Finding, histories: Mapping[str, Sequence[str]]) -> Verdict:
    """Return a finding's verdict. For registers and transactions, it names the first wrong answer."""
    model, verdict = finding.model, finding.verdict
    if certificate := certificate_of(finding, histories):
        return certificate.blaming(verdict)
    if model in TRANSACTIONAL and verdict.validity is Validity.INVALID:
        records, times = read_lines(naming_clients(histories[model]), model)
        if prefix := shortest_invalid_prefix(records, model):
            return with_times(prefix.blaming(verdict), times)
    return verdict


def with_times(verdict: Verdict, times: Sequence[float]) -> Verdict:
    """Return a verdict whose operations are ``timed``."""
    anomalies = tuple(one.converted(partial(_timed, times=times)) for one in verdict.anomalies)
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

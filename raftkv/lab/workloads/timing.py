"""Reads the histories that a run has written, and gives their operations the run's times and processes."""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from raftkv.lab.checkers.certificate import CERTIFIED_MODELS, Certificate, find_certificate
from raftkv.lab.checkers.formats.history_jsonl import NEMESIS
from raftkv.lab.checkers.formats.records import Records, parse_records
from raftkv.lab.checkers.history import NamedProcess, Operation
from raftkv.lab.workloads.port import Finding


def read_lines(lines: Sequence[str], model: str) -> tuple[Records, list[float]]:
    """Return a history, whose times are positions of events, and the time in seconds of each position."""
    times = [event["time"] for event in map(json.loads, lines[1:]) if event["process"] != NEMESIS]
    return parse_records("\n".join(lines), model, order="lines"), times


def certificate_of(finding: Finding, histories: Mapping[str, Sequence[str]]) -> Certificate | None:
    """Return the certificate for a history that is not linearizable, with times in seconds, or None."""
    model = finding.model
    if not (finding.verdict.refused and model in CERTIFIED_MODELS and model in histories):
        return None
    records, times = read_lines(histories[model], model)
    if (found := find_certificate(records, model)) is None:
        return None
    [wrong] = timed([found.wrong], times)
    return Certificate(wrong, timed(found.answers, times), found.unnamed, timed(found.context, times))


def timed(operations: Iterable[Operation], times: Sequence[float]) -> tuple[Operation, ...]:
    """Return the operations with times for their event positions, and the run's process numbers."""
    return tuple(
        one._replace(
            process=_in_run(one.process), call=_at(one.call, times), returned=_at(one.returned, times)
        )
        for one in operations
    )


def _in_run(process: int) -> int:
    return process.in_file if isinstance(process, NamedProcess) and process.in_file is not None else process


def _at(position: Any, times: Sequence[float]) -> Any:
    known = isinstance(position, int) and 0 <= position < len(times)
    return times[position] if known else position

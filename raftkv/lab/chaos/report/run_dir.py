"""Writes and reads the directory of a run.

::

    run.json               the run's options, verdict, findings, statistics and faults
    history-MODEL.jsonl    input for raftkv history check --model MODEL, with nemesis lines for the faults
    nodes.jsonl            one line per sample of all nodes' states
    changes.jsonl          the changes of each revision, and the nodes that reported them
    operations.jsonl       one line per client operation
    logs/NODE.log          each node's stdout and stderr
    messages.html          the message diagram of a failed run with --node
    messages.jsonl         its messages, faults and stderr
    report.html, report.json, junit.xml
"""

import json
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple, cast

from raftkv import __version__
from raftkv.lab.chaos.interface import Effect, FaultRecord, NodeState
from raftkv.lab.chaos.record import FORMAT, ClientOperation, Facts, FinalState, Record, RunVerdict, Sample
from raftkv.lab.checkers.formats.history_jsonl import NEMESIS
from raftkv.lab.checkers.history import HistoryError, Operation
from raftkv.lab.workloads.port import Finding
from raftkv.text.files import LineReader, TextError, decode_unicode
from raftkv.text.values import plain

RUN = "run.json"
HISTORY = "history-"
DIAGRAM, MESSAGES = "messages.html", "messages.jsonl"
INVALID_JSON = "invalid JSON: the file is truncated or corrupt"

_OLD_INCOMPLETE_CHANGE_LOG = (
    "nobody told all changes, so answers were only held against each other",
    "the change log is incomplete, so responses were only checked against each other",
)
"""The reasons that runs up to release 0.9.8 have in place of the fact ``has_incomplete_change_log``."""

_OLD_KEEPS_CUT = "receives nothing"
"""The end of a step's detail that runs up to release 0.9.8 have in place of the field ``keeps_cut``."""


def new_run_directory(prefix: str = "chaos-run") -> Path:
    """Return the first of chaos-run-1, chaos-run-2 ... that does not exist in the current directory."""
    paths = (Path(f"{prefix}-{number}") for number in count(1))
    return next(path for path in paths if not os.path.lexists(path))


def write_run_directory(directory: Path, record: Record) -> None:
    """Write all of a run's files except the reports, and the logs, which the nodes write."""
    directory.mkdir(parents=True, exist_ok=True)
    for model, lines in record.histories.items():
        _write(directory / f"{HISTORY}{model}.jsonl", with_faults(lines, record.faults))
    _write(directory / "nodes.jsonl", map(_sample_line, record.samples))
    _write(directory / "changes.jsonl", map(json.dumps, record.changes))
    _write(directory / "operations.jsonl", (json.dumps(one._asdict()) for one in record.operations))
    write_run(directory, record)


def write_run(directory: Path, record: Record) -> None:
    """Write run.json, which holds the run's options and results."""
    found = {"format": FORMAT, "written_by": __version__, "verdict": record.verdict.value, **record.facts}
    found |= {
        "error": record.error,
        "reasons": record.reasons,
        "figures": record.figures,
        "findings": [finding_object(one) for one in record.findings],
        "ends": [end._asdict() for end in record.ends],
        "faults_done": [fault_object(one) for one in record.faults],
    }
    (directory / RUN).write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")


def with_faults(lines: Iterable[str], faults: Iterable[FaultRecord]) -> Iterator[str]:
    """Yield a history with nemesis lines for the start and stop of each fault, as in Jepsen.

    They are merged in by time, or appended if the history's lines have no times.
    """
    starts = [_FaultEvent(fault.begun, "start", fault) for fault in faults]
    stops = [_FaultEvent(fault.ended, "stop", fault) for fault in faults]
    waiting = deque(sorted(starts + stops, key=lambda event: event.time))
    for line in lines:
        time = json.loads(line).get("time") if waiting else None
        while waiting and time is not None and waiting[0].time <= time:
            yield _fault_line(waiting.popleft())
        yield line
    yield from map(_fault_line, waiting)


class _FaultEvent(NamedTuple):
    """The start or the stop of a fault, as ``f`` says."""

    time: float
    f: str
    fault: FaultRecord


def _fault_line(event: _FaultEvent) -> str:
    fields = {
        "time": event.time,
        "process": NEMESIS,
        "type": "info",
        "f": event.f,
        "value": [event.fault.kind, *event.fault.targets],
    }
    return json.dumps(fields, separators=(",", ":"))


def _write(path: Path, lines: Iterable[str]) -> None:
    with path.open("w", encoding="utf-8") as file:
        file.writelines(f"{line}\n" for line in lines)


def _sample_line(sample: Sample) -> str:
    nodes = [node._asdict() for node in sample.nodes]
    return json.dumps({"time": round(sample.time, 3), "nodes": nodes})


def fault_object(fault: FaultRecord) -> dict[str, Any]:
    """Return a fault as a JSON object."""
    return {**fault._asdict(), "effects": [effect._asdict() for effect in fault.effects]}


def finding_object(finding: Finding) -> dict[str, Any]:
    """Return a finding as a JSON object. The operations that were linearized are only counted."""
    verdict = finding.verdict
    anomalies = [
        {
            "name": one.name,
            "text": one.text,
            "operations": [operation_object(each) for each in one.operations],
        }
        for one in verdict.anomalies
    ]
    return {
        "model": finding.model,
        "verdict": verdict.validity.value,
        "operations": finding.operations,
        "steps": verdict.steps,
        "reason": verdict.reason,
        "placed": len(verdict.placed),
        "refused": [operation_object(one) for one in verdict.refused],
        "anomalies": anomalies,
    }


def operation_object(operation: Operation) -> dict[str, Any]:
    """Return a history operation as a JSON object. Values that JSON cannot represent become strings."""
    return {
        "process": operation.process,
        "call": _finite(operation.call),
        "returned": _finite(operation.returned),
        "input": json.loads(json.dumps(operation.input, default=plain)),
        "output": json.loads(json.dumps(operation.output, default=plain)),
        "outcome": operation.outcome.value,
    }


def _finite(moment: float | None) -> float | None:
    """Return None for an infinite time, such as the end of an indeterminate operation. JSON has none."""
    return None if moment is None or moment in (float("inf"), float("-inf")) else moment


# ---------------------------------------------------------------- reading


class RunDirectory:
    """Reader for a recorded run. Raises ``HistoryError`` if the path is not one, and ``OSError``."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.run = self._read_run()

    def _read_run(self) -> dict[str, Any]:
        place = self.path / RUN
        try:
            run = json.loads(decode_unicode(place.read_bytes()))
        except (FileNotFoundError, NotADirectoryError) as error:
            raise HistoryError(str(place), f"not a chaos run directory: {error.strerror}") from None
        except TextError as error:
            raise HistoryError(f"{place}:{error.line}" if error.line else str(place), error.reason) from None
        except json.JSONDecodeError as error:
            raise HistoryError(f"{place}:{error.lineno}", INVALID_JSON) from None
        if not isinstance(run, dict) or run.get("format") != FORMAT:
            raise HistoryError(str(place), f'not a chaos run directory: no "format": "{FORMAT}"')
        return run

    def histories(self) -> dict[str, Path]:
        """Return the history files by model."""
        files = sorted(self.path.glob(f"{HISTORY}*.jsonl"))
        return {file.name.removeprefix(HISTORY).removesuffix(".jsonl"): file for file in files}

    def record(self) -> Record:
        """Return the recorded run, without its findings and histories."""
        facts = dict(self.run)
        results = ("verdict", "error", "reasons", "figures", "findings", "ends", "faults_done")
        for name in ("format", "written_by", *results):
            facts.pop(name, None)
        try:
            if any(reason in _OLD_INCOMPLETE_CHANGE_LOG for reason in self.run["reasons"]):
                facts["has_incomplete_change_log"] = True
            return Record(
                cast("Facts", facts),
                operations=self.read_lines("operations.jsonl", lambda line: ClientOperation(**line)),
                samples=self.read_lines("nodes.jsonl", _sample),
                faults=[_fault(one) for one in self.run["faults_done"]],
                changes=self.read_lines("changes.jsonl", dict),
                ends=[FinalState(**one) for one in self.run["ends"]],
                figures=self.run["figures"],
                reasons=list(self.run["reasons"]),
                verdict=RunVerdict(self.run["verdict"]),
                error=self.run["error"],
            )
        except (KeyError, TypeError, ValueError) as error:
            raise HistoryError(str(self.path / RUN), corruption(error)) from None

    def read_lines[T](self, name: str, parse: Callable[[Any], T]) -> list[T]:
        """Return the records of one of the JSON lines files. Raises ``HistoryError`` with the line."""
        path = self.path / name
        if not path.exists():
            raise HistoryError(str(path), "the file is missing")
        with path.open("rb") as file:
            lines = LineReader(file)
            try:
                return [parse(json.loads(line)) for line in lines if line.strip()]
            except TextError as error:
                raise HistoryError(f"{path}:{error.line}", error.reason) from None
            except (KeyError, TypeError, ValueError) as error:
                raise HistoryError(f"{path}:{lines.number}", corruption(error)) from None


def corruption(error: Exception) -> str:
    """Return the cause of an error that came from reading a record of a run."""
    if isinstance(error, json.JSONDecodeError):
        return INVALID_JSON
    if isinstance(error, KeyError):
        return f'the field "{error.args[0]}" is missing'
    return "a field is missing, unknown or of the wrong type"


def _sample(line: Mapping[str, Any]) -> Sample:
    return Sample(line["time"], tuple(NodeState(**node) for node in line["nodes"]))


def _fault(found: Mapping[str, Any]) -> FaultRecord:
    effects = tuple(Effect(**one) for one in found["effects"])
    keeps_cut = found["kind"] == "partition-step" and str(found["detail"]).endswith(_OLD_KEEPS_CUT)
    return FaultRecord(
        **{"keeps_cut": keeps_cut, **found, "targets": tuple(found["targets"]), "effects": effects}
    )

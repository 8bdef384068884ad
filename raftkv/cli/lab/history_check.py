"""``raftkv history check``: check recorded histories against a consistency model."""

import argparse
import json
import sys
import time
from pathlib import Path
from typing import Any

from raftkv.cli.exits import Exit
from raftkv.cli.output import print_verdict
from raftkv.errors import ConfigError
from raftkv.lab.checkers import Anomaly, HistoryError, KvAppend, Operation, Outcome, Validity, Verdict
from raftkv.lab.checkers.formats.sources import find_histories, read_text, to_text
from raftkv.lab.checkers.history import NamedProcess
from raftkv.lab.checkers.registry import WITH_INITIAL, named_model, report_text
from raftkv.lab.checkers.report import Given, Report
from raftkv.lab.checkers.values import show_name
from raftkv.server.runtime.gc import gc_suspended

_WRITES = ("write", "put", "append")
_STDIN = "-"


def run(arguments: argparse.Namespace) -> int:
    """Check each file, continue after one that cannot be read, and return the worst exit code."""
    if arguments.model is not None:
        _given(arguments, arguments.model)  # reject an invalid --initial once, not for each file
    codes = []
    for word in arguments.files:
        try:
            is_directory = word != _STDIN and Path(word).is_dir()
            files = list(map(str, find_histories(Path(word), arguments.model))) if is_directory else [word]
        except (HistoryError, OSError) as error:
            codes.append(_refuse(word, error, as_json=arguments.json))
        else:
            codes += [_check_file(file, arguments) for file in files]
    return max(codes)


def _given(arguments: argparse.Namespace, model: str) -> Given:
    return Given(
        arguments.max_steps,
        {} if arguments.initial is None else {"initial": _initial(arguments.initial, model)},
        ignore_null_reads=arguments.null_reads == "ignore",
        ignore_failed_cas=arguments.failed_cas == "ignore",
        order=arguments.order,
        suggest_flags=True,
    )


def _initial(text: str, model: str) -> Any:
    """Parse ``--initial`` as nil, JSON or plain text. For kv-append it is always plain text."""
    if model not in WITH_INITIAL:
        raise ConfigError(
            f"--initial {text!r}: {model} starts empty; only {', '.join(WITH_INITIAL)} take a value"
        )
    if model == KvAppend.name:
        return text
    try:
        return None if text == "nil" else json.loads(text)
    except ValueError:
        return text


def _check_file(file: str, arguments: argparse.Namespace) -> Exit:
    start = time.process_time()
    name = "stdin" if file == _STDIN else file
    try:
        with gc_suspended():  # a history has no reference cycles, and GC took a quarter of the time
            text = to_text(sys.stdin.buffer.read(), name) if file == _STDIN else read_text(Path(file))
            model = arguments.model or named_model(text, name)
            report = report_text(text, name, _given(arguments, model), model)
    except (HistoryError, ConfigError, OSError) as error:
        return _refuse(name, error, as_json=arguments.json)
    seconds = time.process_time() - start
    if arguments.json:
        print_verdict(_line(_as_object(name, report, seconds)))
    else:
        print_verdict(_printable("\n".join(_as_text(name, report, seconds))))
    return Exit.OK if report.examined.verdict.validity is Validity.VALID else Exit.FAILED


def _refuse(file: str, error: Exception, *, as_json: bool) -> Exit:
    cause = error.strerror if isinstance(error, OSError) else None
    reason = str(error) if isinstance(error, HistoryError) else f"{file}: {cause or error}"
    if as_json:
        print_verdict(_line({"file": file, "error": reason}))
    else:
        print(_printable(f"raftkv: {reason}"), file=sys.stderr)
    return Exit.USAGE


def _printable(text: str) -> str:
    """Escape lone surrogates, which file names and JSON strings can contain."""
    return text.encode("utf-8", "backslashreplace").decode("utf-8")


def _line(value: dict[str, Any]) -> str:
    return json.dumps(value, default=_text)


def _text(value: Any) -> str:
    """Convert bytes, which some models use for keys and values, to text for ``json.dumps``."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "surrogateescape")
    raise TypeError(f"not for JSON: {value!r}")


def _as_object(file: str, report: Report, seconds: float) -> dict[str, Any]:
    examined = report.examined
    verdict = examined.verdict
    found: dict[str, Any] = {
        "file": file,
        "verdict": verdict.validity.value,
        "seconds": round(seconds, 6),
        "operations": examined.operations,
        "steps": verdict.steps,
        **examined.facts,
        "model": report.model,
        **report.counts._asdict(),
        "assumptions": report.assumptions,
        "notes": report.notes,
    }
    if verdict.reason:
        found["reason"] = verdict.reason
    if verdict.anomalies:
        found["anomalies"] = [_anomaly(one) for one in verdict.anomalies]
    elif verdict.validity is Validity.INVALID:
        found |= {"placed": len(verdict.placed), "refused": [_fields(one) for one in verdict.refused]}
    return found


def _anomaly(anomaly: Anomaly) -> dict[str, Any]:
    operations = [_fields(one) for one in anomaly.operations]
    return {"name": anomaly.name, "text": anomaly.text, "operations": operations}


def _fields(operation: Operation) -> dict[str, Any]:
    """Return an operation for JSON output."""
    process = operation.process
    return {
        "process": str(process) if isinstance(process, NamedProcess) else process,
        "call": operation.call,
        "returned": operation.returned,
        "input": operation.input,
        "output": operation.output,
        "outcome": operation.outcome.value,
    }


def _as_text(file: str, report: Report, seconds: float) -> list[str]:
    """Format a report: the verdict, the evidence if the history is invalid, and the assumptions."""
    examined = report.examined
    verdict = examined.verdict
    reason = f": {verdict.reason}" if verdict.reason else ""
    count = f"{examined.operations} operation{'' if examined.operations == 1 else 's'}, {seconds:.3f} s"
    lines = [f"{file}: {verdict.validity.value} ({count}){reason}"]
    for anomaly in verdict.anomalies:
        lines += [f"  {anomaly.name}:", *(f"    {line}" for line in anomaly.text.splitlines())]
    if verdict.validity is Validity.INVALID and not verdict.anomalies:
        lines += _unplaced(verdict)
    lines += [f"  note: {note}" for note in report.notes]
    lines.append("  " + ", ".join(f"{count} {name}" for name, count in report.counts._asdict().items()))
    return [*lines, "  assumed:", *(f"    {one}" for one in report.assumptions)]


def _unplaced(verdict: Verdict) -> list[str]:
    """Format the end of the longest linearization found, and the operations that could not follow it."""
    last = verdict.placed[-1:]
    found = f"  an order was found for {len(verdict.placed)} operations, the last one:"
    return [
        *([found if len(verdict.placed) > 1 else "  after:"] if last else []),
        *(f"    {_sentence(one)}" for one in last),
        "  could not be placed:",
        *(f"    {_sentence(one)}" for one in verdict.refused),
    ]


def _sentence(operation: Operation) -> str:
    request = " ".join(show_name(one) for at, one in enumerate(operation.input) if at != 1 or one is not None)
    if operation.outcome is Outcome.UNKNOWN:
        return f"process {operation.process}: {request}, called at event {operation.call}, never answered"
    silent = operation.input[0] in _WRITES and operation.output is None
    answer = "" if silent else f" -> {show_name(operation.output)}"
    times = f"called at event {operation.call}, answered at {operation.returned}"
    return f"process {operation.process}: {request}{answer}, {times}"

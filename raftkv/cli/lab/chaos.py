"""``raftkv chaos``: fault-injection runs against real processes, rechecks, and failover measurement."""

import argparse
import asyncio
import json
import shlex
import shutil
import signal
import sys
from collections.abc import Coroutine, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar

from raftkv.cli.args import parse_seconds
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_json, print_stderr, print_table, print_verdict
from raftkv.errors import ConfigError
from raftkv.lab.chaos import matrix
from raftkv.lab.chaos.checks import recheck as check
from raftkv.lab.chaos.checks.coverage import MIN_OPS
from raftkv.lab.chaos.failover import FailoverTimes, measure_failover
from raftkv.lab.chaos.options import RunOptions, execute, is_custom
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.report_data import repeat_command
from raftkv.lab.chaos.report.run_dir import DIAGRAM, finding_object, make_run_directory, new_run_directory
from raftkv.lab.chaos.run import Progress
from raftkv.lab.chaos.systems.etcd.credentials import Security
from raftkv.lab.chaos.systems.maelstrom import run as maelstrom
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import operation_text
from raftkv.server.main import loop_factory

MAX_FINDING_CHARS = 2000
"""The text of a finding is truncated to this many characters."""

MAX_REFUSED = 3
"""Operations that are printed of those that could not be linearized. The report has the others."""

T = TypeVar("T")

EXITS = {
    RunVerdict.PASSED: Exit.OK,
    RunVerdict.FAILED: Exit.FAILED,
    RunVerdict.ERROR: Exit.FAILED,
    RunVerdict.INCONCLUSIVE: Exit.UNKNOWN,
}


def run(action: str, arguments: argparse.Namespace) -> int:
    """Run the ``chaos`` subcommand ``action`` and return its exit code."""
    actions = {"run": _run, "matrix": _matrix, "check": _check, "failover": _failover}
    return actions[action](arguments)


def run_with_cleanup(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine, and cancel it on SIGINT or SIGTERM so that it can clean up.

    A second signal does not wait for the cleanup. Raises KeyboardInterrupt in both cases.
    """

    async def main() -> T:
        loop, task = asyncio.get_running_loop(), asyncio.ensure_future(work)
        loop.set_exception_handler(_ignore_handshake_errors)

        def end() -> None:
            print_stderr("stopping ...")
            task.cancel()
            for number in (signal.SIGINT, signal.SIGTERM):
                loop.remove_signal_handler(number)
                signal.signal(number, signal.default_int_handler)

        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, end)
        return await task

    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        with asyncio.Runner(loop_factory=loop_factory()) as runner:
            return runner.run(main())
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
    finally:
        work.close()  # in case it never started
        for number, handler in handlers.items():
            signal.signal(number, handler)  # a closed uvloop leaves its own, which discard the signal


def _ignore_handshake_errors(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Report unhandled event-loop errors, except for connections lost during a TLS handshake.

    Faults cause many of those. The code that was connecting gets its own exception, so uvloop's report is
    redundant.
    """
    if context.get("message") != "Fatal error on SSL protocol":
        loop.default_exception_handler(context)


# ---------------------------------------------------------------- run


def _run(arguments: argparse.Namespace) -> int:
    out = new_run_directory() if arguments.out is None else Path(arguments.out)
    order = _order(arguments, _workload(arguments), arguments.faults, parse_seconds(arguments.time), out)
    check_junit_path(arguments.junit)
    record = run_with_cleanup(_execute(order._replace(model=arguments.model), arguments))
    _print_run(record, order.out, as_json=arguments.json)
    if arguments.junit:
        shutil.copyfile(order.out / "junit.xml", arguments.junit)
    return EXITS[record.verdict]


def _workload(arguments: argparse.Namespace) -> str:
    """Return the workload. The default, ``mixed``, needs etcd's API, so other systems get their own."""
    workload: str = arguments.workload
    if workload == "mixed" and arguments.node is not None:
        return "lin-kv"
    if workload == "mixed" and is_custom(arguments.system):
        return "custom" if arguments.model else "register"
    return workload


def check_junit_path(path: str | None) -> None:
    """Raise ``ConfigError`` if ``--junit`` is given and its directory does not exist."""
    if path and not Path(path).absolute().parent.is_dir():
        raise ConfigError(f"--junit {path}: its directory does not exist")


def _execute(order: RunOptions, arguments: argparse.Namespace) -> Coroutine[Any, Any, Record]:
    if arguments.node is None:
        if order.nodes not in (3, 5):
            raise ConfigError(f"--nodes {order.nodes}: choose 3 or 5")
        if arguments.timeout is not None:
            raise ConfigError("--timeout applies only to --node")
        return execute(order, _print_progress)
    defaults = {"system": "raftkv", "through": "http", "tls": False, "auth": False, "core": ""}
    if order.model:
        raise ConfigError("--model cannot be combined with --node")
    for name, default in defaults.items():
        if getattr(arguments, name) != default:
            raise ConfigError(f"--{name} cannot be combined with --node")
    timeout = maelstrom.TIMEOUT_SECONDS
    if arguments.timeout is not None:
        timeout = parse_seconds(arguments.timeout, "--timeout")
    return maelstrom.execute(order, arguments.node, timeout, _print_progress)


def _order(
    arguments: argparse.Namespace, workload: str, faults: str, seconds: float, out: Path
) -> RunOptions:
    endpoints = [url for text in arguments.endpoints for url in text.split(",") if url]
    if (arguments.system == "external") != bool(endpoints):
        raise ConfigError("--endpoints and --system external must be given together")
    if endpoints and (arguments.tls or arguments.auth):
        raise ConfigError("--tls and --auth apply only to nodes that the run starts, not to external ones")
    return RunOptions(
        arguments.system,
        arguments.nodes,
        workload,
        faults,
        seconds,
        arguments.seed,
        out,
        endpoints,
        arguments.through,
        arguments.clients or 0,
        Security(tls=arguments.tls, auth=arguments.auth),
        arguments.core,
        arguments.min_ops or MIN_OPS,
    )


def _print_progress(state: Progress) -> None:
    """Print a run's progress on stderr. On a terminal each update overwrites the previous one."""
    text = state_text(state)
    if sys.stderr.isatty():
        print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)
    else:
        print_stderr(text)


def _print_run(record: Record, out: Path, *, as_json: bool) -> None:
    if as_json:
        print_verdict(json.dumps(_as_object(record, out)))
        return
    if sys.stderr.isatty():
        print("\r\x1b[K", end="", file=sys.stderr, flush=True)
    print_verdict("\n".join(verdict_lines(record, out)))


def _as_object(record: Record, out: Path) -> dict[str, Any]:
    return {
        "verdict": record.verdict.value,
        "folder": str(out),
        "error": record.error,
        "reasons": record.reasons,
        "figures": record.figures,
        "findings": [finding_object(one) for one in record.findings],
    }


# ---------------------------------------------------------------- matrix


def _matrix(arguments: argparse.Namespace) -> int:
    cells = matrix.cells(arguments.workloads, arguments.faults, arguments.system)
    if arguments.total:
        seconds = parse_seconds(arguments.total, "--total") / len(cells)
    else:
        seconds = parse_seconds(arguments.time)
    out = Path(arguments.out)
    orders = [
        _order(arguments, cell.workload, cell.faults, seconds, out / f"{cell.workload}-{cell.faults}")
        for cell in cells
    ]
    make_run_directory(out)
    results = run_with_cleanup(matrix.run_all(orders, _print_progress, _print_cell))
    if arguments.json:
        print_json([_as_object(one.record, one.options.out) for one in results])
    else:
        print_table(matrix.HEADER, matrix.rows(results))
    (out / "matrix.md").write_text(matrix.as_markdown(results), encoding="utf-8")
    worst = matrix.worst(one.record.verdict for one in results)
    return EXITS[worst]


def _print_cell(result: matrix.Result) -> None:
    record = result.record
    print_stderr(
        f"{result.options.workload} under {result.options.faults}: "
        f"{record.verdict.label}, {figures_text(record)}"
    )


# ---------------------------------------------------------------- check


def _check(arguments: argparse.Namespace) -> int:
    verdicts, found = [], []
    for name in arguments.directories:
        directory = Path(name)
        record = check.check_again(directory, arguments.min_ops)
        verdicts.append(record.verdict)
        found.append(_as_object(record, directory))
        if not arguments.json:
            print_verdict("\n".join(verdict_lines(record, directory)))
    if arguments.json:
        print_json(found)
    return EXITS[matrix.worst(verdicts)]


# ---------------------------------------------------------------- failover


def _failover(arguments: argparse.Namespace) -> int:
    systems = arguments.systems.split(",")
    measured = run_with_cleanup(
        measure_failover(systems, arguments.runs, print_stderr, pause=arguments.pause)
    )
    if arguments.json:
        print_json([one._asdict() for one in measured])
    else:
        print_table(("SYSTEM", "RUNS", "MEDIAN", "WORST"), [_row(one) for one in measured])
    return Exit.OK


def _row(one: FailoverTimes) -> Sequence[str]:
    return (f"{one.system} {one.version}", str(len(one.seconds)), f"{one.median:.3f} s", f"{one.worst:.3f} s")


# ---------------------------------------------------------------- reports


def state_text(state: Progress) -> str:
    """Format a run's progress as one line."""
    faults = ", ".join(state.faults) or "no fault"
    leader = f"leader {state.leader}, " if state.leader else ""
    return f"{state.time:5.0f} s  {state.phase}: {state.acknowledged} ops/s, {leader}{faults}"


def figures_text(record: Record) -> str:
    """Format a run's throughput, faults and leader changes as one line."""
    figures = record.figures
    if not figures or not figures["operations"]:
        return "no operations ran"
    last = f"{figures['leader_changes']} leader changes"
    if messages := record.facts.get("messages"):
        last = f"{messages['per_operation']} messages per operation"
    return (
        f"{figures['per_second']:.0f} ops/s, {figures['unknown_share']:.1%} unknown, "
        f"{sum(figures['fired'].values())} faults for {figures['fault_share']:.0%} of the time, {last}"
    )


def verdict_lines(record: Record, directory: Path) -> Iterator[str]:
    """Yield the lines that report a run's verdict and the reasons for it."""
    facts = record.facts
    what = f"{facts['workload']} on {facts['system']} {facts.get('version', '')}".strip()
    yield f"{record.verdict.label}: {what}, seed {facts['seed']}; {figures_text(record)}"
    if record.error:
        yield f"  aborted: {record.error}"
    for finding in record.findings:
        if finding.verdict.validity is not Validity.VALID:
            yield from (text.replace("\n", "\n      ") for text in _finding_lines(finding))
    ended_early = "node" in facts and record.verdict is RunVerdict.FAILED
    for reason in () if ended_early or record.verdict is RunVerdict.ERROR else record.reasons:
        yield f"  inconclusive: {reason}"
    yield f"  report: {directory / 'report.html'}"
    if (directory / DIAGRAM).exists():
        yield f"  message diagram: {directory / DIAGRAM}"
    if record.verdict is not RunVerdict.PASSED:
        yield f"  run it again: {repeat_command(record)}"
        yield f"  check it again: {command_hint(shlex.join(['chaos', 'check', str(directory)]))}"


def _finding_lines(finding: Finding) -> Iterator[str]:
    verdict = finding.verdict
    yield f"  {finding.model}: {verdict.validity.value}: {verdict.reason[:MAX_FINDING_CHARS]}"
    for operation in verdict.refused[:MAX_REFUSED]:
        yield f"    could not be placed: {operation_text(operation)[:MAX_FINDING_CHARS]}"
    for anomaly in verdict.anomalies:
        if anomaly.text != verdict.reason:
            yield f"    {anomaly.name}: {anomaly.text[:MAX_FINDING_CHARS]}"

"""Runs stages against a student's node, and reports the results as text, JSON and JUnit."""

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from raftkv.classroom.project.stages import SAFETY, STAGES, Stage
from raftkv.classroom.project.trial import NotLinearizable, Trial
from raftkv.lab.chaos.checks.coverage import Thresholds, measure
from raftkv.lab.chaos.checks.verdict import verdict_of
from raftkv.lab.chaos.errors import Violation
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.report import JUNIT, PAGE
from raftkv.lab.chaos.report.run_dir import make_run_directory
from raftkv.lab.chaos.systems.maelstrom.clients import Clients
from raftkv.lab.chaos.systems.maelstrom.history import LIN_KV
from raftkv.lab.chaos.systems.maelstrom.network import Network
from raftkv.lab.chaos.systems.maelstrom.node import parse_command
from raftkv.lab.chaos.systems.maelstrom.run import TIMEOUT_SECONDS, new_record, record_run, watched
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.lab.junit import Case, suite

RESULTS = "results.json"

TIMEOUTS_PER_STAGE = 10
"""A stage fails after this many times ``--timeout``, even if the nodes keep making a little progress."""


class Submission(NamedTuple):
    """The command that starts a node, and the options of its grading."""

    command: str
    out: Path
    seed: int = 0
    timeout: float = TIMEOUT_SECONDS


class Result(NamedTuple):
    """The result of a stage. ``status`` is passed, failed, skipped, or error if there is no verdict.

    For a failure, ``check`` is safety, progress or protocol, ``observed`` is what clients saw, and ``cause``
    names the rules that are usually behind it.
    """

    stage: int
    title: str
    status: str
    seconds: float = 0.0
    operations: int = 0
    check: str = ""
    observed: str = ""
    cause: str = ""
    report: str = ""


async def grade(
    submission: Submission, numbers: Sequence[int], on_result: Callable[[Result], None], *, keep_going: bool
) -> list[Result]:
    """Run stages in order and write the results. Raises ``ConfigError`` for a bad command or directory."""
    parse_command(submission.command)
    make_run_directory(submission.out)
    results: list[Result] = []
    async with watched() as watchdog:
        for number in numbers:
            if keep_going or all(one.status == "passed" for one in results):
                results.append(await run_stage(number, submission, watchdog))
            else:
                reason = "an earlier stage did not pass"
                results.append(Result(number, STAGES[number].title, "skipped", observed=reason))
            on_result(results[-1])
    (submission.out / RESULTS).write_text(json.dumps(as_object(results), indent=1) + "\n", encoding="utf-8")
    (submission.out / JUNIT).write_bytes(_junit(results))
    return results


async def run_stage(number: int, submission: Submission, watchdog: Watchdog) -> Result:
    """Run one stage on new nodes, and write its run directory."""
    stage, (command, _, seed, timeout) = STAGES[number], submission
    out = submission.out / f"stage-{number}"
    make_run_directory(out)
    repeat = ["raftkv", "learn", "project", "--node", command, "--stage", str(number), "--seed", str(seed)]
    options = RunOptions("", stage.nodes, LIN_KV, f"stage {number}, {stage.title}", 0.0, seed, out)
    record = new_record(options, command, repeat)
    network = Network(parse_command(command), stage.nodes, out, watchdog, seed=seed, timeout=timeout)
    clients = Clients(network, LIN_KV, seed)

    def decide() -> None:
        record.facts |= {"time": round(network.clock(), 3), "clients": "scripted"}
        thresholds = Thresholds((), record.facts["time"])
        record.figures = measure(record.operations, (), record.faults, thresholds).as_object()
        verdicts = [one.verdict for one in record.findings]
        record.reasons = [one.reason for one in verdicts if one.validity is Validity.UNKNOWN]
        record.verdict = verdict_of(record.findings, record.error, record.reasons)

    await record_run(_play(stage, Trial(clients, record.faults, seed)), clients, record, out, decide)
    return _result(number, record, out)


async def _play(stage: Stage, trial: Trial) -> None:
    limit = TIMEOUTS_PER_STAGE * trial.network.timeout
    try:
        async with asyncio.timeout(limit):
            with suppress(NotLinearizable):  # the final check reports it
                await stage.script(trial)
    except TimeoutError:
        raise Violation("progress", f"the stage did not finish within {limit:g} s") from None


def _result(number: int, record: Record, out: Path) -> Result:
    stage = STAGES[number]
    result = Result(number, stage.title, "passed", record.facts["time"], len(record.operations))
    result = result._replace(report=str(out / PAGE))
    if record.verdict is RunVerdict.PASSED:
        return result
    if record.verdict is not RunVerdict.FAILED:
        return result._replace(status="error", observed=record.error or "; ".join(record.reasons))
    model, verdict, _ = next(one for one in record.findings if one.verdict.validity is Validity.INVALID)
    check = SAFETY if model == CasRegister.name else model
    details = [f"{one.name}: {one.text}" for one in verdict.anomalies if one.text != verdict.reason]
    observed = "\n".join([verdict.reason, *details])
    cause = {SAFETY: stage.unsafe, "progress": stage.stuck}.get(check, "")
    return result._replace(status="failed", check=check, observed=observed, cause=cause)


def as_object(results: Sequence[Result]) -> dict[str, Any]:
    """Return the results as a JSON object."""
    passed = sum(one.status == "passed" for one in results)
    return {"passed": passed, "total": len(results), "stages": [one._asdict() for one in results]}


def _junit(results: Sequence[Result]) -> bytes:
    """Return a case for each stage. A skipped stage is a failure, so that no autograder awards it."""
    kinds = {"passed": "", "failed": "failure", "skipped": "failure", "error": "error"}
    cases = [
        (f"stage {one.stage}: {one.title}", kinds[one.status], f"{one.observed}\n{one.cause}".strip())
        for one in results
    ]
    return suite("raft project", sum(one.seconds for one in results), [Case(*one) for one in cases])

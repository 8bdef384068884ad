"""Runs stages against a student's node, and writes the results."""

import asyncio
import json
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.project.errors import NoVerdict
from raftkv.classroom.project.lateness import MAX_STALLED_SHARE, Lateness
from raftkv.classroom.project.peers import Program
from raftkv.classroom.project.probe import Undocumented, learn_dialect
from raftkv.classroom.project.results import Grading, Result
from raftkv.classroom.project.rule_stage import REPORT, describe, listed, play_all
from raftkv.classroom.project.stages import SAFETY, STAGES, ClusterStage, RuleStage
from raftkv.classroom.project.trial import NotLinearizable, Trial
from raftkv.lab.chaos.checks.coverage import Thresholds, measure
from raftkv.lab.chaos.checks.verdict import verdict_of
from raftkv.lab.chaos.clients.traffic import together
from raftkv.lab.chaos.errors import ChaosError, ChaosViolation
from raftkv.lab.chaos.options import TIMEOUT_SECONDS, RunOptions
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.report import JUNIT, PAGE
from raftkv.lab.chaos.report.wording import refused_lines, story_lines
from raftkv.lab.chaos.systems.maelstrom.clients import NodeClients
from raftkv.lab.chaos.systems.maelstrom.history import LIN_KV
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.node import parse_command
from raftkv.lab.chaos.systems.maelstrom.protocol import printable
from raftkv.lab.chaos.systems.maelstrom.raft.observer import Observer
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken
from raftkv.lab.chaos.systems.maelstrom.run import new_record, record_run, watched
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.lab.outputs import make_result_directory
from raftkv.platform import console

RESULTS = "results.json"

TIMEOUTS_PER_STAGE = 10
"""A cluster stage fails after this many times ``--timeout``, even if it still makes a little progress."""

TRACEBACK = "grader-error.txt"
"""The file in a stage's directory that gets an unexpected exception of the grader."""


class Submission(NamedTuple):
    """The command that starts a node, and the options of its grading."""

    command: str
    out: Path
    seed: int = 0
    timeout: float = TIMEOUT_SECONDS

    def repeat(self, number: int) -> list[str]:
        """Return the arguments that run a stage again."""
        words = ["learn", "project", "--node", self.command, "--stage", str(number), "--seed", str(self.seed)]
        return words if self.timeout == TIMEOUT_SECONDS else [*words, "--timeout", f"{self.timeout:g}s"]


async def grade(
    submission: Submission,
    points: Mapping[int, float],
    on_result: Callable[[Result], None],
    *,
    keep_going: bool,
) -> Grading:
    """Run the cluster stages, and beside them the rule stages, and write the results.

    Raises ``ConfigError`` for a bad command or directory. ``points`` has the chosen stages. If it is empty,
    every stage that applies to the node is worth one point. Unless ``keep_going``, a failure skips the later
    stages of its kind, except that one of stage 1 skips nothing.
    """
    parse_command(submission.command)
    make_result_directory(submission.out)
    chosen = dict(sorted(points.items())) if points else dict.fromkeys(sorted(STAGES), 1)
    loop = asyncio.get_running_loop()
    finished: dict[int, asyncio.Future[Result | None]] = {number: loop.create_future() for number in chosen}

    async def run_in_turn(kind: type[ClusterStage | RuleStage]) -> None:
        """Run the chosen stages of one kind in order, and put each result into ``finished``."""
        is_stopped = False
        for number in [one for one in chosen if isinstance(STAGES[one], kind)]:
            if kind is RuleStage and not points and await grader.has_own_messages():
                finished[number].set_result(None)  # the stage does not apply, and nobody has asked for it
                continue
            if is_stopped:
                result = Result(
                    number, STAGES[number].title, "skipped", observed="an earlier stage did not pass"
                )
            else:
                result = await grader.run(number)
                # A failure skips the later stages, unless it is in stage 1, which has a single node.
                is_stopped = result.status != "passed" and number > 1 and not keep_going
            finished[number].set_result(result)

    async def report_in_order() -> None:
        for number, worth in chosen.items():
            if result := await finished[number]:
                result = result._replace(points=worth if result.status == "passed" else 0, max_points=worth)
                grader.grading.results.append(result)
                on_result(result)

    async with watched() as watchdog:
        grader = Grader(submission, watchdog)
        await together([run_in_turn(ClusterStage), run_in_turn(RuleStage), report_in_order()])
    text = json.dumps(grader.grading.as_object(), indent=1)
    (submission.out / RESULTS).write_text(text + "\n", encoding="utf-8")
    (submission.out / JUNIT).write_bytes(grader.grading.junit())
    return grader.grading


class Grader:
    """Runs single stages, each on new nodes, and notes in ``grading`` which rules they tested."""

    def __init__(self, submission: Submission, watchdog: Watchdog) -> None:
        self.grading = Grading(submission.seed)
        self._submission = submission
        command = parse_command(submission.command)
        self._program = Program(command, watchdog, submission.timeout, submission.seed)
        self._probe: asyncio.Task[bool] | None = None

    async def _probe_works(self) -> bool:
        """Learn the program's dialect once. Return and raise what ``learn_dialect`` does."""
        with self._program.lateness.measuring():
            self._probe = self._probe or asyncio.create_task(
                learn_dialect(self._program, self._submission.out / "probe")
            )
            try:
                return await self._probe
            except Undocumented as error:
                self.grading.undocumented = _printable(str(error))
                raise

    async def has_own_messages(self) -> bool:
        """Return whether the program is known not to use the documented messages."""
        with suppress(Exception):  # a rule stage reports it
            await self._probe_works()
        return bool(self.grading.undocumented)

    async def run(self, number: int) -> Result:
        """Run one stage, and write its directory. An exception of the grader costs only this stage."""
        stage, out = STAGES[number], self._submission.out / f"stage-{number}"
        make_result_directory(out)
        repeat = command_hint(console.join(self._submission.repeat(number)))
        result = Result(number, stage.title, "passed", repeat=repeat)
        try:
            with self._program.lateness.measuring():
                if isinstance(stage, RuleStage):
                    result = await self._run_situations(stage, out, result)
                else:
                    result = await self._run_cluster(stage, out, result)
        except (NoVerdict, ChaosError) as error:
            result = result._replace(status="error", observed=str(error))
        except Exception as error:  # noqa: BLE001 (the other stages' results must be written)
            (out / TRACEBACK).write_text(_printable(traceback.format_exc()), encoding="utf-8")
            observed = f"a bug in the grader, which is not your fault: {type(error).__name__}: {error}"
            result = result._replace(status="error", observed=observed, report=str(out / TRACEBACK))
        return result._replace(observed=_printable(result.observed))

    async def _run_situations(self, stage: RuleStage, out: Path, result: Result) -> Result:
        """Play a rule stage's situations, and complete ``result`` with the first failure, if any."""
        try:
            await self._probe_works()
        except Undocumented:
            observed = f"this stage needs the documented messages, but {self.grading.undocumented}"
            return result._replace(status="failed", check="protocol", observed=observed)
        clock = asyncio.get_running_loop().time
        begun = clock()
        outcomes = await play_all(stage.situations, self._program, out)
        passed = [outcome.situation for outcome in outcomes if outcome.was_tested and not outcome.error]
        self.grading.passed_situations += passed
        remarks = tuple(dict.fromkeys(remark for outcome in outcomes for remark in outcome.remarks))
        result = result._replace(seconds=round(clock() - begun, 3), report=str(out / REPORT))
        result = result._replace(situations=len(passed), remarks=remarks)
        if (error := outcomes[-1].error) is None:
            return result
        result = result._replace(status="failed", observed=describe(outcomes[-1]))
        if isinstance(error, Broken):
            return self._blame(result, error)
        if isinstance(error, ChaosViolation):
            return result._replace(check=error.check)
        return result._replace(status="error")

    def _blame(self, result: Result, error: Broken) -> Result:
        self.grading.broken.add(error.rule)
        return result._replace(check=error.check, cause=str(error.rule), rule=error.rule.title)

    async def _run_cluster(self, stage: ClusterStage, out: Path, result: Result) -> Result:
        """Run a stage's script on a new cluster, and complete ``result`` with the verdict on its history."""
        command, seed, timeout = self._submission.command, self._submission.seed, self._submission.timeout
        # An observer checks Raft's invariants on the messages, but only if the probe (a first cluster,
        # from which the grader learns their form) has worked. Otherwise that form is a guess.
        is_watched = False
        if stage.nodes > 1:
            with suppress(Undocumented, NoVerdict):
                is_watched = await self._probe_works()
        title = f"stage {result.stage}, {stage.title}"
        options = RunOptions(
            system="", nodes=stage.nodes, workload=LIN_KV, faults=title, seconds=0.0, seed=seed, out=out
        )
        record = new_record(options, command, ["raftkv", *self._submission.repeat(result.stage)])
        network = MessageNetwork(
            self._program.command, stage.nodes, out, self._program.watchdog, seed=seed, timeout=timeout
        )
        clients = NodeClients(network, LIN_KV, seed)
        observer = Observer(self._program.dialect, network) if is_watched else None

        def decide() -> None:
            """Complete the record of the finished run with its statistics and its verdict."""
            record.facts |= {"time": round(network.clock(), 3), "clients": "scripted"}
            thresholds = Thresholds(kinds=(), seconds=record.facts["time"])  # no fault kind is required
            record.figures = measure(
                record.operations, samples=(), faults=record.faults, thresholds=thresholds
            ).as_object()
            verdicts = [one.verdict for one in record.findings]
            record.reasons = [one.reason for one in verdicts if one.validity is Validity.UNKNOWN]
            record.verdict = verdict_of(record.findings, record.error, record.reasons)

        trial = Trial(clients, seed, observer)
        record.faults = trial.faults.records
        script = _play(stage, trial, self._program.lateness)
        await record_run(script, clients, record, out, decide, observer=observer)
        result = _judged(result._replace(report=str(out / PAGE)), record)
        if observer and (error := observer.broken):
            return self._blame(result._replace(status="failed", observed=_explain(error, observer)), error)
        if observer and result.status == "passed":
            self.grading.was_watched = True
        return result


async def _play(stage: ClusterStage, trial: Trial, lateness: Lateness) -> None:
    """Run a stage's script until it ends, the time is up, or an invariant is broken."""
    limit, observer = TIMEOUTS_PER_STAGE * trial.network.timeout, trial.observer
    try:
        async with asyncio.timeout(limit) as timer:
            if observer:  # a violation ends the script by letting its time run out at once
                observer.on_broken = lambda: None if timer.expired() else timer.reschedule(0)
            with suppress(NotLinearizable):  # the final check reports it
                await stage.script(trial)
    except TimeoutError:
        if not (observer and observer.broken):
            too_slow = ChaosViolation("progress", f"the stage did not finish within {limit:g} s")
            raise _unless_late(too_slow, lateness.stalled_share(limit)) from None
    except ChaosViolation as error:
        raise _unless_late(error, lateness.stalled_share(trial.network.timeout)) from None
    finally:
        trial.network.tap = None
        trial.faults.close()
    if observer and observer.broken:
        raise ChaosViolation(SAFETY, _explain(observer.broken, observer))


def _unless_late(error: ChaosViolation, stalled_share: float) -> Exception:
    """Return the violation, or no verdict if it is a lack of progress that the grader's stalls explain."""
    if error.check != "progress" or stalled_share <= MAX_STALLED_SHARE:
        return error
    text = f"the machine is too busy: the grader held up all messages for {stalled_share:.0%} of the time"
    return ChaosError(f"{text}, and {str(error).splitlines()[0]}")


def _printable(text: str) -> str:
    """Escape what a node's output may have put into a text, and no terminal or file can take."""
    return printable(text.encode(errors="backslashreplace"))


def _explain(error: Broken, observer: Observer) -> str:
    return "\n".join([str(error), *listed(error.evidence), *observer.describe_logs()])


def _judged(result: Result, record: Record) -> Result:
    """Complete a cluster stage's result from the record of its run."""
    result = result._replace(seconds=record.facts["time"], operations=len(record.operations))
    if record.verdict is RunVerdict.PASSED:
        return result
    if record.verdict is not RunVerdict.FAILED:
        return result._replace(status="error", observed=record.error or "; ".join(record.reasons))
    finding = next(one for one in record.findings if one.verdict.validity is Validity.INVALID)
    model, verdict, story = finding.model, finding.verdict, story_lines(record)
    if model != CasRegister.name:
        return result._replace(status="failed", check=model, observed="\n".join([verdict.reason, *story]))
    of_key = f" for key {verdict.refused[0].key}" if verdict.refused else ""
    lines = [f"the replies{of_key} are not linearizable", *(story or refused_lines(finding))]
    return result._replace(status="failed", check=SAFETY, observed="\n".join(lines))
